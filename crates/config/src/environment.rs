//! Reads the `QUORATE_*` environment variables, and etcd's `ETCD_*` variables.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use crate::table::{SETTINGS, Setting};

const PREFIX: &str = "QUORATE_";
/// The variables of `--seeds` and of its alias `--endpoints`.
pub const SEEDS_VARIABLES: [&str; 2] = ["QUORATE_SEEDS", "QUORATE_ENDPOINTS"];
/// The cluster's secrets themselves. They have no flag, because `ps` shows flags.
pub const SECRET_VARIABLE: &str = "QUORATE_SECRET";
/// Known variables that do not belong to a replica setting.
const OTHER_VARIABLES: [&str; 12] = [
    SECRET_VARIABLE,
    "QUORATE_CONFIG",
    "QUORATE_PROXY_LISTEN",
    "QUORATE_PROXY_PASSWORD_FILE",
    "QUORATE_PROXY_HTTP",
    "QUORATE_USER",
    "QUORATE_PASSWORD_FILE",
    "QUORATE_BACKUP_PREFIX",
    "QUORATE_REPLICA_SETTINGS",
    "QUORATE_FENCE_TTL",
    "QUORATE_KEEP_SUSPENDED",
    "QUORATE_STANDBY_FOR",
];
/// A name within this edit distance of a known one is taken for a typo.
const TYPO_DISTANCE_MAX: usize = 2;

/// The variables that are set. An empty variable counts as unset, because Helm and Compose write a missing
/// value that way.
#[derive(Debug, Default)]
pub struct Environment(BTreeMap<String, OsString>);

/// A variable that Quorate does not read.
#[derive(Debug, PartialEq, Eq)]
pub struct UnknownVariable {
    /// The name as it was written.
    pub name: String,
    /// The known variable that was probably meant.
    pub suggestion: Option<String>,
}

impl std::fmt::Display for UnknownVariable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ignoring the unknown environment variable {}", self.name)?;
        match &self.suggestion {
            Some(suggestion) => write!(f, "; did you mean {suggestion}?"),
            None => Ok(()),
        }
    }
}

impl Environment {
    /// Keeps the `QUORATE_*` variables.
    pub fn new(variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>) -> Self {
        Self::with_prefix(PREFIX, variables)
    }

    pub(crate) fn with_prefix(
        prefix: &str,
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Self {
        let matching = variables.into_iter().filter_map(|(name, value)| {
            let (name, value) = (name.into().into_string().ok()?, value.into());
            let is_set = !value.as_encoded_bytes().trim_ascii().is_empty();
            (is_set && name.to_ascii_uppercase().starts_with(prefix)).then_some((name, value))
        });
        Self(matching.collect())
    }

    /// The value of a variable, if it is set.
    pub fn get(&self, name: &str) -> Option<&OsStr> {
        self.0.get(name).map(OsString::as_os_str)
    }

    /// The `QUORATE_*` variables that no command reads.
    pub fn unknown(&self) -> Vec<UnknownVariable> {
        let settings = SETTINGS.iter().map(Setting::variable);
        let others = SEEDS_VARIABLES.into_iter().chain(OTHER_VARIABLES);
        self.not_in(&Vec::from_iter(settings.chain(others.map(str::to_owned))))
    }

    /// The variables that are neither `known` nor injected by Kubernetes.
    pub(crate) fn not_in(&self, known: &[String]) -> Vec<UnknownVariable> {
        let is_unknown = |(name, value): &(&String, &OsString)| {
            !known.contains(name) && !is_set_by_kubernetes(name, value)
        };
        let describe = |(name, _): (&String, _)| UnknownVariable {
            name: name.clone(),
            suggestion: closest_name(&name.to_ascii_uppercase(), known.iter().cloned()),
        };
        self.0.iter().filter(is_unknown).map(describe).collect()
    }
}

/// The known name closest to `name`, if `name` looks like a typo of it.
pub fn closest_name(name: &str, known: impl Iterator<Item = String>) -> Option<String> {
    let distances = known
        .filter(|known| known.len().abs_diff(name.len()) <= TYPO_DISTANCE_MAX)
        .map(|known| (strsim::osa_distance(name, &known), known));
    let (distance, closest) = distances.min()?;
    (distance <= TYPO_DISTANCE_MAX).then_some(closest)
}

/// Whether Kubernetes sets this variable for a service whose name starts with "quorate" or "etcd".
fn is_set_by_kubernetes(name: &str, value: &OsStr) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    match words[..] {
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT", _, "TCP" | "UDP" | "SCTP"] => true,
        [.., "PORT", _, "TCP" | "UDP" | "SCTP", "ADDR" | "PORT" | "PROTO"] => true,
        _ if name.contains("_SERVICE_PORT") => true,
        [.., "PORT"] => value.to_string_lossy().contains("p://"), // tcp://, udp:// or sctp://
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_variables_are_reported_unless_kubernetes_set_them() {
        // The outer `None` means no warning, the inner one no suggestion.
        let cases = [
            ("QUORATE_NAME", "a", None),
            ("OTHER_NAME", "a", None),
            ("QUORATE_TYPO", "", None),
            ("QUORATE_DATADIR", "d", Some(Some("QUORATE_DATA_DIR"))),
            ("quorate_name", "a", Some(Some("QUORATE_NAME"))),
            ("QUORATE_PORT", "2379", Some(None)),
            ("QUORATE_PORT", "tcp://10.0.0.1:2379", None),
            ("QUORATE_SERVICE_HOST", "10.0.0.1", None),
            ("QUORATE_SERVICE_PORT", "2379", None),
            ("QUORATE_PEERS_SERVICE_PORT_CLIENTS", "2379", None),
            ("QUORATE_PORT_2379_TCP", "tcp://10.0.0.1:2379", None),
            ("QUORATE_PEERS_PORT_2379_TCP_PORT", "2379", None),
            ("QUORATE_PORT_2379_TCP_ADDR", "10.0.0.1", None),
        ];
        for (name, value, want) in cases {
            let unknown = Environment::new([(name, value)]).unknown();
            let suggestion = unknown.first().map(|unknown| unknown.suggestion.as_deref());
            assert_eq!(suggestion, want, "{name}={value}");
        }
    }

    #[test]
    fn an_empty_variable_is_unset() {
        for (value, want) in [("", None), (" \r", None), ("a", Some(OsStr::new("a")))] {
            let environment = Environment::new([("QUORATE_NAME", value)]);
            assert_eq!(environment.get("QUORATE_NAME"), want);
        }
    }
}
