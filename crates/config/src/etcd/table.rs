//! How Quorate handles each flag of etcd 3.4 to 3.7. Variables, file keys and the help use this table too.

use crate::value::{boolean, duration, keyword, whole_number};
use Converted::{Exact, Replaced};
use Handling::{Custom, Ignored, Rejected, Setting};

/// etcd renames flags by adding or removing this prefix, so every flag is accepted with and without it.
pub(super) const EXPERIMENTAL_PREFIX: &str = "experimental-";

/// Converts etcd's value to that of a setting.
type Convert = fn(&str) -> Result<Converted, String>;

/// The value for a setting, and whether it means what the flag does. `None` leaves the setting at its default.
#[derive(Debug)]
pub(super) enum Converted {
    Exact(Option<String>),
    /// The text says what applies instead, and is logged.
    Replaced(Option<String>, &'static str),
}

#[derive(Debug)]
pub(super) enum Handling {
    /// Becomes this setting of `serve`.
    Setting(&'static str, Convert),
    /// Another module interprets the flag; the text is its help.
    Custom(&'static str),
    /// Has no effect, for this reason, which is logged.
    Ignored(&'static str),
    /// Startup fails with this reason, unless the flag has a listed value. The first matches Quorate's behaviour.
    /// The others ask for less, and are logged.
    Rejected(&'static str, &'static [&'static str]),
}

/// Flags that are handled alike.
#[derive(Debug)]
pub(super) struct Row {
    /// Separated by spaces. A name that ends in `?` is a boolean flag.
    names: &'static str,
    pub(super) handling: Handling,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) is_boolean: bool,
    /// A security flag must take effect or make startup fail, wherever it is given.
    pub(super) is_security: bool,
    pub(super) handling: &'static Handling,
}

impl Row {
    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.names
            .split_whitespace()
            .map(|name| name.trim_end_matches('?'))
    }
}

pub(super) fn flags() -> impl Iterator<Item = Flag> {
    let rows = GENERAL.iter().chain(SAFE_TO_IGNORE).map(|row| (row, false));
    let rows = rows.chain(SECURITY.iter().map(|row| (row, true)));
    rows.flat_map(|(row, is_security)| {
        row.names.split_whitespace().map(move |name| Flag {
            name: name.trim_end_matches('?'),
            is_boolean: name.ends_with('?'),
            is_security,
            handling: &row.handling,
        })
    })
}

pub(super) fn find(name: &str) -> Option<Flag> {
    let name = name.strip_prefix(EXPERIMENTAL_PREFIX).unwrap_or(name);
    flags().find(|flag| flag.name == name)
}

const fn row(names: &'static str, handling: Handling) -> Row {
    Row { names, handling }
}

const OFF: &[&str] = &["false"];

#[rustfmt::skip]
pub(super) static GENERAL: &[Row] = &[
    row("config-file", Custom("a YAML file, which replaces all other flags and ETCD_* variables")),
    row("name", Custom("this member's name; the default is `default`")),
    row("data-dir", Setting("data-dir", unchanged)),
    row("listen-client-urls listen-client-http-urls", Custom("where to accept clients, over both gRPC and HTTP")),
    row("listen-peer-urls", Custom("where to accept peers")),
    row("listen-metrics-urls", Custom("where to serve metrics, probes and the console, without TLS")),
    row("advertise-client-urls initial-advertise-peer-urls",
        Custom("this member's addresses; one URL of each flag is used")),
    row("initial-cluster", Custom("the members: up to 5 for a new cluster; a restart does not need it")),
    row("initial-cluster-state", Custom("`existing` joins a running cluster, after `etcdctl member add`")),
    row("peer-client-cert-file peer-client-key-file", Custom("a separate certificate for dialling other members")),
    row("auto-compaction-mode", Setting("auto-compaction-mode", unchanged)),
    row("auto-compaction-retention", Setting("auto-compaction-retention", unchanged)),
    row("quota-backend-bytes", Setting("quota-backend-bytes", quota)),
    row("max-txn-ops", Setting("max-txn-ops", nonzero)),
    row("max-request-bytes", Setting("max-request-bytes", unless_zero)),
    row("watch-progress-notify-interval", Setting("watch-progress-notify-interval", unless_zero)),
    row("grpc-keepalive-interval", Setting("grpc-keepalive-interval", keepalive)),
    row("grpc-keepalive-timeout", Setting("grpc-keepalive-timeout", keepalive)),
    row("snapshot-count", Setting("snapshot-every", unless_zero)),
    row("snapshot-catchup-entries", Setting("snapshot-keep", unless_zero)),
    row("election-timeout", Setting("profile", profile)),
    row("log-level", Setting("log", log_level)),
    row("debug?", Setting("log", debug)),
    row("log-format", Setting("log-format", log_format)),

    row("heartbeat-interval initial-election-tick-advance? pre-vote? raft-read-timeout raft-write-timeout",
        Ignored("Raft's timing follows the profile, which --election-timeout selects")),
    row("initial-cluster-token", Ignored("every new cluster gets a random id")),
    row("strict-reconfig-check?", Ignored("a membership change that would lose the quorum is always rejected")),
    row("max-learners", Ignored("the number of learners is not configurable")),
    row("wal-dir", Ignored("the log is always in the data directory")),
    row("max-snapshots max-wals", Ignored("old snapshots and log files are deleted when they are no longer needed")),
    row("unsafe-no-fsync?", Ignored("writes are always synced")),
    row("backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes \
         stop-grpc-service-on-defrag? txn-mode-write-with-shared-buffer? memory-mlock? compaction-batch-limit \
         compaction-sleep-interval",
        Ignored("Quorate does not use bbolt")),
    row("initial-corrupt-check? corrupt-check-time compact-hash-check-enabled? compact-hash-check-time",
        Ignored("replicas always compare digests of their state")),
    row("enable-lease-checkpoint? enable-lease-checkpoint-persist?", Ignored("lease checkpoints are not configurable")),
    row("grpc-keepalive-min-time", Ignored("clients may send pings at any rate")),
    row("max-concurrent-streams socket-reuse-address? socket-reuse-port?", Ignored("connections have fixed settings")),
    row("logger log-outputs log-output log-package-levels enable-log-rotation? log-rotation-config-json",
        Ignored("the log goes to standard error")),
    row("warning-apply-duration", Ignored("--warning-unary-request-duration covers the whole request")),
    row("warning-unary-request-duration", Setting("slow-request-threshold", if_positive)),
    row("metrics", Ignored("all metrics are always exported")),
    // Not rejected, because the sample files of etcd 3.4 and 3.5 turn it on.
    row("enable-v2? enable-v2v3", Ignored("there is no v2 API, so its clients will fail")),
    row("enable-pprof?", Ignored("there is no Go profiler")),
    row("enable-distributed-tracing? distributed-tracing-address distributed-tracing-service-name \
         distributed-tracing-instance-id distributed-tracing-sampling-rate",
        Ignored("Quorate exports no traces")),
    row("feature-gates downgrade-check-time next-cluster-version-compatible? v2-deprecation",
        Ignored("it concerns the internals of etcd's versions")),
    row("discovery-fallback discovery-dial-timeout discovery-request-timeout discovery-keepalive-time \
         discovery-keepalive-timeout proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout \
         proxy-read-timeout",
        Ignored("there is no discovery and no proxy mode")),

    row("discovery discovery-proxy discovery-srv discovery-srv-name discovery-token discovery-endpoints",
        Rejected("there is no discovery; list the members in --initial-cluster", &[])),
    row("self-signed-cert-validity", Setting("tls-auto-years", nonzero)),
    row("proxy", Rejected("there is no proxy mode; connect clients to the members", &["off"])),
    row("force-new-cluster?", Rejected("run `quorate recover` on the data directory instead", OFF)),
];

#[rustfmt::skip]
pub(super) static SECURITY: &[Row] = &[
    row("cert-file key-file", Custom("TLS for https client URLs")),
    row("trusted-ca-file", Custom("clients must present a certificate from this CA")),
    row("client-cert-auth?", Setting("auth-client-cert-user", unchanged)),
    row("peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth?",
        Custom("mutual TLS between members")),
    row("tls-min-version cipher-suites", Custom("restricts TLS 1.2, which only clients may use")),
    row("enable-grpc-gateway?", Custom("`false` turns the JSON gateway off")),
    row("auth-token-ttl", Setting("auth-token-ttl", unless_zero)),

    row("auth-token", Custom("`simple` or `jwt`: both get tokens that the cluster signs; JWT's `ttl` applies")),
    row("auto-tls? peer-auto-tls?", Custom("without certificate files, https URLs use a self-signed certificate")),
    row("client-crl-file", Setting("tls-client-crl", unchanged)),
    row("client-cert-allowed-cn", Setting("tls-client-allowed-cn", unchanged)),
    row("client-cert-allowed-hostname", Setting("tls-client-allowed-hostname", unchanged)),
    row("peer-crl-file", Setting("tls-peer-crl", unchanged)),
    row("peer-cert-allowed-cn", Setting("tls-peer-allowed-cn", unchanged)),
    row("peer-cert-allowed-hostname", Setting("tls-peer-allowed-hostname", unchanged)),

    row("peer-skip-client-san-verification?",
        Rejected("the certificate of a connecting peer is never compared with its IP address", &["true"])),
    row("bcrypt-cost", Rejected("the cost of password hashes is always 10", &["10", "9", "8", "7", "6", "5", "4"])),
    row("host-whitelist", Rejected("the Host header is not checked; use TLS", &["*"])),
];

/// Security flags that can be ignored, because no value asks for more protection than Quorate gives.
#[rustfmt::skip]
pub(super) static SAFE_TO_IGNORE: &[Row] = &[
    row("tls-max-version", Ignored("TLS 1.3 is always allowed")),
    row("client-cert-file client-key-file", Ignored("a member never connects to a client port")),
    row("cors", Ignored("cross-origin requests are always rejected")),
    row("discovery-cert discovery-key discovery-cacert discovery-user discovery-password discovery-insecure-transport? \
         discovery-insecure-skip-tls-verify?",
        Ignored("there is no discovery")),
];

fn unchanged(value: &str) -> Result<Converted, String> {
    Ok(Exact(Some(value.to_owned())))
}

fn is_zero(value: &str) -> bool {
    whole_number(value) == Some(0) || duration(value, None).is_ok_and(|time| time.is_zero())
}

/// In etcd, zero selects the default.
fn unless_zero(value: &str) -> Result<Converted, String> {
    Ok(Exact((!is_zero(value)).then(|| value.to_owned())))
}

/// etcd takes zero literally.
fn nonzero(value: &str) -> Result<Converted, String> {
    match is_zero(value) {
        true => Ok(Replaced(None, "using the default")),
        false => unchanged(value),
    }
}

/// etcd starts with a negative duration too.
fn if_positive(value: &str) -> Result<Converted, String> {
    match value.starts_with('-') {
        true => Ok(Replaced(None, "using the default")),
        false => unless_zero(value),
    }
}

/// In etcd, a negative value disables the quota.
fn quota(value: &str) -> Result<Converted, String> {
    match value.strip_prefix('-').and_then(whole_number) {
        Some(_) => Ok(Replaced(
            None,
            "memory always limits the data, so the default quota applies",
        )),
        None => unchanged(value),
    }
}

/// In etcd, zero or a negative duration disables the pings.
fn keepalive(value: &str) -> Result<Converted, String> {
    match is_zero(value) || value.starts_with('-') {
        true => Ok(Replaced(
            None,
            "pings cannot be turned off, so the default applies",
        )),
        false => unchanged(value),
    }
}

/// Selects the slowest profile if the timeout exceeds etcd's default, a sign of a slow network or disk.
fn profile(value: &str) -> Result<Converted, String> {
    Ok(
        match whole_number(value).ok_or("expected a number of milliseconds")? {
            ..=1_000 => Replaced(
                None,
                "Raft's timing follows the profile, which only a value above 1000 changes",
            ),
            _ => Replaced(
                Some("region".to_owned()),
                "using the timeouts of the profile `region`",
            ),
        },
    )
}

fn log_level(value: &str) -> Result<Converted, String> {
    match keyword(value, ["panic", "fatal"]) {
        Ok(_) => Ok(Replaced(Some("error".to_owned()), "using the level `error`")),
        Err(_) => unchanged(value),
    }
}

fn debug(value: &str) -> Result<Converted, String> {
    Ok(Exact(boolean(value)?.then(|| "debug".to_owned())))
}

fn log_format(value: &str) -> Result<Converted, String> {
    let is_json = keyword(value, ["console", "json"])? == "json";
    unchanged(if is_json { "json" } else { "text" })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::table::SETTINGS;

    #[test]
    fn names_are_unique_settings_exist_and_no_security_flag_is_ignored() {
        let mut names = BTreeSet::new();
        for flag in flags() {
            assert!(names.insert(flag.name), "{flag:?}");
            match flag.handling {
                Setting(name, _) => assert!(SETTINGS.iter().any(|setting| setting.flag == *name), "{flag:?}"),
                Ignored(_) => {
                    let words = ["tls", "cert", "key", "ca", "crl", "auth", "cipher", "password"];
                    let sounds_like_security = flag.name.split('-').any(|word| words.contains(&word));
                    let mut safe = SAFE_TO_IGNORE.iter().flat_map(Row::names);
                    let is_safe = !sounds_like_security || safe.any(|name| name == flag.name);
                    assert!(is_safe && !flag.is_security, "{flag:?}");
                }
                Custom(_) | Rejected(..) => {}
            }
        }
    }

    #[test]
    fn every_flag_of_etcd_is_known() {
        let lines = include_str!("etcd-flags.txt").lines();
        for name in lines
            .filter(|line| !line.starts_with('#'))
            .flat_map(str::split_whitespace)
        {
            let flag = find(name.trim_end_matches('?')).expect(name);
            assert_eq!(flag.is_boolean, name.ends_with('?'), "{name}");
        }
    }
}
