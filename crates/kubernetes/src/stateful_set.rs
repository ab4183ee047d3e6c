//! The fields of a StatefulSet and its pods that the reconciler needs, read from their JSON.

use quorate_config::Settings;
use quorate_config::environment::Environment;
use serde_json::Value;

pub(crate) const VOTERS_MAX: usize = 5;

/// This pod template annotation names the configured [`Rebuild`].
const REBUILD_ANNOTATION: &str = "quorate/rebuild-name";
/// For a recovery, this annotation names the pod whose data is kept.
const SURVIVOR_ANNOTATION: &str = "quorate/survivor";
/// A pod without this annotation may run 0.10.0, whose client port has no TLS that derives from the secret.
const DERIVED_TLS_ANNOTATION: &str = "quorate/derived-tls";
const OPERATOR_ADDRESS_VARIABLE: &str = "QUORATE_OPERATOR_ADDRESS";
const EXIT_CODE_WAITING: i64 = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StatefulSet {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) replicas: usize,
    pub(crate) is_observed: bool, // `observedGeneration` is current, so the status describes the spec.
    /// Pods that have been ready for `minReadySeconds`.
    pub(crate) available: usize,
    pub(crate) rebuild: Option<Rebuild>,
    /// The pods that exist, by ordinal.
    pub(crate) pods: Vec<Pod>,
}

/// A replacement of all pods' data: a restore from a backup, or a recovery from the `survivor` pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rebuild {
    pub(crate) name: String,
    pub(crate) survivor: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The pod was created from an earlier template.
    pub(crate) is_outdated: bool,
    pub(crate) is_scheduled: bool,
    pub(crate) is_terminating: bool,
    /// The replica's process runs.
    pub(crate) is_running: bool,
    pub(crate) has_restarted: bool,
    /// False while the pod terminates.
    pub(crate) is_ready: bool,
    pub(crate) init: InitState,
    /// Why Kubernetes has not started the replica.
    pub(crate) blocked_reason: Option<String>,
    /// The replica's port for operators. If it has one, its client port denies the reconciler's calls.
    pub(crate) operator_port: Option<u16>,
    pub(crate) has_derived_tls: bool,
}

/// The state of a pod's init container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum InitState {
    /// The pod has no init container, or the container has not exited yet.
    #[default]
    Unfinished,
    /// The container exited, because the data of another pod must be replaced first.
    WaitingForFirstPod,
    /// The container has failed with this error, and not succeeded since.
    Failed(String),
    /// The container has succeeded for the rebuild of this name.
    Succeeded(String),
}

impl StatefulSet {
    pub(crate) fn parse(set: &Value, pods: &[Value]) -> Self {
        let count = |value: &Value| value.as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(0);
        let (metadata, status) = (&set["metadata"], &set["status"]);
        let annotations = &set["spec"]["template"]["metadata"]["annotations"];
        let revision = &status["updateRevision"];
        Self {
            name: text(&metadata["name"]).unwrap_or_default(),
            uid: text(&metadata["uid"]).unwrap_or_default(),
            replicas: count(&set["spec"]["replicas"]),
            is_observed: revision.is_string() && status["observedGeneration"] == metadata["generation"],
            available: count(&status["availableReplicas"]),
            rebuild: rebuild_name(annotations).map(|name| Rebuild {
                name,
                survivor: text(&annotations[SURVIVOR_ANNOTATION]),
            }),
            pods: pods.iter().map(|pod| Pod::parse(pod, revision)).collect(),
        }
    }

    /// The names of the pods that the set should have.
    pub(crate) fn desired_pods(&self) -> Vec<String> {
        (0..self.replicas)
            .map(|ordinal| format!("{}-{ordinal}", self.name))
            .collect()
    }

    /// Whether this is the name of one of the set's pods, with an ordinal beyond its size.
    pub(crate) fn is_surplus(&self, name: &str) -> bool {
        (self.replicas..VOTERS_MAX).any(|ordinal| name == format!("{}-{ordinal}", self.name))
    }

    pub(crate) fn pod(&self, name: &str) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.name == name)
    }

    pub(crate) fn is_ready(&self, name: &str) -> bool {
        self.pod(name).is_some_and(|pod| pod.is_ready)
    }

    /// Whether a replica may lack the TLS of the built-in logins. Kubernetes says so, and not a peer on the network.
    pub(crate) fn needs_plaintext(&self) -> bool {
        self.pods.iter().any(|pod| !pod.has_derived_tls)
    }

    /// Prefixes `message` with Kubernetes' reason why a pod does not start, if any.
    pub(crate) fn with_pod_problem(&self, message: &str) -> String {
        let blocked_reason = |pod: &Pod| Some(format!("{} {}", pod.name, pod.blocked_reason.as_ref()?));
        match self.pods.iter().find_map(blocked_reason) {
            Some(cause) => format!("{cause}; {message}"),
            None => message.to_owned(),
        }
    }
}

impl Pod {
    pub(crate) fn is_rebuilt(&self, rebuild: &str) -> bool {
        matches!(&self.init, InitState::Succeeded(name) if name == rebuild)
    }

