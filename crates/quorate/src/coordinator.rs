//! The public handle of a running replica, and its builder.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::stream::{self, Stream};
use quorate_config::SecretSource;
use quorate_etcd::{EtcdVersion, LeasePolicy};
use quorate_host::{BoxFuture, Clock, Network};
use quorate_replica::{AutoCompaction, Fault, Leadership, MemberConfig, Profile, SnapshotEvery};
use quorate_server::Keepalive;
use quorate_store::Store;
use quorate_tls::{CertificateRules, ClientPortSettings, ReplicaFiles};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::error::StartError;
use crate::lifetime::Instance;
use crate::startup::{StartOptions, Storage};

/// A Quorate replica running in this process, with its client and HTTP servers.
///
/// Stop it with [`Self::shutdown`]. Dropping it instead, as a panic does, stops the replica in the
/// background, and its peers fail over as after a crash.
pub struct Coordinator(pub(crate) Instance);

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Coordinator");
        debug
            .field("replica", &self.0.own_config)
            .field("http_address", &self.0.http_address)
            .finish_non_exhaustive()
    }
}

impl Coordinator {
    /// Returns a builder with the default settings.
    pub fn builder() -> Builder {
        Builder(StartOptions::default())
    }

    /// Returns this replica's entry in the list of replicas.
    #[must_use]
    pub fn member_config(&self) -> &MemberConfig {
        &self.0.own_config
    }

    /// Returns the bound address of the HTTP server (probes, metrics and console), if it is enabled.
    #[must_use]
    pub fn http_address(&self) -> Option<&str> {
        self.0.http_address.as_deref()
    }

    /// Waits until the replica is ready for clients: it is a voter in the cluster, has caught up, and knows
    /// the leader or is the leader. Fails if a fault stops the replica first.
    pub async fn ready(&self) -> Result<(), Arc<Fault>> {
        self.0.context.store.replica.ready().await
    }

    /// Returns a stream of this replica's view of the leadership: the current value, then each change. A slow
    /// reader may skip intermediate values but always gets the latest. The stream ends with the replica.
    pub fn leadership(&self) -> impl Stream<Item = Leadership> + Send + Unpin + use<> {
        watch_stream(self.0.context.store.replica.leadership())
    }

    /// Waits for a fault that stops this replica, such as a disk failure, corruption or a broken invariant.
    /// Never completes if there is no fault.
    ///
    /// The replica serves no requests after a fault. Exit the process, or at least call [`Self::shutdown`],
    /// so that its peers detect the failure immediately.
    pub async fn fault(&self) -> Arc<Fault> {
        let mut faults = self.0.context.store.replica.fault();
        let fault = faults.wait_for(Option::is_some).await.map(|fault| fault.clone());
        match fault {
            Ok(Some(fault)) => fault,
            _ => std::future::pending().await,
        }
    }

    /// Sends the clients of the program's own server to other replicas: [`Handle::readiness`](crate::Handle::readiness)
    /// fails from now on, and so do the watches that [require a leader](crate::TableWatch::require_leader).
    ///
    /// Commands and reads still work. Let the server finish its requests, and then call [`Self::shutdown`].
    pub fn begin_shutdown(&self) {
        self.0.context.store.draining.cancel();
    }

    /// Shuts down gracefully.
    ///
    /// In order: reports not ready, transfers leadership while still serving and redirecting clients, drains
    /// requests in flight, closes the client port, and stops the replica. The liveness (crash detection)
    /// port closes last, because peers treat the closing of that port as the end of this process.
    ///
    /// If the disk's work, such as a snapshot, has not ended after 10 s, this returns without it. The data
    /// directory then stays locked until it has.
    pub async fn shutdown(self) {
        self.0.shutdown().await;
    }
}

/// The settings of a [`Coordinator`]. Create it with [`Coordinator::builder`] or [`Self::from_config_file`].
#[derive(Clone)]
#[must_use = "a builder does nothing until `start` is called"]
pub struct Builder(pub(crate) StartOptions);

