//! The StatefulSet that a command operates on.

use std::path::PathBuf;

use quorate::Builder;
use quorate_config::Settings;
use quorate_config::environment::Environment;
use quorate_types::format_error_chain;
use serde_json::{Map, Value};

use crate::api::KubeClient;
use crate::error::{Error, retry_later};
use crate::stateful_set::{Pod, StatefulSet, VOTERS_MAX};

/// A StatefulSet in this pod's namespace.
#[derive(Debug)]
pub struct Target {
    /// The StatefulSet's name.
    pub statefulset: String,
    /// The domain of its headless service. With authentication on, new replicas may join only from there.
    pub peers_dns: Option<String>,
    /// The replicas' environment variables as a JSON object, to be checked.
    pub replica_settings: Option<String>,
    /// The directory with the service account's `token`, `ca.crt` and `namespace`.
    pub service_account_dir: PathBuf,
}

impl Target {
    pub(crate) fn api(&self) -> Result<KubeClient, Error> {
        KubeClient::in_pod(&self.service_account_dir)
    }

    /// Reads the StatefulSet, if it is in a state that the reconciler can work with.
    pub(crate) async fn observe(&self, api: &KubeClient) -> Result<StatefulSet, Error> {
        let name = &self.statefulset;
        match api.stateful_set(name).await? {
            None => Err(retry_later(&format!("the StatefulSet {name} does not exist"))),
            Some(set) if !set.is_observed => {
                Err(retry_later("Kubernetes has not processed the last change yet"))
            }
            Some(set) if !is_supported_size(set.replicas) => Err(retry_later(&format!(
                "{name} has {} replicas; nothing is changed unless it has 3 or 5",
                set.replicas
            ))),
            Some(set) => Ok(set),
        }
    }

    /// The operators' addresses of the ready pods. Each forwards to the leader, so one is enough while an update
    /// adds or removes that port. Without any, the client ports serve the reconciler.
    pub(crate) fn operator_addresses(&self, set: &StatefulSet) -> Vec<String> {
        let ready = set.pods.iter().filter(|pod| pod.is_ready);
        ready.filter_map(|pod| self.operator_address(pod)).collect()
    }

    pub(crate) fn operator_address(&self, pod: &Pod) -> Option<String> {
        let domain = self.peers_dns.as_ref()?.trim_matches('.');
        Some(format!("{}.{domain}:{}", pod.name, pod.operator_port?))
    }

    /// Rejects settings with which a replica would not start, or which it would ignore.
    pub(crate) fn check_settings(&self) -> Result<(), Error> {
        let Some(text) = &self.replica_settings else {
            return Ok(());
        };
        let settings: Map<String, Value> = serde_json::from_str(text)
            .map_err(|error| Error::Usage(format!("--replica-settings: {error}")))?;
        let variables = settings.into_iter().map(|(name, value)| match value {
            Value::String(text) => (name, text),
            other => (name, other.to_string()),
        });
        let check = |settings| {
            Builder::from_settings(&settings)
                .check()
                .map_err(|error| format_error_chain(&error))
        };
        let checked = Settings::from_pod_variables(&Environment::new(variables)).and_then(check);
        checked.map_err(|why| Error::Usage(format!("settings: {why}")))
    }
}

/// Whether the reconciler can operate a StatefulSet of this size.
pub fn is_supported_size(replicas: usize) -> bool {
    replicas == 3 || replicas == VOTERS_MAX
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_ready_pod_with_the_setting_has_an_operator_address() {
        let pod = |name: &str, ready: &str, variable: &str, value: &str| {
            json!({
                "metadata": {"name": name},
                "spec": {"containers": [{"env": [{"name": variable, "value": value}]}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            })
        };
        let pods = [
            pod("q-0", "True", "QUORATE_OPERATOR_ADDRESS", ":2381"),
            pod("q-1", "False", "QUORATE_OPERATOR_ADDRESS", ":2381"),
            pod("q-2", "True", "QUORATE_OPERATOR_ADDRESS", "off"),
            pod("q-3", "True", "QUORATE_HTTP", ":9091"),
            pod("q-4", "True", "QUORATE_OPERATOR_ADDRESS", "[::]:7000"),
        ];
        let target = Target {
            statefulset: "q".to_owned(),
            peers_dns: Some("peers.ours.svc.".to_owned()),
            replica_settings: None,
            service_account_dir: PathBuf::new(),
        };
        assert_eq!(
            target.operator_addresses(&StatefulSet::parse(&json!({}), &pods)),
            ["q-0.peers.ours.svc:2381", "q-4.peers.ours.svc:7000"]
        );
    }
}
