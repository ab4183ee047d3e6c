//! Merges flags, environment variables and the file into the parsed settings of a replica.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_etcd::limits::REQUEST_BYTES_CEILING;
use quorate_etcd::{EtcdVersion, LeasePolicy};
use quorate_replica::{AutoCompaction, MemberConfig, Profile, SnapshotEvery};
use quorate_tls::ReplicaFiles;

use crate::address::{HTTP_PORT, LOOPBACK, bind_host, http_address, operator_address};
use crate::environment::Environment;
use crate::raw::RawSettings;
use crate::secret::SecretSource;
use crate::tls_options::TlsOptions;
use crate::value::{self, boolean, duration, is_off, keyword, number};
use crate::{compaction, leader_priority, log_filter, replicas, toml_file};

/// The name of a standalone replica. It is not the host name, which changes on laptops and in containers.
const STANDALONE_NAME: &str = "local";
/// The largest `group_size` that parses. `quorate::Builder` later checks that it is 1, 3 or 5.
const GROUP_SIZE_MAX: u64 = 9;
/// Longest `session_grace_ms` and `drain_ms`: an hour.
const TIMEOUT_MS_MAX: u64 = 3_600_000;
/// Most entries between snapshots, which a restart has to replay.
pub(crate) const SNAPSHOT_ENTRIES_MAX: u64 = 10_000_000;
/// Largest `max_txn_ops`: other requests wait while a transaction is applied.
pub(crate) const TXN_OPS_CEILING: u64 = 65_536;

/// The parsed settings of a replica. [`SETTINGS`](crate::SETTINGS) describes each in full.
///
/// Parsing opens no file but the configuration file. `quorate::Builder::check` then checks the list of
/// replicas, the lease policy and the TLS files.
#[derive(Debug, PartialEq, Eq)]
pub struct Settings {
    /// This replica's name.
    pub name: String,
    /// The initial members.
    pub replicas: Vec<MemberConfig>,
    /// No cluster was configured, so this replica is the only one.
    pub is_standalone: bool,
    /// The replica never forms a new cluster.
    pub join_only: bool,
    /// The domain of a StatefulSet's headless service.
    pub peers_dns: Option<String>,
    /// The directory of the log and the snapshots.
    pub data_dir: PathBuf,
    /// `data_dir` is only the default, which a replica of a list may not use: in another working directory, it would
    /// start empty.
    pub lacks_data_dir: bool,
    /// The local bind address of the client, peer and liveness ports.
    pub bind: Option<String>,
    /// The address of probes, metrics and the console.
    pub http: Option<String>,
    /// The address for operators. With it, the client port serves only workers.
    pub operator_address: Option<String>,
    /// The cluster's secrets.
    pub secret: Option<SecretSource>,
    /// Replicas use no secret with each other.
    pub open_peer_port: bool,
    /// Clients need no built-in login.
    pub open_client_port: bool,
    /// TLS for every port except HTTP.
    pub tls: Option<ReplicaFiles>,
    /// Revocation lists, allowed names and generated certificates.
    pub tls_options: TlsOptions,
    /// Authentication also covers the coordinator API.
    pub require_login: Option<bool>,
    /// etcd's roles also cover pools and elected roles.
    pub require_permissions: Option<bool>,
    /// A client certificate's common name counts as a login.
    pub client_cert_user: bool,
    /// etcd's `MemberList` needs no login.
    pub open_member_list: bool,
    /// How long an unused auth token stays valid.
    pub token_ttl: Duration,
    /// The election timeouts.
    pub profile: Profile,
    /// The shortest silence after which a follower suspects the leader. With `None`, the profile decides.
    pub leader_silence_min: Option<Duration>,
    /// The leadership returns to a healthy voter with a higher priority.
    pub leader_priority: i32,
    /// The names in `leader_priority`, if it is a list.
    pub leader_priority_names: Vec<String>,
    /// Whether a second process shares the memory. With `None`, the program decides.
    pub memory_holder: Option<bool>,
    /// How long a worker has to resume its session.
    pub session_grace: Duration,
    /// How much history of etcd keys is kept; `None` keeps all.
    pub compaction: Option<AutoCompaction>,
    /// Whether a flag, a variable or the file has chosen the compaction.
    pub has_chosen_compaction: bool,
    /// The memory quota of etcd keys; `None` derives it from the available memory.
    pub kv_quota_bytes: Option<u64>,
    /// The most operations in an etcd transaction.
    pub txn_ops_max: usize,
    /// The size limit of an etcd write request.
    pub request_bytes_max: usize,
    /// `etcdctl snapshot save` gets a file that etcd's tools can read too.
    pub etcd_snapshots: bool,
    /// The etcd version that clients see.
    pub etcd_version: EtcdVersion,
    /// The time between progress notifications of an idle watch.
    pub watch_progress_interval: Duration,
    /// Zero turns the log of slow requests off.
    pub slow_request_threshold: Duration,
    /// Whether every write gets an audit line.
    pub audit_writes: bool,
    /// How long a client may be silent before it is pinged.
    pub keepalive_interval: Duration,
    /// How long a client has to respond to a ping.
    pub keepalive_timeout: Duration,
    /// Early revocation and the maximum TTL of leases.
    pub leases: LeasePolicy,
    /// How often snapshots are taken.
    pub snapshot: SnapshotEvery,
    /// How long a shutdown waits for requests in flight.
    pub drain_timeout: Duration,
    /// The process's log filter.
    pub log_filter: String,
    /// The process logs JSON instead of text.
    pub log_json: bool,
}