    fn parse(pod: &Value, revision: &Value) -> Self {
        let (metadata, status) = (&pod["metadata"], &pod["status"]);
        let is_true = |condition: &str| {
            items(&status["conditions"]).any(|item| item["type"] == condition && item["status"] == "True")
        };
        let replica = items(&status["containerStatuses"]).find(|item| item["name"] == "quorate");
        let is_terminating = metadata["deletionTimestamp"].is_string();
        Self {
            name: text(&metadata["name"]).unwrap_or_default(),
            uid: text(&metadata["uid"]).unwrap_or_default(),
            is_outdated: metadata["labels"]["controller-revision-hash"] != *revision,
            is_scheduled: pod["spec"]["nodeName"].is_string(),
            is_terminating,
            // A ready pod is running, even if its container has another name.
            is_running: is_true("Ready") || replica.is_some_and(|item| item["state"]["running"].is_object()),
            has_restarted: replica.is_some_and(|item| item["restartCount"].as_u64() > Some(0)),
            is_ready: is_true("Ready") && !is_terminating,
            init: if is_true("Initialized") {
                rebuild_name(&metadata["annotations"]).map_or(InitState::Unfinished, InitState::Succeeded)
            } else {
                unfinished_init(&status["initContainerStatuses"][0])
            },
            blocked_reason: blocked_reason(status),
            operator_port: operator_port(&pod["spec"]),
            has_derived_tls: metadata["annotations"][DERIVED_TLS_ANNOTATION].is_string(),
        }
    }
}

fn rebuild_name(annotations: &Value) -> Option<String> {
    text(&annotations[REBUILD_ANNOTATION])
}

fn operator_port(spec: &Value) -> Option<u16> {
    let mut variables = items(&spec["containers"]).flat_map(|container| items(&container["env"]));
    let variable = variables.find(|variable| variable["name"] == OPERATOR_ADDRESS_VARIABLE)?;
    let environment = Environment::new([(OPERATOR_ADDRESS_VARIABLE.to_owned(), text(&variable["value"])?)]);
    let address = Settings::from_pod_variables(&environment)
        .ok()?
        .operator_address?;
    address.rsplit_once(':')?.1.parse().ok()
}

fn unfinished_init(container: &Value) -> InitState {
    let exits = [
        &container["state"]["terminated"],
        &container["lastState"]["terminated"],
    ];
    let Some(exit) = exits.into_iter().find(|exit| exit.is_object()) else {
        return InitState::Unfinished;
    };
    match exit["exitCode"].as_i64() {
        None | Some(0) => InitState::Unfinished,
        Some(EXIT_CODE_WAITING) if container["state"]["running"].is_object() => InitState::Unfinished,
        Some(EXIT_CODE_WAITING) => InitState::WaitingForFirstPod,
        Some(_) => {
            let output = text(&exit["message"])
                .or(text(&exit["reason"]))
                .unwrap_or_default();
            let line = output.lines().last().unwrap_or_default();
            InitState::Failed(line.trim_start_matches("quorate: ").to_owned())
        }
    }
}

fn blocked_reason(status: &Value) -> Option<String> {
    let unscheduled =
        items(&status["conditions"]).find(|item| item["type"] == "PodScheduled" && item["status"] == "False");
    if let Some(condition) = unscheduled {
        let why = text(&condition["message"]).unwrap_or_default();
        return Some(format!("is Pending, because it cannot be scheduled: {why}"));
    }
    let mut containers = items(&status["initContainerStatuses"]).chain(items(&status["containerStatuses"]));
    let reason = containers.find_map(|item| text(&item["state"]["waiting"]["reason"]))?;
    Some(format!("is not running ({reason})"))
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(|text| text.trim().to_owned())
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
impl StatefulSet {
    /// The set `q`, whose pods are all ready and up to date.
    pub(crate) fn healthy(replicas: usize) -> Self {
        let pod = |ordinal| Pod {
            name: format!("q-{ordinal}"),
            is_running: true,
            is_ready: true,
            ..Pod::default()
        };
        Self {
            name: "q".to_owned(),
            replicas,
            is_observed: true,
            available: replicas,
            pods: (0..replicas).map(pod).collect(),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_terminating_pod_is_not_ready_whatever_its_condition() {
        let pod = json!({
            "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        let pod = Pod::parse(&pod, &json!("new"));
        assert!(pod.is_terminating && pod.is_outdated && !pod.is_ready);
    }

    #[test]
    fn an_init_error_counts_until_the_pod_is_initialized() {
        let parse = |initialized: &str| {
            let pod = json!({
                "metadata": {"annotations": {"quorate/rebuild-name": "k"}},
                "status": {
                    "conditions": [{"type": "Initialized", "status": initialized}],
                    "initContainerStatuses": [{"lastState": {"terminated": {"exitCode": 1, "message": "no file\n"}}}],
                },
            });
            Pod::parse(&pod, &json!("new")).init
        };
        assert_eq!(parse("False"), InitState::Failed("no file".to_owned()));
        assert_eq!(parse("True"), InitState::Succeeded("k".to_owned()));
    }

    #[test]
    fn a_pod_that_does_not_start_is_named_as_the_cause() {
        let explain = |status: Value| {
            let pod = json!({"metadata": {"name": "q-1"}, "status": status});
            StatefulSet::parse(&json!({}), &[pod]).with_pod_problem("no leader")
        };
        let unscheduled =
            json!({"type": "PodScheduled", "status": "False", "message": "0/1 nodes are available"});
        assert_eq!(
            explain(json!({"conditions": [unscheduled]})),
            "q-1 is Pending, because it cannot be scheduled: 0/1 nodes are available; no leader"
        );
        assert_eq!(
            explain(json!({"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]})),
            "q-1 is not running (ErrImagePull); no leader"
        );
        assert_eq!(explain(json!({})), "no leader");
    }

    #[test]
    fn a_status_of_an_earlier_generation_is_not_used() {
        let is_observed = |observed: u64| {
            let status = json!({"observedGeneration": observed, "updateRevision": "r"});
            StatefulSet::parse(&json!({"metadata": {"generation": 2}, "status": status}), &[]).is_observed
        };
        assert!(is_observed(2) && !is_observed(1));
    }
}
