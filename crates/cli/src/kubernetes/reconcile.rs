//! `quorate kubernetes reconcile`: observe the StatefulSet and the members, take one step, and repeat.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_client::Client;
use tokio::time::sleep;

use super::api::Api;
use super::installation::{Cluster, Log, Target};
use super::objects::Set;
use super::rebuilder::{self, Request};
use super::records::Records;
use super::steps::Pass;
use super::{auth, check, claims, plan};
use crate::connect::Connection;
use crate::exit::Failure;

const BUSY_POLL_EVERY: Duration = Duration::from_secs(1);
const IDLE_POLL_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// Create the user root with the password in --password-file, and enable authentication
    #[arg(long)]
    enable_auth: bool,
    /// Keep running, and follow every later change
    #[arg(long)]
    watch: bool,
    /// Change nothing, and fail unless every pod is a ready, up-to-date voter that accepts puts
    #[arg(long, conflicts_with_all = ["watch", "enable_auth"])]
    check: bool,
    #[command(flatten)]
    request: Request,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    if arguments.enable_auth {
        auth::password(&arguments.connection)?;
    }
    arguments.target.check_settings()?;
    let api = arguments.target.api()?;
    if arguments.check {
        let set = arguments.target.observe(&api).await?;
        let check = async |client: &Client, _: &_| check::run(client, &set).await;
        return arguments.connection.run(check).boxed_local().await;
    }
    let mut reconciler = Reconciler {
        api: &api,
        arguments,
        authenticated: None,
        protected: BTreeSet::new(),
    };
    let mut log = Log::default();
    loop {
        let (line, pause) = match reconciler.pass().boxed_local().await {
            Ok(line) if arguments.watch => (line, IDLE_POLL_EVERY),
            Ok(line) => {
                log.report(line);
                return Ok(());
            }
            Err(Failure::Unavailable(why)) => (why, BUSY_POLL_EVERY),
            Err(failure) if arguments.watch => (failure.to_string(), IDLE_POLL_EVERY),
            Err(failure) => return Err(failure),
        };
        log.report(line);
        sleep(pause).await;
    }
}

struct Reconciler<'a> {
    api: &'a Api,
    arguments: &'a Arguments,
    /// The cluster in which authentication has been enabled. A restore creates another, with the backup's
    /// users.
    authenticated: Option<String>,
    /// The uids of the pods whose claims have been protected.
    protected: BTreeSet<String>,
}

impl Reconciler<'_> {
    /// Takes at most one step. Ends with [`Failure::Unavailable`] if another should follow, and otherwise
    /// returns a summary.
    async fn pass(&mut self) -> Result<String, Failure> {
        let Arguments {
            target,
            request,
            connection,
            watch,
            ..
        } = self.arguments;
        let set = target.observe(self.api).await?;
        let mut records = Records::read(self.api, &set).await?;
        let failed_rebuild = match rebuilder::advance(self.api, &mut records, &set, request).await? {
            Some(failure) if !watch && !request.rollback => return Err(failure),
            // The pods must still be updated and scaled.
            other => other,
        };
        self.protect_claims(&set).await?;
        // A client is tied to one cluster id, which a rebuild changes, so each pass has its own.
        let client = connection.client()?;
        let pass = Pass {
            api: self.api,
            target,
            set: &set,
            records,
            client: &client,
        };
        let result = self.converge(pass).boxed_local().await;
        client.close().await;
        match (result, failed_rebuild) {
            (Ok(()), None) => Ok("every pod is a ready, up-to-date voter".to_owned()),
            (Ok(()), Some(failure)) => Ok(format!("every pod is ready, but {failure}")),
            (Err(Failure::Unavailable(why)), Some(failure)) => {
                Err(Failure::Unavailable(format!("{why}; {failure}")))
            }
            (Err(failure), _) => Err(failure),
        }
    }

    async fn converge(&mut self, pass: Pass<'_>) -> Result<(), Failure> {
        let (client, set) = (pass.client, pass.set);
        let cluster = Cluster::read(client, set).await;
        if let Ok(cluster) = &cluster
            && self.arguments.enable_auth
            && self.authenticated.as_ref() != Some(&cluster.id)
            && let Some(leader) = cluster.members.iter().find(|member| member.leader)
        {
            auth::enable(&self.arguments.connection, &leader.client_address)
                .boxed_local()
                .await?;
            self.authenticated = Some(cluster.id.clone());
        }
        pass.advance(&cluster, plan::next).boxed_local().await?;
        check::backups(client, set).await
    }

    async fn protect_claims(&mut self, set: &Set) -> Result<(), Failure> {
        self.protected
            .retain(|uid| set.pods.iter().any(|pod| pod.uid == *uid));
        // The claim of a pod exists once the pod has been scheduled.
        for pod in set.pods.iter().filter(|pod| pod.is_scheduled) {
            if !self.protected.contains(&pod.uid) {
                claims::protect(self.api, &pod.name).await?;
                self.protected.insert(pod.uid.clone());
            }
        }
        Ok(())
    }
}
