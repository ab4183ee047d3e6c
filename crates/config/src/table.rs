//! The table of `serve`'s settings, which defines the flags, variables, file keys and the reference page.

/// One setting.
#[derive(Debug)]
pub struct Setting {
    /// The flag, without its leading dashes.
    pub flag: &'static str,
    /// The placeholder for its value in help.
    pub value_name: &'static str,
    /// The default, which is parsed like a value that the user gave.
    pub default: Option<&'static str>,
    /// Its description, without a final period.
    pub help: &'static str,
}

impl Setting {
    /// Its key in the configuration file.
    pub fn key(&self) -> String {
        self.flag
            .replace("lease-", "lease.")
            .replace("auth-client-", "auth.client-")
            .replace("auth-open-", "auth.open-")
            .replace('-', "_")
    }

    /// Its environment variable.
    pub fn variable(&self) -> String {
        format!("QUORATE_{}", self.flag.replace('-', "_").to_ascii_uppercase())
    }
}

const fn setting(
    flag: &'static str,
    value_name: &'static str,
    default: Option<&'static str>,
    help: &'static str,
) -> Setting {
    Setting {
        flag,
        value_name,
        default,
        help,
    }
}

/// Every setting, in the order of the help.
#[rustfmt::skip]
pub const SETTINGS: &[Setting] = &[
    setting("name", "NAME", None,
        "This replica's name in the list of replicas. Defaults to the host name up to the first dot"),
    setting("replicas", "LIST", None,
        "All replicas (1, 3 or 5), separated by commas; give every replica the same value. An entry is \
         `NAME=HOST`, with ports 2379 (clients), 2380 (peers) and 2382 (liveness links), or \
         `NAME=HOST:CLIENTS/PEERS/LIVENESS`"),
    setting("peers-dns", "DOMAIN", None,
        "The domain of a StatefulSet's headless service, in place of `--replicas`. The replica `NAME-1` is \
         at `NAME-1.DOMAIN`, with the default ports"),
    setting("group-size", "N", Some("3"),
        "How many pods of the StatefulSet form the initial cluster: 1, 3 or 5. Pods with higher \
         ordinals join it"),
    setting("join", "BOOL", Some("false"),
        "Only join a running cluster, never form a new one. `--replicas` then names this replica and \
         members of that cluster"),
    setting("data-dir", "DIR", Some("quorate-data"),
        "Directory for the Raft log and snapshots; created if missing. Required with `--replicas` or `--peers-dns`"),
    setting("bind", "HOST", None,
        "Local address of the client, peer and liveness ports. Defaults to this replica's listed address \
         if that is loopback or `localhost`, and otherwise to all interfaces: `0.0.0.0` for IPv4, or `::`"),
    setting("http", "ADDRESS", Some(":9091"),
        "Address for probes, metrics and the console, or `off`. Without a host, that of `--bind`"),
    setting("operator-address", "ADDRESS", Some("off"),
        "Address for operators, such as `127.0.0.1:2381`, or `off`. With it, the client port serves only \
         what workers need; the etcd API, backups and changes of pools or members are served only here. \
         Without a host, that of `--bind`"),
    setting("secret-file", "FILE", None,
        "The cluster's secret, from `quorate secret create`. Replicas authenticate each other with it, and \
         the built-in logins derive from it. Of several secrets, one a line, the first signs and all are \
         accepted. The variable `QUORATE_SECRET` can hold them instead"),
    setting("open-peer-port", "BOOL", Some("false"),
        "For a trusted network: use no secret between replicas, so that any host can act as a replica and \
         read all data. Use the same value on all replicas"),
    setting("open-client-port", "BOOL", Some("false"),
        "For a trusted network: serve clients without a login, unless etcd authentication is enabled"),
    setting("tls-cert", "FILE", None,
        "This replica's certificate (PEM). With the key and the CA, it enables TLS on every port \
         except HTTP. The files are reloaded when they change"),
    setting("tls-key", "FILE", None,
        "The private key of the certificate (PEM)"),
    setting("tls-ca", "FILE", None,
        "The CA of the replicas' certificates (PEM). Any holder of a server's certificate from it can act \
         as a replica"),
    setting("tls-client-ca", "FILE", None,
        "Require clients to present a certificate from this CA (PEM)"),
    setting("tls-client-crl", "FILE", None,
        "Reject client certificates that this revocation list names (PEM or DER). It is read for each new \
         connection"),
    setting("tls-client-allowed-cn", "NAMES", None,
        "Accept only client certificates with one of these common names, separated by commas"),
    setting("tls-client-allowed-hostname", "NAMES", None,
        "Accept only client certificates that are valid for one of these host names or IP addresses"),
    setting("tls-peer-crl", "FILE", None,
        "Reject replicas whose certificate this revocation list names (PEM or DER). It is read for each new \
         connection"),
    setting("tls-peer-allowed-cn", "NAMES", None,
        "Accept only replicas whose certificate has one of these common names, separated by commas"),
    setting("tls-peer-allowed-hostname", "NAMES", None,
        "Accept only replicas whose certificate is valid for one of these host names or IP addresses"),
    setting("tls-client-auto", "BOOL", Some("false"),
        "Serve clients with a self-signed certificate, generated as `fixtures/client/cert.pem` in the data \
         directory"),
    setting("tls-peer-auto", "BOOL", Some("false"),
        "Encrypt the connections between replicas with generated certificates, without authentication. \
         Beyond loopback, it needs `--open-peer-port`"),
    setting("tls-auto-years", "N", Some("1"),
        "For how many years a generated certificate of the client port is valid"),
    setting("require-login", "BOOL", Some("true"),
        "While etcd authentication is enabled, also require a login for the catalog, workers and the rest \
         of the coordinator API. Use the same value on all replicas"),
    setting("require-permissions", "BOOL", Some("true"),
        "While etcd authentication is enabled, a user needs a permission for each pool and elected role. \
         Implies `--require-login`, and is false by default if that is. Use the same value on all replicas"),
    setting("auth-client-cert-user", "BOOL", Some("false"),
        "A request without a token acts as the user whose name is the common name (CN) of its client \
         certificate. Needs a client CA"),
    setting("auth-open-member-list", "BOOL", Some("false"),
        "List the members through the etcd API without a login. Patroni needs this if it uses a password"),
    setting("auth-token-ttl", "SECONDS", Some("300"),
        "How long a stored user's token stays valid after its issue or its last use: seconds, or a duration such \
         as `1h`"),
    setting("profile", "PROFILE", Some("zone"),
        "Election timeouts for an unresponsive leader: `lan` (one rack), `zone` (zones of one region) \
         or `region`"),
    setting("leader-silence-min-ms", "MS", None,
        "The shortest silence after which a follower suspects the leader, from 10 up to the profile's \
         election timeout. By default the profile decides"),
    setting("leader-priority", "PRIORITY", Some("0"),
        "The leadership returns to a healthy voter with a higher priority. A whole number, which may be \
         negative, or a list for all replicas, such as `a=2,b=1`"),
    setting("memory-holder", "BOOL", None,
        "On Linux, share the memory with a second process, so that peers notice a crash sooner. \
         Off by default, because `pidof` and `ps` then count both processes"),
    setting("session-grace-ms", "MS", Some("1000"),
        "How long a worker that allows an overlap has to resume its session after its process disconnects; at most 1h"),
    setting("auto-compaction-mode", "MODE", Some("periodic"),
        "How etcd key history is compacted automatically: `periodic` (by age) or `revision` (by \
         count)"),
    setting("auto-compaction-retention", "RETENTION", Some("0"),
        "How much history to keep: hours or a duration such as `10m` in periodic mode, a number of \
         revisions in revision mode. 0 turns automatic compaction off"),
    setting("quota-backend-bytes", "SIZE", Some("0"),
        "Memory limit for etcd keys and their history, such as `8GiB`; puts beyond it are rejected. 0 \
         means a third of what remains of the process's available memory after 256 MiB is subtracted"),
    setting("etcd-snapshots", "BOOL", Some("false"),
        "`etcdctl snapshot save` gets a file that etcdutl can verify and restore too, of about twice the \
         size. With etcd's flags, the default is true"),
    setting("etcd-version", "VERSION", Some("3.6"),
        "The etcd version that the replica reports, `3.5` or `3.6`. It changes no behaviour"),
    setting("max-txn-ops", "N", Some("128"),
        "Maximum number of operations in an etcd transaction, up to 65536"),
    setting("max-request-bytes", "SIZE", Some("1572864"),
        "Maximum size of an etcd request that writes, such as `4MiB`; at most `10MiB`"),
    setting("watch-progress-notify-interval", "DURATION", Some("10m"),
        "How often an idle etcd watch that asks for progress notifications gets one; at least `100ms`"),
    setting("grpc-keepalive-interval", "DURATION", Some("2h"),
        "Close the connection of a client that has been silent for this long plus the keepalive timeout; \
         at least `1s`"),
    setting("grpc-keepalive-timeout", "DURATION", Some("20s"),
        "How long a silent client has to respond to a ping after the keepalive interval; at least `1s`"),
    setting("lease-orphan-grace", "DURATION", Some("off"),
        "Revoke an etcd lease this long after its holder's connection breaks, unless it is renewed: \
         `off`, or at least `800ms`. Use the same value on all replicas"),
    setting("lease-silent-after", "DURATION", Some("10s"),
        "If `--lease-orphan-grace` is set, treat a connection as broken when the client has not responded \
         to pings for this long"),
    setting("lease-ttl-max-s", "SECONDS", None,
        "Maximum TTL of an etcd lease; longer requests are granted this TTL. No limit by default"),
    setting("snapshot-every", "ENTRIES", Some("20000"),
        "Log entries between snapshots; one is also taken every 64 MiB of log. If the state is large, \
         the next snapshot waits until the log is as large as the state"),
    setting("snapshot-keep", "ENTRIES", Some("2000"),
        "Log entries kept before a snapshot, for followers that lag"),
    setting("drain-ms", "MS", Some("5000"),
        "How long a shutdown waits for client requests to finish; at most 1h"),
    setting("log", "FILTER", Some("info"),
        "Log level (`error`, `warn`, `info`, `debug`, `trace` or `off`), or a list such as \
         `info,quorate_replica=debug`"),
    setting("log-format", "FORMAT", Some("text"),
        "Log format: `text` or `json`"),
    setting("slow-request-threshold", "DURATION", Some("300ms"),
        "Log each request that takes this long, with its client and its keys; `0s` turns that off"),
    setting("audit-writes", "BOOL", Some("false"),
        "Give every request that writes a line in the audit log"),
];