impl Builder {
    /// Sets this replica's name, which must be in [`Self::replicas`]. Required.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.0.name = Some(name.into());
        self
    }

    /// Sets the initial members of the cluster: one, three or five. Every replica needs the same list.
    /// Required.
    pub fn replicas(mut self, replicas: impl IntoIterator<Item = MemberConfig>) -> Self {
        self.0.replicas = replicas.into_iter().collect();
        self
    }

    /// If true, the replica only joins a running cluster and never forms a new one. [`Self::replicas`] then
    /// lists this replica and one or more members of that cluster.
    ///
    /// The default is false: a replica with an empty data directory joins the cluster of the listed replicas
    /// if they have one, and otherwise forms a new cluster with them.
    pub fn joins(mut self, joins: bool) -> Self {
        self.0.join_only = joins;
        self
    }

    /// If true, the replica follows etcd's rules for members. It stops with a fault instead of joining a
    /// cluster to which it was not added. Its name and client address may change between two starts, and a
    /// new cluster may also have two or four members. The default is false.
    pub fn etcd_membership(mut self, enabled: bool) -> Self {
        self.0.etcd_membership = enabled;
        self
    }

    /// States that the replicas are the pods of a StatefulSet, whose headless Service has this domain:
    /// `NAME-N` is at `NAME-N.DOMAIN`. A replica without data then also contacts the pods that
    /// [`Self::replicas`] does not list, and joins their cluster instead of forming another.
    pub fn peers_dns(mut self, domain: impl Into<String>) -> Self {
        self.0.peers_dns = Some(domain.into());
        self
    }

    /// Sets the data directory, which is created if it does not exist. Either this or [`Self::store`] is
    /// required; the last call wins.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.0.storage = Some(Storage::Directory(path.into()));
        self
    }

    /// Uses a store that is already open, such as a [`MemoryStore`](quorate_store::MemoryStore), instead of a
    /// data directory. The coordinator closes the store when it shuts down.
    pub fn store(mut self, store: Arc<dyn Store>) -> Self {
        self.0.storage = Some(Storage::Open(store));
        self
    }

    /// The local address for the client, peer and liveness ports. By default, a replica that is listed at a loopback
    /// address or as `localhost` listens only there. Any other listens on `0.0.0.0` if its own addresses are IPv4, and
    /// otherwise on `::`, which accepts both IPv4 and IPv6.
    pub fn bind(mut self, host: impl Into<String>) -> Self {
        self.0.listen.bind = Some(host.into());
        self
    }

    /// Accepts peers at these local addresses instead of the listed port on [`Self::bind`]. Each is
    /// `host:port`, or `:port` for all interfaces. A separate liveness port opens on the same hosts.
    pub fn listen_peers(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.0.listen.peers = addresses.into_iter().collect();
        self
    }

    /// Accepts clients at these local addresses instead of the listed port on [`Self::bind`].
    pub fn listen_clients(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.0.listen.clients = addresses.into_iter().collect();
        self
    }

    /// If false, this replica opens no client port, whatever its addresses are. Commands and the store need none.
    /// The clients of another replica still reach the cluster, so one open port is enough to administer it.
    pub fn client_port(mut self, is_open: bool) -> Self {
        self.0.listen.is_client_port_closed = !is_open;
        self
    }

    /// Serves operators at this `host:port`, or at `:port` on [`Self::bind`], with the client port's TLS. Off by default.
    ///
    /// The client port then serves only what a worker or a caller needs: the program's own services, finding the
    /// leader, logins, sessions, routes and role elections. The etcd API, backups, and changes of pools, the catalog and
    /// the members are served only here. The tables are protected once every replica has this setting.
    pub fn operator_address(mut self, address: impl Into<String>) -> Self {
        self.0.listen.operators = Some(address.into());
        self
    }

    /// Like [`Self::listen_clients`] and in addition to it, but these addresses never use TLS.
    pub fn listen_clients_without_tls(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.0.listen.plaintext_clients = addresses.into_iter().collect();
        self
    }

    /// Like [`Self::http`], for several addresses. Here `:port` means all interfaces.
    pub fn listen_http(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.0.listen.http = addresses.into_iter().collect();
        self.0.listen.http_follows_bind = false;
        self
    }

    /// Serves health probes, metrics and the console at this `host:port`, or at `:port` on [`Self::bind`]. Off by
    /// default. Port 0 picks a free port; see [`Coordinator::http_address`].
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.0.listen.http = vec![address.into()];
        self.0.listen.http_follows_bind = true;
        self
    }

    /// Sets the heartbeat and election timeouts. The default is [`Profile::Zone`].
    pub fn profile(mut self, profile: Profile) -> Self {
        self.0.profile = profile;
        self
    }

    /// Sets the shortest silence after which a follower suspects the leader. It is kept between 10 ms and the
    /// profile's election timeout. With `None`, the default, the profile decides.
    pub fn leader_silence_min(mut self, silence: Option<Duration>) -> Self {
        self.0.leader_silence_min = silence;
        self
    }

    /// Sets this replica's leader priority. The default is 0. A leader hands over to a voter with a higher priority
    /// once that voter has been healthy and current for ten seconds. A priority never delays an election.
    pub fn leader_priority(mut self, priority: i32) -> Self {
        self.0.leader_priority = priority;
        self
    }

    /// Sets how often snapshots are taken.
    pub fn snapshot(mut self, every: SnapshotEvery) -> Self {
        self.0.snapshot = every;
        self
    }

    /// Sets how long a worker has to resume its session after its stream breaks, before the session expires.
    /// The default is one second.
    pub fn session_grace(mut self, grace: Duration) -> Self {
        self.0.session_grace = grace;
        self
    }

    /// Sets how much history of rows and etcd keys is kept. `None` keeps all of it until a client compacts. The default is
    /// one minute for a program with views, leader tasks, leader services or commands, and otherwise `None`. Use the same
    /// value on every replica: the current leader's value applies.
    pub fn auto_compaction(mut self, compaction: Option<AutoCompaction>) -> Self {
        self.0.compaction = compaction;
        self.0.has_chosen_compaction = true;
        self
    }

    /// Sets the policy for etcd leases: early revocation when the holder disconnects, and a maximum TTL. By
    /// default leases behave as in etcd. Use the same policy on every replica.
    pub fn leases(mut self, policy: LeasePolicy) -> Self {
        self.0.etcd.leases = policy;
        self
    }

    /// Sets the maximum number of operations in an etcd transaction sent to this replica. The default is 128.
    pub fn txn_ops_max(mut self, ops: usize) -> Self {
        self.0.etcd.txn_ops_max = ops;
        self
    }

    /// Sets the largest etcd request that this replica accepts for a write. The default is 1.5 MiB, and a
    /// value above 10 MiB is lowered to that.
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.0.etcd.request_bytes_max = bytes;
        self
    }

    /// Sets how often an idle etcd watch that asks for progress notifications gets one. The default is ten
    /// minutes, and a value below 100 ms is raised to that.
    pub fn watch_progress_notify_interval(mut self, interval: Duration) -> Self {
        self.0.etcd.watch_progress_every = interval;
        self
    }

    /// If true, the coordinator API needs a login as any etcd user while authentication is on; only status
    /// and topology need none. The default is true. If false, only pools, backups and changes of members or
    /// leader need a login. Use the same value on every replica.
    pub fn require_login(mut self, required: bool) -> Self {
        self.0.requirements.login = Some(required);
        self
    }

    /// If true, a user needs a permission of etcd for each pool and elected role, while authentication is on. It implies
    /// [`Self::require_login`]. The default is true, unless that is false. Use the same value on every replica.
    pub fn require_permissions(mut self, required: bool) -> Self {
        self.0.requirements.permissions = Some(required);
        self
    }

    /// If true, a request without a token runs as the etcd user named by its client certificate's
    /// common name. Only a certificate that the client CA verified counts, so this has no effect
    /// without one. The default is false.
    pub fn client_cert_user(mut self, enabled: bool) -> Self {
        self.0.client_cert_user = enabled;
        self
    }

    /// If true, etcd's `MemberList` needs no login, as in etcd 3.5.16. Patroni calls it before it logs in.
    /// The default is false.
    pub fn open_member_list(mut self, open: bool) -> Self {
        self.0.etcd.open_member_list = open;
        self
    }

    /// Whether the client port serves etcd's JSON gateway under `/v3/`. The default is true.
    pub fn json_gateway(mut self, enabled: bool) -> Self {
        self.0.json_gateway = enabled;
        self
    }

    /// If true, `etcdctl snapshot save` gets a file that etcdutl can verify and restore too, of about twice
    /// the size. The default is false.
    pub fn etcd_snapshots(mut self, enabled: bool) -> Self {
        self.0.etcd.etcd_snapshots = enabled;
        self
    }

    /// Sets the etcd version that this replica reports to clients. The default is 3.6.
    pub fn etcd_version(mut self, version: EtcdVersion) -> Self {
        self.0.etcd.version = version;
        self
    }

    /// Sets how long a token stays valid after its issue, or after its last use at this replica. The default
    /// is five minutes, and a value below one second is raised to that. Use the same value on every replica.
    pub fn auth_token_ttl(mut self, ttl: Duration) -> Self {
        self.0.token_ttl = ttl.max(Duration::from_secs(1));
        self
    }

    /// Sets the memory quota for etcd keys and their history. Puts are rejected once it is reached.
    ///
    /// `None`, the default, is a third of the memory available to the process beyond 256 MiB, and at least
    /// 16 MiB. A replica that catches up from a snapshot holds two states in memory.
    pub fn kv_quota_bytes(mut self, bytes: Option<u64>) -> Self {
        self.0.kv_quota_bytes = bytes;
        self
    }

    /// Logs each request that takes this long, with its client and its keys. The default is 300 ms, and zero turns it off.
    pub fn slow_request_threshold(mut self, threshold: Duration) -> Self {
        self.0.request_log.slow_from = threshold;
        self
    }

    /// If true, every request that writes gets a line in the audit log. The default is false.
    pub fn audit_writes(mut self, enabled: bool) -> Self {
        self.0.request_log.audits_writes = enabled;
        self
    }

    /// Sets the version shown in the status. The default is this crate's version.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.0.version = version.into();
        self
    }

    /// If true, the replica runs on threads of its own, so a program that blocks its runtime causes no election.
    /// If false, it runs on the runtime that calls [`Self::start`].
    ///
    /// The default is true, except with [`Self::network`], because a simulated network belongs to one runtime.
    pub fn own_threads(mut self, enabled: bool) -> Self {
        self.0.own_threads = Some(enabled);
        self
    }

    /// If true, the replica's own threads pass openraft's verbose log to the `tracing` subscriber. The default is
    /// false, which takes effect if the subscriber is installed before [`Self::start`].
    pub fn log_raft(mut self, enabled: bool) -> Self {
        self.0.logs_raft = enabled;
        self
    }

    /// Serves clients on this runtime, which must outlive the coordinator. Without [`Self::own_threads`], this
    /// keeps thousands of connecting clients from delaying heartbeats.
    pub fn clients_on(mut self, runtime: Handle) -> Self {
        self.0.server.runtime = Some(runtime);
        self
    }

    /// Sets how long [`Coordinator::shutdown`] waits for client requests in flight. The default is five
    /// seconds.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.0.server.drain_timeout = timeout;
        self
    }

    /// Closes the connection of a client that has been silent for `interval` plus `timeout`, as etcd's
    /// `--grpc-keepalive-interval` and `--grpc-keepalive-timeout` do. A client that is receiving a response
    /// is not silent. The defaults are two hours and 20 seconds, and a value below one second is raised to
    /// that.
    pub fn grpc_keepalive(mut self, interval: Duration, timeout: Duration) -> Self {
        self.0.server.keepalive = Keepalive::new(interval, timeout);
        self
    }

    /// Reads the cluster's secret from this file, and follows its changes. A replica that listens beyond loopback needs it:
    /// replicas authenticate each other with it, unless they have [`Self::tls`], and the built-in logins derive from it.
    /// With a secret, clients need a login unless [`Self::open_client_port`] is set.
    ///
    /// A secret has at least 32 characters, and `quorate secret create` makes one. Of several secrets, separated by
    /// white space, the first signs and all are accepted.
    pub fn secret_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.0.secret = Some(SecretSource::File(path.into()));
        self
    }

    /// If true, replicas use no secret with each other, so any host can act as a replica and read all data. It is for
    /// a trusted network, and leaves [`Self::tls`] in force. The default is false. Use the same value on every replica.
    pub fn open_peer_port(mut self, is_open: bool) -> Self {
        self.0.is_peer_port_open = is_open;
        self
    }

    /// If true, a client needs no login unless etcd's authentication is on, even if there is a secret. It is for a
    /// trusted network. The default is false.
    pub fn open_client_port(mut self, is_open: bool) -> Self {
        self.0.is_client_port_open = is_open;
        self
    }

    /// Enables TLS on the client, peer and liveness ports; replicas authenticate each other with mutual TLS.
    /// Enable it on all replicas or on none. The files are reloaded when they change. The HTTP port does not
    /// use TLS.
    pub fn tls(mut self, files: ReplicaFiles) -> Self {
        self.0.tls.replica = Some(files);
        self.0.tls.is_for_peers_only = false;
        self
    }

    /// Like [`Self::tls`], but for the peer and liveness ports only. `client_ca` is not used.
    pub fn peer_tls(mut self, files: ReplicaFiles) -> Self {
        self.0.tls.replica = Some(files);
        self.0.tls.is_for_peers_only = true;
        self
    }

    /// With [`Self::tls`] or [`Self::peer_tls`], presents this certificate when dialling other replicas, like etcd's
    /// `--peer-client-cert-file`. It must be from the replicas' CA. The peer port then also accepts that CA's
    /// certificates that are valid only for clients.
    pub fn peer_client_certificate(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.0.tls.dial_identity = Some((cert.into(), key.into()));
        self
    }

    /// Enables TLS on the client port with its own certificate, whether or not the other ports use TLS. The
    /// files are reloaded when they change.
    pub fn client_tls(mut self, settings: ClientPortSettings) -> Self {
        self.0.tls.clients = Some(settings);
        self
    }

    /// Encrypts the connections between replicas with generated certificates, like etcd's `--peer-auto-tls`.
    /// Replicas do not authenticate each other, so beyond loopback this needs [`Self::open_peer_port`].
    /// [`Self::tls`], [`Self::peer_tls`] and [`Self::secret_file`] take precedence.
    pub fn peer_auto_tls(mut self, is_enabled: bool) -> Self {
        self.0.tls.peer_auto = is_enabled;
        self
    }

    /// Restricts the certificates of other replicas. The start fails without [`Self::tls`] or [`Self::peer_tls`].
    pub fn peer_certificate_rules(mut self, rules: CertificateRules) -> Self {
        self.0.tls.peer_rules = rules;
        self
    }

    /// Restricts the certificates of clients. The start fails without a client CA.
    pub fn client_certificate_rules(mut self, rules: CertificateRules) -> Self {
        self.0.tls.client_rules = rules;
        self
    }

    /// Uses this network instead of TCP, for example in a simulation. See also [`Self::own_threads`].
    pub fn network(mut self, network: Arc<dyn Network>) -> Self {
        self.0.network = network;
        self.0.own_threads.get_or_insert(false);
        self
    }

    /// Uses this wall clock instead of the system's.
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.0.clock = clock;
        self
    }

    /// Validates the settings, including the TLS files, as [`Self::start`] does. Opens no port and no store.
    pub fn check(&self) -> Result<(), StartError> {
        self.0.check()
    }

    /// Starts the coordinator.
    ///
    /// Binds the liveness port and then the other ports, opens the store, and starts the replica. Returns as
    /// soon as the replica responds to peers and clients. Forming or joining the cluster continues in the
    /// background; wait for it with [`Coordinator::ready`]. Fails with [`StartError`] if a setting is invalid,
    /// a port or the store cannot be opened, or the data directory holds etcd's data. Everything that was
    /// already opened is closed again.
    pub fn start(self) -> BoxFuture<'static, Result<Coordinator, StartError>> {
        // Boxed, so that the servers are compiled here and not in each program that embeds a coordinator.
        Box::pin(Instance::start(self.0).map_ok(Coordinator))
    }
}