impl Settings {
    /// Merges `flags`, `environment` and the TOML file at `path`, in that order of precedence.
    pub fn read(flags: RawSettings, environment: &Environment, path: Option<&Path>) -> Result<Self, String> {
        let file = path.map(toml_file::read).transpose()?;
        Self::from_sources(flags, environment, file)
    }

    /// Like [`Self::read`], but compacts with this periodic retention unless a compaction setting is given.
    pub fn read_with_retention(
        mut flags: RawSettings,
        environment: &Environment,
        path: Option<&Path>,
        retention: &str,
    ) -> Result<Self, String> {
        let file = path.map(toml_file::read).transpose()?;
        let variables = RawSettings::from_environment(environment);
        let is_given =
            |flag| flags.has(flag) || variables.has(flag) || file.as_ref().is_some_and(|file| file.has(flag));
        if !is_given("auto-compaction-retention") && !is_given("auto-compaction-mode") {
            flags.set("auto-compaction-retention", retention, "the default".to_owned());
        }
        Self::from_sources(flags, environment, file)
    }

    fn from_sources(
        flags: RawSettings,
        environment: &Environment,
        file: Option<RawSettings>,
    ) -> Result<Self, String> {
        let secret = SecretSource::choose(flags.path("secret-file")?, environment)?;
        let overrides = flags.or(RawSettings::from_environment(environment));
        let mut settings = Self::merge(overrides, file, &host_name())?;
        settings.secret = secret.or(settings.secret);
        settings.validated()
    }

    /// Parses the text of a TOML file, for a host named `host`.
    pub fn from_toml(text: &str) -> Result<Self, String> {
        let file = toml_file::parse(text, "the file")?;
        Self::merge(RawSettings::default(), Some(file), "host")?.validated()
    }

    /// Parses a pod's extra variables, which exclude its name, cluster and TLS files. Rejects unknown ones.
    pub fn from_pod_variables(environment: &Environment) -> Result<Self, String> {
        if let Some(unknown) = environment.unknown().into_iter().next() {
            let hint = unknown.suggestion.map(|name| format!("; did you mean {name}?"));
            let hint = hint.unwrap_or_default();
            return Err(format!("{} is not a setting{hint}", unknown.name));
        }
        let mut values = RawSettings::from_environment(environment);
        values.parse("auth-client-cert-user", boolean)?;
        // Drop this setting once it has parsed: `validated` would reject it without the TLS files.
        values.remove("auth-client-cert-user");
        let mut settings = Self::merge(values, None, "host")?;
        if settings.tls_options.client_auto {
            return Err("QUORATE_TLS_CLIENT_AUTO would lock out the chart's own clients".to_owned());
        }
        // The secret exists only in the replica's pod, so whether the ports are protected cannot be checked here.
        (
            settings.secret,
            settings.open_peer_port,
            settings.open_client_port,
        ) = (None, true, true);
        // The certificate rules need those files too.
        settings.tls_options = TlsOptions::parse(&RawSettings::default())?;
        settings.validated()
    }

