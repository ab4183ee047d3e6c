//! The reconciler: observes the StatefulSet and the members, takes one step, and repeats.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::api::KubeClient;
use crate::cluster::Cluster;
use crate::connection::ClientSettings;
use crate::error::Error;
use crate::iteration::Iteration;
use crate::log::DedupLog;
use crate::rebuild::{self, RebuildRequest};
use crate::records::StateConfigMap;
use crate::stateful_set::StatefulSet;
use crate::target::Target;
use crate::viewer::ViewerSecret;
use crate::{auth, cancelled, check, claims, plan};

const BUSY_POLL_EVERY: Duration = Duration::from_secs(1);
const IDLE_POLL_EVERY: Duration = Duration::from_secs(5);

/// The reconciler's command-line options.
#[derive(Debug)]
pub struct Options {
    /// The StatefulSet to reconcile.
    pub target: Target,
    /// Create the user root, and enable authentication.
    pub enable_auth: bool,
    /// Keep running after the members match the pods.
    pub watch: bool,
    /// Change nothing, and fail unless the cluster is healthy.
    pub check: bool,
    /// The rebuild that may be started: a restore from a backup, or a recovery from quorum loss.
    pub request: RebuildRequest,
}

/// Makes the members match the StatefulSet's size, and replaces outdated pods without losing the quorum.
pub async fn run(options: &Options, connection: &dyn ClientSettings) -> Result<(), Error> {
    if options.enable_auth {
        connection.root_password()?;
    }
    options.target.check_settings()?;
    let api = options.target.api()?;
    if options.check {
        let set = options.target.observe(&api).await?;
        let plaintext = set.needs_plaintext().then(|| connection.without_derived_tls());
        let connection = plaintext.as_deref().unwrap_or(connection);
        let client = connection.client(options.target.operator_addresses(&set))?;
        let result = check::run(connection, &client, &set, &options.target)
            .boxed_local()
            .await;
        client.close().await;
        return result;
    }
    let mut reconciler = Reconciler {
        api: &api,
        options,
        connection,
        auth_enabled_in: None,
        started: Instant::now(),
        protected: BTreeSet::new(),
        viewer_secret: ViewerSecret::default(),
    };
    let mut log = DedupLog::default();
    loop {
        let (line, pause) = match reconciler.run_once().boxed_local().await {
            Ok(line) if options.watch => (line, IDLE_POLL_EVERY),
            Ok(line) => {
                log.report(line);
                return Ok(());
            }
            Err(Error::Retry(why)) => (why, BUSY_POLL_EVERY),
            Err(error) if options.watch => (error.to_string(), IDLE_POLL_EVERY),
            Err(error) => return Err(error),
        };
        log.report(line);
        sleep(pause).await;
    }
}

struct Reconciler<'a> {
    api: &'a KubeClient,
    options: &'a Options,
    connection: &'a dyn ClientSettings,
    /// The id of the cluster in which authentication has been enabled. A restore creates a new cluster, with
    /// the backup's users.
    auth_enabled_in: Option<String>,
    /// The uids of the pods whose PersistentVolumeClaims are already annotated against deletion by Argo CD.
    protected: BTreeSet<String>,
    viewer_secret: ViewerSecret,
    started: Instant,
}

impl Reconciler<'_> {
    /// Executes at most one step. Returns a summary, or [`Error::Retry`] if more steps remain.
    async fn run_once(&mut self) -> Result<String, Error> {
        let Options {
            target,
            request,
            watch,
            ..
        } = self.options;
        let set = target.observe(self.api).await?;
        let secrets = self.connection.cluster_secrets()?;
        self.viewer_secret
            .update(self.api, &target.statefulset, secrets)
            .await?;
        let mut records = StateConfigMap::read(self.api, &set).await?;
        let failed_rebuild = match rebuild::advance(self.api, &mut records, &set, request).await? {
            Some(failure) if !watch && !request.rollback => return Err(failure),
            // Continue after a failed rebuild, because the pods must still be updated and scaled.
            other => other,
        };
        self.protect_claims(&set).await?;
        let half_done = records.half_done_rebuild(&set);
        let advice = half_done
            .and_then(|(name, progress)| cancelled::advice(&set, &name, &progress, self.started.elapsed()));
        let plaintext = set
            .needs_plaintext()
            .then(|| self.connection.without_derived_tls());
        let connection = plaintext.as_deref().unwrap_or(self.connection);
        // A client is tied to one cluster id, which a rebuild changes, so each iteration creates a client.
        let client = connection.client(target.operator_addresses(&set))?;
        let iteration = Iteration {
            api: self.api,
            target,
            set: &set,
            records,
            connection,
            client: &client,
        };
        let result = self.converge(iteration).boxed_local().await;
        client.close().await;
        if let Some(mut advice) = advice {
            // A failed hook leaves the release in the state pending-rollback, which only a rollback ends.
            if !watch {
                advice += ". If this is a rollback, Helm accepts no upgrade until you repeat it, to the same revision, with `--no-hooks`";
            }
            return Err(Error::Failed(advice));
        }
        match (result, failed_rebuild) {
            (Ok(()), None) => Ok("every pod is a ready, up-to-date voter".to_owned()),
            (Ok(()), Some(failure)) => Ok(format!("every pod is ready, but {failure}")),
            (Err(Error::Retry(why)), Some(failure)) => Err(Error::Retry(format!("{why}; {failure}"))),
            (Err(error), _) => Err(error),
        }
    }

    async fn converge(&mut self, iteration: Iteration<'_>) -> Result<(), Error> {
        let (connection, client, set) = (iteration.connection, iteration.client, iteration.set);
        let cluster = Cluster::read(connection, client, set, iteration.target).await;
        if let Ok(cluster) = &cluster
            && self.options.enable_auth
            && self.auth_enabled_in.as_ref() != Some(&cluster.id)
            && let Some(leader) = cluster.members.iter().find(|member| member.leader)
        {
            let address = set
                .pod(&leader.name)
                .and_then(|pod| iteration.target.operator_address(pod));
            auth::enable(connection, address.as_ref().unwrap_or(&leader.client_address))
                .boxed_local()
                .await?;
            self.auth_enabled_in = Some(cluster.id.clone());
        }
        iteration.advance(&cluster, plan::next_step).boxed_local().await?;
        check::wait_for_secrets(connection, client).await
    }

    async fn protect_claims(&mut self, set: &StatefulSet) -> Result<(), Error> {
        self.protected
            .retain(|uid| set.pods.iter().any(|pod| pod.uid == *uid));
        // The claim of a pod exists once the pod has been scheduled.
        for pod in set.pods.iter().filter(|pod| pod.is_scheduled) {
            if !self.protected.contains(&pod.uid) {
                claims::protect_from_argo_cd(self.api, &pod.name).await?;
                self.protected.insert(pod.uid.clone());
            }
        }
        Ok(())
    }
}