fn watch_stream<T: Clone + Send + Sync + 'static>(
    receiver: watch::Receiver<T>,
) -> impl Stream<Item = T> + Send + Unpin + use<T> {
    Box::pin(stream::unfold(
        (receiver, true),
        |(mut receiver, is_first)| async move {
            if !is_first {
                receiver.changed().await.ok()?;
            }
            let value = receiver.borrow_and_update().clone();
            Some((value, (receiver, false)))
        },
    ))
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use quorate_replica::ConfigError;
    use quorate_types::MemberName;

    use super::*;

    fn member(name: &str, port: u16) -> MemberConfig {
        MemberConfig {
            name: MemberName::new(name).expect("a valid name"),
            client_address: format!("{name}:{port}"),
            peer_address: format!("{name}:{}", port + 1),
            liveness_address: format!("{name}:{}", port + 2),
        }
    }

    #[test]
    fn settings_are_checked_before_anything_is_opened() {
        let unnamed = || Coordinator::builder().replicas([member("a", 2_379)]);
        let valid = || unnamed().name("a").data_dir("/tmp/none").bind("127.0.0.1");
        assert!(valid().check().is_ok());
        let cases = [
            (unnamed(), "the replica has no name"),
            (valid().name(""), "a replica's name is empty"),
            (valid().name("b"), "this replica's name, b, is not in the list"),
            (valid().replicas([]), "0 replicas are listed"),
            (
                valid().replicas([member("a", 0)]),
                "the address a:0 of replica a has port 0",
            ),
            (unnamed().name("a"), "no data directory is set"),
        ];
        for (builder, want) in cases {
            let line = builder.check().expect_err(want).to_string();
            assert!(line.starts_with(want), "{line}");
        }
        let two = valid().replicas([member("a", 1), member("b", 1)]).check();
        assert!(matches!(two, Err(StartError::Config(ConfigError::GroupSize(2)))));
    }

    #[test]
    fn a_peer_port_beyond_loopback_needs_a_secret_unless_it_is_opened() {
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&secret, "0123456789abcdef0123456789abcdef").unwrap();
        let listed = |peer: &str, liveness: &str| {
            let own = MemberConfig {
                peer_address: format!("{peer}:2"),
                liveness_address: format!("{liveness}:3"),
                ..member("a", 1)
            };
            let builder = Coordinator::builder().name("a").replicas([own]);
            builder.data_dir("/tmp/none").open_client_port(true)
        };
        let (local, remote) = (listed("localhost", "127.0.0.1"), listed("a", "a"));
        let cases = [
            (local.clone(), true),
            (local.clone().bind("::"), false),
            (local.clone().listen_peers([":2".to_owned()]), false),
            (local.listen_peers(["[::1]:2".to_owned()]).bind("::"), true),
            (listed("127.0.0.1", "10.0.0.1"), false),
            (listed("10.0.0.1", "127.0.0.1"), false),
            (remote.clone(), false),
            (remote.clone().peer_auto_tls(true), false),
            (remote.clone().bind("localhost"), true),
            (remote.clone().secret_file(secret.path()), true),
            (remote.open_peer_port(true), true),
        ];
        for (number, (builder, starts)) in cases.into_iter().enumerate() {
            let refusal = builder.check().err().map(|error| error.to_string());
            let names_remedy = refusal.map(|line| line.contains("quorate secret create"));
            assert_eq!(names_remedy, (!starts).then_some(true), "case {number}");
        }
    }

    #[tokio::test]
    async fn a_stream_starts_with_the_current_value_and_ends_with_its_sender() {
        let (sender, receiver) = watch::channel(1);
        let mut seen = watch_stream(receiver);
        assert_eq!(seen.next().await, Some(1));
        sender.send_replace(2);
        sender.send_replace(3);
        assert_eq!(seen.next().await, Some(3), "intermediate values are skipped");
        drop(sender);
        assert_eq!(seen.next().await, None);
    }
}