    /// Settings without a cluster. The caller supplies the name, the replicas and the local addresses.
    pub(crate) fn without_cluster(values: RawSettings) -> Result<Self, String> {
        let mut settings = Self::merge(values, None, "")?;
        settings.bind = None;
        Ok(settings)
    }

    fn validated(self) -> Result<Self, String> {
        self.tls_options.check(self.tls.as_ref())?;
        if self.client_cert_user && self.tls.as_ref().is_none_or(|tls| tls.client_ca.is_none()) {
            return Err(
                "auth.client_cert_user needs tls_client_ca, which verifies the certificates".to_owned(),
            );
        }
        Ok(self)
    }

    fn merge(overrides: RawSettings, file: Option<RawSettings>, host: &str) -> Result<Self, String> {
        let has_list = overrides.has("replicas") || overrides.has("peers-dns");
        // A file or these flags imply a cluster. If the replica list was forgotten, do not start standalone.
        let expects_cluster = file.is_some()
            || ["name", "join", "group-size"]
                .iter()
                .any(|flag| overrides.has(flag));
        let is_standalone = !has_list && !expects_cluster;
        let mut file = file.unwrap_or_default();
        if has_list {
            file.remove("replicas");
            file.remove("peers-dns");
        }
        let values = overrides.or(file);

        let tls = tls(&values)?;
        let tls_options = TlsOptions::parse(&values)?;
        let mut bind = values.optional("bind", bind_host)?;
        let http = values.parse("http", http)?;
        let default_name = if is_standalone { STANDALONE_NAME } else { host };
        let name = values.optional("name", |name| Ok(name.to_owned()))?;
        let name = name.unwrap_or_else(|| default_name.to_owned());
        let (replicas, join_only) = if is_standalone {
            let host = match bind.get_or_insert_with(|| LOOPBACK.to_owned()).as_str() {
                "0.0.0.0" | "[::]" => LOOPBACK,
                host => host,
            };
            (replicas::parse_replicas(&format!("{name}={host}"), None)?, false)
        } else {
            members(&values, &name, tls.is_some() || tls_options.client_auto)?
        };
        let millis = |flag| {
            values.parse(flag, |text| {
                value::millis(text, 0..=TIMEOUT_MS_MAX).map(Duration::from_millis)
            })
        };
        let mode = values.parse("auto-compaction-mode", |text| {
            keyword(text, ["periodic", "revision"])
        })?;
        let (leader_priority, leader_priority_names) =
            values.parse("leader-priority", |text| leader_priority::parse(text, &name))?;
        Ok(Self {
            name,
            replicas,
            is_standalone,
            join_only,
            peers_dns: values.optional("peers-dns", |domain| Ok(domain.trim_matches('.').to_owned()))?,
            data_dir: values.path("data-dir")?.unwrap_or_default(),
            lacks_data_dir: !is_standalone && !values.has("data-dir"),
            bind,
            http,
            operator_address: values.parse("operator-address", |text| {
                (!is_off(text)).then(|| operator_address(text)).transpose()
            })?,
            secret: values.path("secret-file")?.map(SecretSource::File),
            open_peer_port: values.parse("open-peer-port", boolean)?,
            open_client_port: values.parse("open-client-port", boolean)?,
            tls,
            tls_options,
            require_login: values.stated("require-login", boolean)?,
            require_permissions: values.stated("require-permissions", boolean)?,
            client_cert_user: values.parse("auth-client-cert-user", boolean)?,
            open_member_list: values.parse("auth-open-member-list", boolean)?,
            token_ttl: values.parse("auth-token-ttl", |text| match value::seconds(text)? {
                0 => Err("expected at least one second".to_owned()),
                seconds => Ok(Duration::from_secs(seconds)),
            })?,
            profile: values.parse("profile", value::profile)?,
            leader_silence_min: values.optional("leader-silence-min-ms", |text| {
                value::millis(text, 10..=2_000).map(Duration::from_millis)
            })?,
            leader_priority,
            leader_priority_names,
            memory_holder: values.optional("memory-holder", boolean)?,
            session_grace: millis("session-grace-ms")?,
            has_chosen_compaction: values.has("auto-compaction-retention")
                || values.has("auto-compaction-mode"),
            compaction: values.parse("auto-compaction-retention", |text| {
                compaction::parse(text, mode == "revision")
            })?,
            // As in etcd, 0 selects the default.
            kv_quota_bytes: Some(values.parse("quota-backend-bytes", value::bytes)?)
                .filter(|&bytes| bytes > 0),
            etcd_snapshots: values.parse("etcd-snapshots", boolean)?,
            etcd_version: values.parse("etcd-version", value::etcd_version)?,
            txn_ops_max: values.parse("max-txn-ops", |text| number(text, 1..=TXN_OPS_CEILING))? as usize,
            request_bytes_max: values.parse("max-request-bytes", |text| {
                match usize::try_from(value::bytes(text)?) {
                    Ok(bytes @ 1..=REQUEST_BYTES_CEILING) => Ok(bytes),
                    _ => Err("expected a size from 1 byte to 10MiB".to_owned()),
                }
            })?,
            watch_progress_interval: values.parse(
                "watch-progress-notify-interval",
                |text| match duration(text, None)? {
                    interval if interval >= Duration::from_millis(100) => Ok(interval),
                    _ => Err("expected at least 100ms".to_owned()),
                },
            )?,
            slow_request_threshold: values.parse("slow-request-threshold", |text| duration(text, None))?,
            audit_writes: values.parse("audit-writes", boolean)?,
            keepalive_interval: values.parse("grpc-keepalive-interval", keepalive)?,
            keepalive_timeout: values.parse("grpc-keepalive-timeout", keepalive)?,
            leases: LeasePolicy {
                orphan_grace: values.parse("lease-orphan-grace", |text| {
                    (!is_off(text)).then(|| duration(text, None)).transpose()
                })?,
                silent_after: values.parse("lease-silent-after", |text| duration(text, None))?,
                ttl_max_s: values.optional("lease-ttl-max-s", value::seconds)?,
            },
            snapshot: SnapshotEvery {
                entries: values.parse("snapshot-every", |text| number(text, 10..=SNAPSHOT_ENTRIES_MAX))?,
                keep: values.parse("snapshot-keep", |text| number(text, 0..=SNAPSHOT_ENTRIES_MAX))?,
            },
            drain_timeout: millis("drain-ms")?,
            log_filter: values.parse("log", log_filter::parse)?,
            log_json: values.parse("log-format", |text| keyword(text, ["text", "json"]))? == "json",
        })
    }
}

