//! The StatefulSet and its cluster, as the commands that run beside it see them.

use std::path::PathBuf;

use futures_util::FutureExt;
use quorate_client::Client;
use quorate_config::environment::Environment;
use serde_json::{Map, Value};

use super::api::Api;
use super::objects::{Set, VOTERS_MAX};
use crate::exit::Failure;
use crate::member::{Member, read_members_with_unstarted};
use crate::output::note;

#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The StatefulSet, in this pod's namespace
    #[arg(long, value_name = "NAME")]
    pub(super) statefulset: String,
    /// The domain of its headless service; with authentication on, new replicas may then join only from there
    #[arg(long, env = "QUORATE_PEERS_DNS", value_name = "DOMAIN")]
    pub(super) peers_dns: Option<String>,
    /// The replicas' environment variables, as a JSON object; the command fails if one is unknown or invalid
    #[arg(long, env = "QUORATE_REPLICA_SETTINGS", value_name = "JSON")]
    replica_settings: Option<String>,
    /// The directory with the token, CA and namespace of the service account
    #[arg(
        long,
        value_name = "DIR",
        default_value = "/var/run/secrets/kubernetes.io/serviceaccount"
    )]
    service_account_dir: PathBuf,
}

impl Target {
    pub(super) fn api(&self) -> Result<Api, Failure> {
        Api::in_pod(&self.service_account_dir)
    }

    /// Reads the StatefulSet, if it is in a state that the reconciler can work with.
    pub(super) async fn observe(&self, api: &Api) -> Result<Set, Failure> {
        let name = &self.statefulset;
        match api.stateful_set(name).await? {
            None => Err(waiting(&format!("the StatefulSet {name} does not exist"))),
            Some(set) if !set.is_observed => Err(waiting("Kubernetes has not processed the last change yet")),
            Some(set) if !is_supported(set.replicas) => Err(waiting(&format!(
                "{name} has {} replicas; nothing is changed unless it has 3 or 5",
                set.replicas
            ))),
            Some(set) => Ok(set),
        }
    }

    /// Rejects settings with which a replica would not start, or which it would ignore.
    pub(super) fn check_settings(&self) -> Result<(), Failure> {
        let Some(text) = &self.replica_settings else {
            return Ok(());
        };
        let settings: Map<String, Value> = serde_json::from_str(text)
            .map_err(|error| Failure::Usage(format!("--replica-settings: {error}")))?;
        let variables = settings.into_iter().map(|(name, value)| match value {
            Value::String(text) => (name, text),
            other => (name, other.to_string()),
        });
        quorate_config::Settings::from_pod_variables(&Environment::new(variables))
            .and_then(|settings| {
                quorate::Builder::from_settings(&settings)
                    .check()
                    .map_err(|error| quorate::chain(&error))
            })
            .map_err(|why| Failure::Usage(format!("settings: {why}")))
    }
}

pub(super) fn is_supported(replicas: usize) -> bool {
    replicas == 3 || replicas == VOTERS_MAX
}

/// The cluster as its leader reports it.
pub(super) struct Cluster {
    pub(super) id: String,
    pub(super) members: Vec<Member>,
}

impl Cluster {
    pub(super) async fn read(client: &Client, set: &Set) -> Result<Self, Failure> {
        // Pods on copied volumes are never ready, and the members that they know are those of the original
        // cluster.
        if !set.pods.iter().any(|pod| pod.is_ready) {
            return Err(Failure::Unavailable(
                "no pod is ready; the log of each says why".to_owned(),
            ));
        }
        let roster = read_members_with_unstarted(client).boxed_local().await?;
        let status = client.cluster().status(client.ready().await?.node).await?;
        Ok(Self {
            id: base16ct::lower::encode_string(&status.topology.unwrap_or_default().cluster_id),
            members: roster.members().to_vec(),
        })
    }

    /// Whether a replica of this name has joined, and has not been removed.
    pub(super) fn has(&self, name: &str) -> bool {
        self.members
            .iter()
            .any(|member| member.started && member.name == name)
    }
}

/// Ends a pass that can do nothing now.
pub(super) fn waiting(why: &str) -> Failure {
    Failure::Unavailable(format!("waiting: {why}"))
}

/// A log that does not repeat its last line.
#[derive(Default)]
pub(super) struct Log(String);

impl Log {
    pub(super) fn report(&mut self, line: String) {
        if line != self.0 {
            note(&line);
            self.0 = line;
        }
    }
}
