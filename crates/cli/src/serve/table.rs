//! The settings of `serve`. Flags, environment variables, file keys and the reference page all come from this
//! table.

/// One setting.
#[derive(Debug)]
pub(crate) struct Setting {
    /// The flag, without its leading dashes.
    pub(crate) flag: &'static str,
    /// The placeholder for its value in help.
    pub(crate) value: &'static str,
    /// Parsed like a value that the user gave.
    pub(crate) default: Option<&'static str>,
    pub(crate) help: &'static str,
}

impl Setting {
    /// Its key in the configuration file.
    pub(crate) fn key(&self) -> String {
        self.flag
            .replace("lease-", "lease.")
            .replace("auth-client-", "auth.client-")
            .replace("auth-open-", "auth.open-")
            .replace('-', "_")
    }

    /// Its environment variable.
    pub(crate) fn variable(&self) -> String {
        format!("QUORATE_{}", self.flag.replace('-', "_").to_ascii_uppercase())
    }
}

pub(crate) const SETTINGS: &[Setting] = &[
    Setting {
        flag: "name",
        value: "NAME",
        default: None,
        help: "This replica's name in the list of replicas. Defaults to the host name up to the first dot",
    },
    Setting {
        flag: "replicas",
        value: "LIST",
        default: None,
        help: "All replicas (1, 3 or 5), separated by commas; the same list on each. An entry is \
               `NAME=HOST`, with ports 2379 (clients), 2380 (peers) and 2382 (liveness), or \
               `NAME=HOST:CLIENTS/PEERS/LIVENESS`",
    },
    Setting {
        flag: "peers-dns",
        value: "DOMAIN",
        default: None,
        help: "Instead of a list: the domain of a StatefulSet's headless service. The replica `NAME-1` is \
               at `NAME-1.DOMAIN`, with the default ports",
    },
    Setting {
        flag: "group-size",
        value: "N",
        default: Some("3"),
        help: "How many pods of the StatefulSet form the initial cluster: 1, 3 or 5. Pods with higher \
               ordinals join it",
    },
    Setting {
        flag: "join",
        value: "BOOL",
        default: Some("false"),
        help: "Only join a running cluster, never form a new one. The list names this replica and members \
               of that cluster",
    },
    Setting {
        flag: "data-dir",
        value: "DIR",
        default: Some("quorate-data"),
        help: "Directory for the Raft log and snapshots; created if missing",
    },
    Setting {
        flag: "bind",
        value: "HOST",
        default: None,
        help: "Local address of the client, peer and liveness ports. Defaults to `0.0.0.0` if this \
               replica's listed address is IPv4, and otherwise to `::`",
    },
    Setting {
        flag: "http",
        value: "ADDRESS",
        default: Some(":9091"),
        help: "Address for probes, metrics and the console, or `off`. Without a host, all interfaces",
    },
    Setting {
        flag: "tls-cert",
        value: "FILE",
        default: None,
        help: "This replica's certificate (PEM). With the key and the CA, it enables TLS on every port \
               except HTTP. The files are reloaded when they change",
    },
    Setting {
        flag: "tls-key",
        value: "FILE",
        default: None,
        help: "The private key of the certificate (PEM)",
    },
    Setting {
        flag: "tls-ca",
        value: "FILE",
        default: None,
        help: "The CA of the replicas' certificates (PEM). Any holder of a certificate from it can act as a \
               replica",
    },
    Setting {
        flag: "tls-client-ca",
        value: "FILE",
        default: None,
        help: "Require clients to present a certificate from this CA (PEM)",
    },
    Setting {
        flag: "require-login",
        value: "BOOL",
        default: Some("false"),
        help: "While etcd authentication is enabled, also require a login for the catalog, workers and the rest \
               of the coordinator API. Use the same value on all replicas",
    },
    Setting {
        flag: "auth-client-cert-user",
        value: "BOOL",
        default: Some("false"),
        help: "A request without a token acts as the user that the common name of its client certificate \
               names. Needs a client CA",
    },
    Setting {
        flag: "auth-open-member-list",
        value: "BOOL",
        default: Some("false"),
        help: "List the members through the etcd API without a login. Patroni needs this if it uses a password",
    },
    Setting {
        flag: "auth-token-ttl",
        value: "SECONDS",
        default: Some("300"),
        help: "How long a login token stays valid after its issue or its last use: seconds, or a duration such \
               as `1h`",
    },
    Setting {
        flag: "profile",
        value: "PROFILE",
        default: Some("zone"),
        help: "Election timeouts for an unresponsive leader: `lan` (one rack), `zone` (zones of one region) \
               or `region`",
    },
    Setting {
        flag: "session-grace-ms",
        value: "MS",
        default: Some("1000"),
        help: "How long a worker has to resume its session after its stream breaks; at most 1h",
    },
    Setting {
        flag: "auto-compaction-mode",
        value: "MODE",
        default: Some("periodic"),
        help: "How etcd key history is compacted automatically: `periodic` (by age) or `revision` (by \
               count)",
    },
    Setting {
        flag: "auto-compaction-retention",
        value: "RETENTION",
        default: Some("0"),
        help: "How much history to keep: hours or a duration such as `10m` in periodic mode, a number of \
               revisions in revision mode. 0 turns automatic compaction off",
    },
    Setting {
        flag: "quota-backend-bytes",
        value: "SIZE",
        default: Some("0"),
        help: "Memory limit for etcd keys and their history, such as `8GiB`; puts beyond it are rejected. 0 \
               means a third of the memory available to the process beyond 256 MiB",
    },
    Setting {
        flag: "max-txn-ops",
        value: "N",
        default: Some("128"),
        help: "Maximum number of operations in an etcd transaction, up to 65536",
    },
    Setting {
        flag: "max-request-bytes",
        value: "SIZE",
        default: Some("1572864"),
        help: "Maximum size of an etcd request that writes, such as `4MiB`; at most `10MiB`",
    },
    Setting {
        flag: "watch-progress-notify-interval",
        value: "DURATION",
        default: Some("10m"),
        help: "How often an idle etcd watch that asks for progress notifications gets one; at least `100ms`",
    },
    Setting {
        flag: "grpc-keepalive-interval",
        value: "DURATION",
        default: Some("2h"),
        help: "Close the connection of a client that has been silent for this long plus the keepalive timeout; \
               at least `1s`",
    },
    Setting {
        flag: "grpc-keepalive-timeout",
        value: "DURATION",
        default: Some("20s"),
        help: "How long a silent client has to respond to a ping after the keepalive interval; at least `1s`",
    },
    Setting {
        flag: "lease-orphan-grace",
        value: "DURATION",
        default: Some("off"),
        help: "Revoke an etcd lease this long after its holder's connection breaks, unless it is renewed: \
               `off`, or at least `800ms`. Use the same value on all replicas",
    },
    Setting {
        flag: "lease-silent-after",
        value: "DURATION",
        default: Some("10s"),
        help: "With an orphan grace: treat a connection as broken when the client has not responded to \
               pings for this long",
    },
    Setting {
        flag: "lease-ttl-max-s",
        value: "SECONDS",
        default: None,
        help: "Maximum TTL of an etcd lease; longer requests are granted this TTL. No limit by default",
    },
    Setting {
        flag: "snapshot-every",
        value: "ENTRIES",
        default: Some("20000"),
        help: "Log entries between snapshots; one is also taken every 64 MiB of log. A large state waits until the log has grown to its size",
    },
    Setting {
        flag: "snapshot-keep",
        value: "ENTRIES",
        default: Some("2000"),
        help: "Log entries kept before a snapshot, for followers that lag",
    },
    Setting {
        flag: "drain-ms",
        value: "MS",
        default: Some("5000"),
        help: "How long a shutdown waits for client requests to finish; at most 1h",
    },
    Setting {
        flag: "log",
        value: "FILTER",
        default: Some("info"),
        help: "Log level (`error`, `warn`, `info`, `debug`, `trace` or `off`), or a list such as \
               `info,quorate_replica=debug`",
    },
    Setting {
        flag: "log-format",
        value: "FORMAT",
        default: Some("text"),
        help: "Log format: `text` or `json`",
    },
];