/// Returns the list of replicas, and whether this replica may only join an existing cluster.
fn members(values: &RawSettings, name: &str, tls: bool) -> Result<(Vec<MemberConfig>, bool), String> {
    let join = values.parse("join", boolean)?;
    if values.has("replicas") && values.has("peers-dns") {
        return Err("both replicas and peers_dns are set; set only one".to_owned());
    }
    if let Some(listed) = values.optional("replicas", |list| replicas::parse_replicas(list, Some(tls)))? {
        return if values.has("group-size") {
            Err("group_size applies only to peers_dns; remove it, because replicas is set".to_owned())
        } else {
            Ok((listed, join))
        };
    }
    let size = values.parse("group-size", |text| {
        number(text, 0..=GROUP_SIZE_MAX).map_err(|_| "choose 1, 3 or 5".to_owned())
    })?;
    match values.optional("peers-dns", |domain| replicas::stateful_set_members(name, domain, size))? {
        Some((listed, join_only)) => Ok((listed, join_only || join)),
        None => Err("no replicas are listed; set replicas (NAME=HOST,...) or, in a StatefulSet, peers_dns. For a \
                     single local replica, run `quorate serve` without --config, --name, --join and --group-size"
            .to_owned()),
    }
}

fn keepalive(text: &str) -> Result<Duration, String> {
    match duration(text, None)? {
        time if time >= Duration::from_secs(1) => Ok(time),
        _ => Err("expected at least 1s".to_owned()),
    }
}

fn http(text: &str) -> Result<Option<String>, String> {
    match boolean(text) {
        _ if is_off(text) => Ok(None),
        _ if text.is_empty() => Err("expected an address or off".to_owned()),
        Ok(_) => Ok(Some(format!(":{HTTP_PORT}"))),
        Err(_) => http_address(text).map(Some),
    }
}

fn tls(values: &RawSettings) -> Result<Option<ReplicaFiles>, String> {
    let client_ca = values.path("tls-client-ca")?;
    match (
        values.path("tls-cert")?,
        values.path("tls-key")?,
        values.path("tls-ca")?,
    ) {
        (Some(cert), Some(key), Some(ca)) => Ok(Some(ReplicaFiles {
            cert,
            key,
            ca,
            client_ca,
        })),
        (None, None, None) if client_ca.is_none() => Ok(None),
        _ => {
            let missing = ["tls-cert", "tls-key", "tls-ca"]
                .into_iter()
                .filter(|flag| !values.has(flag));
            let missing = missing.collect::<Vec<_>>().join(", ").replace('-', "_");
            Err(format!(
                "incomplete TLS settings: {missing} missing; set tls_cert, tls_key and tls_ca together"
            ))
        }
    }
}

/// The host name up to the first dot.
fn host_name() -> String {
    let system = rustix::system::uname();
    let name = system.nodename().to_string_lossy().into_owned();
    name.split('.').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "--replicas a=x,b=y,c=z";

    /// Settings on the host "a" from flags, variables (`NAME=VALUE` among the flags) and a file.
    fn merged(line: &str, file: Option<&str>) -> Result<Settings, String> {
        let (variables, arguments): (Vec<_>, Vec<_>) = line
            .split_whitespace()
            .partition(|argument| argument.starts_with("QUORATE_"));
        let environment = Environment::new(variables.iter().filter_map(|variable| variable.split_once('=')));
        let (mut arguments, mut flags) = (arguments.into_iter(), RawSettings::default());
        while let Some(argument) = arguments.next() {
            let pair = argument.split_once('=');
            let (flag, value) = pair.unwrap_or_else(|| (argument, arguments.next().unwrap()));
            flags.set(&flag[2..], value, flag.to_owned());
        }
        let file = file.map(|text| toml_file::parse(text, "f")).transpose()?;
        Settings::merge(flags.or(RawSettings::from_environment(&environment)), file, "a")?.validated()
    }

    fn with_replicas(line: &str) -> Result<Settings, String> {
        merged(&format!("{LIST} {line}"), None)
    }

    #[test]
    fn flags_override_variables_which_override_the_file() {
        let cases = [
            ("--name d QUORATE_NAME=c", Some("name = 'b'"), "d"),
            ("QUORATE_NAME=c", Some("name = 'b'"), "c"),
            ("QUORATE_NAME=", Some("name = 'b'"), "b"),
            ("", None, "a"),
        ];
        for (line, file, want) in cases {
            let settings = merged(&format!("{LIST} {line}"), file).unwrap();
            assert_eq!(settings.name, want, "{line}");
        }
    }

    #[test]
    fn defaults_are_those_of_the_library() {
        let settings = with_replicas("").unwrap();
        assert_eq!(settings.profile, Profile::default());
        assert_eq!(settings.leases, LeasePolicy::default());
        assert_eq!(settings.etcd_version, EtcdVersion::default());
        assert_eq!(settings.snapshot, SnapshotEvery::default());
        assert_eq!(settings.txn_ops_max, quorate_etcd::limits::TXN_OPS_MAX);
        assert_eq!(settings.bind, None);
        assert_eq!((settings.kv_quota_bytes, settings.compaction), (None, None));
    }

    #[test]
    fn only_a_standalone_replica_has_a_default_data_directory() {
        let standalone = merged("", None).unwrap();
        assert_eq!(standalone.data_dir, Path::new("quorate-data"));
        assert!(!standalone.lacks_data_dir);
        assert!(with_replicas("").unwrap().lacks_data_dir);
        assert!(!with_replicas("--data-dir d").unwrap().lacks_data_dir);
        assert!(!merged(LIST, Some("data_dir = 'd'")).unwrap().lacks_data_dir);
    }

    #[test]
    fn ordinary_spellings_equal_the_canonical_ones() {
        let cases = [
            ("--profile LAN", "--profile lan"),
            ("--log-format JSON", "--log-format json"),
            ("--log WARNING", "--log warn"),
            ("QUORATE_JOIN=1", "--join true"),
            ("--require-login true", "QUORATE_REQUIRE_LOGIN=yes"),
            ("--auth-token-ttl 1h", "--auth-token-ttl 3600"),
            ("--operator-address 2381", "--operator-address :2381"),
            (
                "--operator-address https://localhost",
                "QUORATE_OPERATOR_ADDRESS=localhost:2381",
            ),
            ("--require-permissions true", "QUORATE_REQUIRE_PERMISSIONS=yes"),
            ("--http OFF", "--http off"),
            ("--http false", "--http off"),
            ("--http http://localhost", "--http localhost:9091"),
            ("--quota-backend-bytes 8GiB", "--quota-backend-bytes 8589934592"),
            ("--drain-ms 1.5s", "--drain-ms 1500"),
            ("--session-grace-ms 1m", "--session-grace-ms 60000"),
            ("--lease-orphan-grace 1.5S", "--lease-orphan-grace 1500ms"),
            ("--lease-ttl-max-s 1m", "--lease-ttl-max-s 60"),
            ("--auto-compaction-retention 1d", "--auto-compaction-retention 24"),
            (
                "--auto-compaction-mode Revision --auto-compaction-retention 1_000",
                "--auto-compaction-mode revision --auto-compaction-retention 1000",
            ),
        ];
        let default = with_replicas("").unwrap();
        for (ordinary, canonical) in cases {
            let want = with_replicas(canonical).expect(canonical);
            assert_ne!(want, default, "{canonical}");
            assert_eq!(with_replicas(ordinary), Ok(want), "{ordinary}");
        }
        let empty = crate::table::SETTINGS
            .iter()
            .map(|setting| setting.variable() + "= ");
        assert_eq!(with_replicas(&empty.collect::<String>()), Ok(default));
    }

    #[test]
    fn without_a_cluster_one_replica_runs_on_loopback() {
        let cases = [
            ("", "127.0.0.1:2379", "127.0.0.1", ":9091"),
            ("--data-dir d --log debug", "127.0.0.1:2379", "127.0.0.1", ":9091"),
            ("--bind 0.0.0.0", "127.0.0.1:2379", "0.0.0.0", ":9091"),
            ("--bind ::1 --http 80", "[::1]:2379", "[::1]", ":80"),
        ];
        for (line, address, bind, http) in cases {
            let settings = merged(line, None).expect(line);
            let [only] = &settings.replicas[..] else {
                panic!("{line}: {settings:?}");
            };
            assert_eq!(settings.name, "local");
            assert_eq!(only.client_address, address);
            assert_eq!(settings.bind.as_deref(), Some(bind));
            assert_eq!(settings.http.as_deref(), Some(http));
        }
    }

    #[test]
    fn members_come_from_either_replicas_or_peers_dns() {
        let cases = [
            ("--name q-2 --peers-dns d", None, Ok((3, false))),
            ("--name q-3 --peers-dns d", None, Ok((4, true))),
            ("--name q-3 --peers-dns d --group-size 5", None, Ok((5, false))),
            (
                "--name q-0 --peers-dns d",
                Some("replicas = ['a=x']"),
                Ok((3, false)),
            ),
            (LIST, Some("peers_dns = 'd'"), Ok((3, false))),
            ("--name q-0", Some("peers_dns = 'd'"), Ok((3, false))),
            ("", Some("replicas = ['a=x,b=y,c=z']"), Ok((3, false))),
            ("--replicas a=x,b=y --join true", None, Ok((2, true))),
            (
                "",
                Some("replicas = ['a=x']\npeers_dns = 'd'"),
                Err("both replicas and peers_dns"),
            ),
            (
                "--replicas a=x QUORATE_PEERS_DNS=d",
                None,
                Err("both replicas and peers_dns"),
            ),
            (
                "--replicas a=x --group-size 3",
                None,
                Err("group_size applies only to peers_dns"),
            ),
            (
                "--name q-0 --peers-dns d --group-size 4000000000",
                None,
                Err("choose 1, 3 or 5"),
            ),
            ("", Some(""), Err("no replicas are listed")),
            (
                "QUORATE_NAME=q-0 QUORATE_PEERS_DNS=",
                None,
                Err("no replicas are listed"),
            ),
            ("--join true", None, Err("no replicas are listed")),
        ];
        for (line, file, want) in cases {
            let got = merged(line, file).map(|settings| (settings.replicas.len(), settings.join_only));
            match (got, want) {
                (Err(why), Err(want)) => assert!(why.contains(want), "{line} {file:?}: {why}"),
                (got, want) => assert_eq!(got, want.map_err(str::to_owned), "{line} {file:?}"),
            }
        }
    }

    #[test]
    fn errors_name_the_origin_and_the_cause() {
        let huge = format!("--profile {}", "x".repeat(100_000));
        let cases = [
            (
                "--profile fast",
                "",
                "invalid value \"fast\" for --profile: choose lan, zone or region",
            ),
            (
                "QUORATE_JOIN=maybe",
                "",
                "for QUORATE_JOIN: expected true or false",
            ),
            (
                "",
                "\nlog = 'verbose'",
                "for log in line 2 of f: choose error, warn",
            ),
            (&huge, "", "--profile"),
            ("--log-format=", "", "choose text or json"),
            ("--data-dir=", "", "--data-dir: the path is empty"),
            ("--http=", "", "expected an address or off"),
            ("--operator-address=", "", "expected an address"),
            ("", "operator_address = true", "expected an address"),
            ("--bind 0.0.0.0:2379", "", "without a port"),
            ("--auth-token-ttl 0", "", "at least one second"),
            ("--drain-ms 2h", "", "from 0 to 3600000"),
            ("", "drain_ms = -1", "expected a duration"),
            ("--snapshot-every 0", "", "from 10 to"),
            ("--max-request-bytes 11MiB", "", "to 10MiB"),
            ("--max-request-bytes 0", "", "from 1 byte"),
            ("--watch-progress-notify-interval 5ms", "", "at least 100ms"),
            ("--grpc-keepalive-timeout 5ms", "", "at least 1s"),
            ("--max-txn-ops 65537", "", "from 1 to 65536"),
            ("--quota-backend-bytes 18446744073709551615", "", "too large"),
            ("--leader-silence-min-ms 5", "", "from 10 to 2000"),
            ("--lease-orphan-grace 1000", "", "expected a duration"),
            ("--auto-compaction-mode hourly", "", "choose periodic or revision"),
            (
                "--tls-cert c",
                "tls_key = 'k'",
                "incomplete TLS settings: tls_ca missing",
            ),
            ("", "auth.client_cert_user = true", "needs tls_client_ca"),
            ("--tls-client-crl c", "", "need tls_client_ca"),
            (
                "--tls-peer-auto true",
                "tls_peer_allowed_cn = ['a']",
                "need tls_cert",
            ),
            ("", "tls_peer_allowed_cn = ['a, Inc']", "contains a comma"),
            ("", "tls_peer_allowed_cn = []", "a name is empty"),
            (
                "--tls-cert c --tls-key k --tls-ca a",
                "tls_peer_auto = true",
                "cannot be combined",
            ),
            ("--tls-client-ca c", "", "tls_cert, tls_key, tls_ca missing"),
        ];
        for (line, file, want) in cases {
            let why = merged(&format!("{LIST} {line}"), Some(file)).expect_err(want);
            assert!(why.contains(want), "{why}");
            assert!(why.len() < 300 && !why.contains('\n'), "{why}");
        }
    }
}
