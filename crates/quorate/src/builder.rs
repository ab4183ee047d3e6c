//! The settings of a coordinator, and its startup.
//!
//! [`Builder::start`] validates all settings before it opens a port or a file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_etcd::limits::TOKEN_TTL;
use quorate_etcd::{LeasePolicy, TokenChecker};
use quorate_host::{BoxFuture, Clock, Network, SystemClock, Tcp, memory_bytes};
use quorate_replica::{
    AutoCompaction, MemberConfig, NetworkAndClock, Profile, Replica, ReplicaConfig, SnapshotEvery,
};
use quorate_server::{Environment, Keepalive, Lifecycle, Options, Server};
use quorate_store::{DiskOptions, DiskStore, Store};
use quorate_tls::{ClientPortSettings, ReplicaFiles};
use quorate_types::MemberName;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::auth::{self, EtcdUsers};
use crate::coordinator::Coordinator;
use crate::error::StartError;
use crate::etcd_directory;
use crate::listen::{self, Addresses, Bound};
use crate::tls::TlsSettings;

/// A session whose stream broke expires after this time, unless its worker resumes it.
const SESSION_GRACE_DEFAULT: Duration = Duration::from_secs(1);

/// The settings of a [`Coordinator`]. Create it with [`Coordinator::builder`].
#[derive(Clone)]
#[must_use = "a builder does nothing until `start` is called"]
pub struct Builder {
    name: Option<String>,
    replicas: Vec<MemberConfig>,
    joins: bool,
    etcd_membership: bool,
    peers_dns: Option<String>,
    data: Option<Data>,
    local: Addresses,
    profile: Profile,
    snapshot: SnapshotEvery,
    session_grace: Duration,
    compaction: Option<AutoCompaction>,
    etcd: quorate_etcd::Settings,
    is_login_required: bool,
    client_cert_user: bool,
    token_ttl: Duration,
    kv_quota_bytes: Option<u64>,
    version: String,
    options: Options,
    tls: TlsSettings,
    network: Arc<dyn Network>,
    clock: Arc<dyn Clock>,
}

/// Where the replica stores its data.
#[derive(Clone)]
enum Data {
    Directory(PathBuf),
    Given(Arc<dyn Store>),
}

impl Builder {
    pub(crate) fn new() -> Self {
        Self {
            name: None,
            replicas: Vec::new(),
            joins: false,
            etcd_membership: false,
            peers_dns: None,
            data: None,
            local: Addresses::default(),
            profile: Profile::default(),
            snapshot: SnapshotEvery::default(),
            session_grace: SESSION_GRACE_DEFAULT,
            compaction: None,
            etcd: quorate_etcd::Settings::default(),
            is_login_required: false,
            client_cert_user: false,
            token_ttl: TOKEN_TTL,
            kv_quota_bytes: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            options: Options::default(),
            tls: TlsSettings::default(),
            network: Arc::new(Tcp),
            clock: Arc::new(SystemClock),
        }
    }

    /// Sets this replica's name, which must be in [`Self::replicas`]. Required.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the initial members of the cluster: one, three or five. Every replica needs the same list.
    /// Required.
    pub fn replicas(mut self, replicas: impl IntoIterator<Item = MemberConfig>) -> Self {
        self.replicas = replicas.into_iter().collect();
        self
    }

    /// If true, the replica only joins a running cluster and never forms a new one. [`Self::replicas`] then
    /// lists this replica and one or more members of that cluster.
    ///
    /// The default is false: a replica with an empty data directory joins the cluster of the listed replicas
    /// if they have one, and otherwise forms a new cluster with them.
    pub fn joins(mut self, joins: bool) -> Self {
        self.joins = joins;
        self
    }

    /// If true, the replica follows etcd's rules for members. It stops with a fault instead of joining a
    /// cluster to which it was not added. Its name and client address may change between two starts, and a
    /// new cluster may also have two or four members. The default is false.
    pub fn etcd_membership(mut self, enabled: bool) -> Self {
        self.etcd_membership = enabled;
        self
    }

    /// Declares that the replicas are the pods of a StatefulSet, whose headless Service has this domain:
    /// `NAME-N` is at `NAME-N.DOMAIN`. An empty replica then also asks the pods that [`Self::replicas`] does
    /// not list, and joins their cluster instead of forming another.
    pub fn peers_dns(mut self, domain: impl Into<String>) -> Self {
        self.peers_dns = Some(domain.into());
        self
    }

    /// Sets the data directory, which is created if it does not exist. Either this or [`Self::store`] is
    /// required; the last call wins.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data = Some(Data::Directory(path.into()));
        self
    }

    /// Uses a store that is already open, such as a [`MemoryStore`](quorate_store::MemoryStore), instead of a
    /// data directory. The coordinator closes the store when it shuts down.
    pub fn store(mut self, store: Arc<dyn Store>) -> Self {
        self.data = Some(Data::Given(store));
        self
    }

    /// The local address for the client, peer and liveness ports. The default is `0.0.0.0` if this replica's
    /// listed addresses are IPv4, and otherwise `::`, which accepts both IPv4 and IPv6.
    pub fn bind(mut self, host: impl Into<String>) -> Self {
        self.local.bind = Some(host.into());
        self
    }

    /// Accepts peers at these local addresses instead of the listed port on [`Self::bind`]. Each is
    /// `host:port`, or `:port` for all interfaces. A separate liveness port opens on the same hosts.
    pub fn listen_peers(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.local.peers = addresses.into_iter().collect();
        self
    }

    /// Accepts clients at these local addresses instead of the listed port on [`Self::bind`].
    pub fn listen_clients(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.local.clients = addresses.into_iter().collect();
        self
    }

    /// Like [`Self::listen_clients`] and in addition to it, but these addresses never use TLS.
    pub fn listen_clients_without_tls(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.local.plain_clients = addresses.into_iter().collect();
        self
    }

    /// Like [`Self::http`], for several addresses.
    pub fn listen_http(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.local.http = addresses.into_iter().collect();
        self
    }

    /// Serves health probes, metrics and the console at this `host:port`. Off by default. Port 0 picks a
    /// free port; see [`Coordinator::http_address`].
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.local.http = vec![address.into()];
        self
    }

    /// Sets the heartbeat and election timeouts. The default is [`Profile::Zone`].
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Sets how often snapshots are taken.
    pub fn snapshot(mut self, every: SnapshotEvery) -> Self {
        self.snapshot = every;
        self
    }

    /// Sets how long a worker has to resume its session after its stream breaks, before the session expires.
    /// The default is one second.
    pub fn session_grace(mut self, grace: Duration) -> Self {
        self.session_grace = grace;
        self
    }

    /// Sets how much history of etcd keys is kept. By default all of it is kept until a client compacts. Use
    /// the same value on every replica: the current leader's value applies.
    pub fn auto_compaction(mut self, compaction: Option<AutoCompaction>) -> Self {
        self.compaction = compaction;
        self
    }

    /// Sets the policy for etcd leases: early revocation when the holder disconnects, and a maximum TTL. By
    /// default leases behave as in etcd. Use the same policy on every replica.
    pub fn leases(mut self, policy: LeasePolicy) -> Self {
        self.etcd.leases = policy;
        self
    }

    /// Sets the maximum number of operations in an etcd transaction sent to this replica. The default is 128.
    pub fn txn_ops_max(mut self, ops: usize) -> Self {
        self.etcd.txn_ops_max = ops;
        self
    }

    /// Sets the largest etcd request that this replica accepts for a write. The default is 1.5 MiB, and a
    /// value above 10 MiB is lowered to that.
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.etcd.request_bytes_max = bytes;
        self
    }

    /// Sets how often an idle etcd watch that asks for progress notifications gets one. The default is ten
    /// minutes, and a value below 100 ms is raised to that.
    pub fn watch_progress_notify_interval(mut self, interval: Duration) -> Self {
        self.etcd.watch_progress_every = interval;
        self
    }

    /// If true, the coordinator API needs a login as any etcd user while authentication is on; only status
    /// and topology stay open. By default only backups and changes of members or leader need one. Use the
    /// same value on every replica.
    pub fn require_login(mut self, required: bool) -> Self {
        self.is_login_required = required;
        self
    }

    /// If true, a request without a token acts as the etcd user that the common name of its client
    /// certificate names. Only a certificate that the client CA verified counts, so this has no effect
    /// without one. The default is false.
    pub fn client_cert_user(mut self, enabled: bool) -> Self {
        self.client_cert_user = enabled;
        self
    }

    /// If true, etcd's `MemberList` needs no login, as in etcd 3.5.16. Patroni calls it before it logs in.
    /// The default is false.
    pub fn open_member_list(mut self, open: bool) -> Self {
        self.etcd.open_member_list = open;
        self
    }

    /// Sets how long a token stays valid after its issue, or after its last use at this replica. The default
    /// is five minutes, and a value below one second is raised to that. Use the same value on every replica.
    pub fn auth_token_ttl(mut self, ttl: Duration) -> Self {
        self.token_ttl = ttl.max(Duration::from_secs(1));
        self
    }

    /// Sets the memory quota for etcd keys and their history. Puts are rejected once it is reached.
    ///
    /// `None`, the default, is a third of the memory available to the process beyond 256 MiB, and at least
    /// 16 MiB. A replica that catches up from a snapshot holds two states in memory.
    pub fn kv_quota_bytes(mut self, bytes: Option<u64>) -> Self {
        self.kv_quota_bytes = bytes;
        self
    }

    /// Sets the version shown in the status. The default is this crate's version.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.version = version.into();
        self
    }

    /// Serves clients on a separate runtime, so that client load does not delay Raft. On a shared runtime,
    /// thousands of clients connecting at once can delay heartbeats and cause an election, after which they
    /// all reconnect.
    ///
    /// By default everything runs on the runtime that calls [`Self::start`]. The runtime must outlive the
    /// coordinator.
    pub fn clients_on(mut self, runtime: Handle) -> Self {
        self.options.runtime = Some(runtime);
        self
    }

    /// Sets how long [`Coordinator::shutdown`] waits for client requests in flight. The default is five
    /// seconds.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.options.drain_timeout = timeout;
        self
    }

    /// Closes the connection of a client that has been silent for `interval` plus `timeout`, as etcd's
    /// `--grpc-keepalive-interval` and `--grpc-keepalive-timeout` do. A client that is receiving a response
    /// is not silent. The defaults are two hours and 20 seconds, and a value below one second is raised to
    /// that.
    pub fn grpc_keepalive(mut self, interval: Duration, timeout: Duration) -> Self {
        self.options.keepalive = Keepalive::new(interval, timeout);
        self
    }

    /// Enables TLS on the client, peer and liveness ports; replicas authenticate each other with mutual TLS.
    /// Enable it on all replicas or on none. The files are reloaded when they change. The HTTP port does not
    /// use TLS.
    pub fn tls(mut self, files: ReplicaFiles) -> Self {
        self.tls.replica = Some(files);
        self.tls.is_for_peers_only = false;
        self
    }

    /// Like [`Self::tls`], but for the peer and liveness ports only. `client_ca` is not used.
    pub fn peer_tls(mut self, files: ReplicaFiles) -> Self {
        self.tls.replica = Some(files);
        self.tls.is_for_peers_only = true;
        self
    }

    /// Enables TLS on the client port with its own certificate, whether or not the other ports use TLS. The
    /// files are reloaded when they change.
    pub fn client_tls(mut self, settings: ClientPortSettings) -> Self {
        self.tls.clients = Some(settings);
        self
    }

    /// Uses this network instead of TCP, for example in a simulation.
    pub fn network(mut self, network: Arc<dyn Network>) -> Self {
        self.network = network;
        self
    }

    /// Uses this wall clock instead of the system's.
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Validates the settings, including the TLS files, as [`Self::start`] does. Opens no port and no store.
    ///
    /// # Errors
    /// [`StartError`] if a setting is invalid.
    pub fn check(&self) -> Result<(), StartError> {
        let (config, _) = self.checked()?;
        Ok(self.tls.load(&entry(&config)).map(drop)?)
    }

    /// Starts the coordinator.
    ///
    /// Binds the liveness port and then the other ports, opens the store, and starts the replica. Returns as
    /// soon as the replica responds to peers and clients. Forming or joining the cluster continues in the
    /// background; wait for it with [`Coordinator::ready`].
    ///
    /// # Errors
    /// [`StartError`] if a setting is invalid, a port or the store cannot be opened, or the data directory
    /// holds etcd's data. Everything that was already opened is closed again.
    pub fn start(self) -> BoxFuture<'static, Result<Coordinator, StartError>> {
        // Boxed, so that the servers are compiled here and not in each program that embeds a coordinator.
        Box::pin(self.launch())
    }

    async fn launch(self) -> Result<Coordinator, StartError> {
        let (config, data) = self.checked()?;
        let entry = entry(&config);
        let tls = self.tls.load(&entry)?;
        if let Data::Directory(path) = &data {
            etcd_directory::reject(path, &config)?;
        }
        let transport = self.network.first_to_end();
        let transport = transport.unwrap_or_else(|| Arc::clone(&self.network));
        let replicas = tls.replicas(transport);
        let Bound {
            replica: listeners,
            clients,
            http,
            members,
        } = listen::listen(&replicas, &*self.network, &tls, &self.local, &entry).await?;
        let http_address = http.as_ref().and_then(|listener| listener.local_address().ok());
        let store = match data {
            Data::Given(store) => store,
            Data::Directory(path) => Arc::new(DiskStore::open(&path, DiskOptions::default()).await?),
        };
        let flushes = Arc::clone(&store);
        let environment = Environment {
            etcd_version: quorate_etcd::ETCD_RELEASE,
            etcd_message_bytes_max: self.etcd.message_bytes_max(),
            flush_times: Box::new(move || flushes.stats().flush_times),
            clock: Arc::clone(&self.clock),
            clients_authenticate: self.is_login_required || self.tls.requires_client_certificates(),
        };
        let replica = Replica::start(
            config,
            store,
            listeners,
            NetworkAndClock {
                network: replicas,
                clock: Arc::clone(&self.clock),
            },
        )
        .await;
        // There is no receiver if the liveness port is separate.
        let _ = members.send(replica.members());
        let listeners = quorate_server::Listeners { clients, http };
        let scheme = tls.scheme();
        let tokens = TokenChecker::new(replica.clone(), self.clock, self.token_ttl)
            .client_cert_user(self.client_cert_user);
        let users = Arc::new(EtcdUsers {
            tokens: tokens.clone(),
            is_login_required: self.is_login_required,
        });
        replica.set_auth_warnings(auth::warnings(self.is_login_required, tls.protects_peers()));
        // Not the clients' runtime, whose threads may have a low priority.
        let hashing = Handle::current();
        let services = |lifecycle: &Lifecycle, routes| {
            let mut services = quorate_coordinator_api::start(replica.clone(), users, lifecycle, routes);
            let etcd = quorate_etcd::routes(
                replica.clone(),
                scheme,
                &self.etcd,
                &tokens,
                &hashing,
                &lifecycle.stopping,
                &lifecycle.tasks,
            );
            let etcd = etcd.into_axum_router().reset_fallback();
            let routes = services.routes.into_axum_router().merge(etcd);
            services.routes = tokens.with_certificate_users(routes.into());
            services
        };
        let server = Server::start(replica.clone(), listeners, self.options, environment, services);
        tracing::info!(name = %entry.name, clients = entry.client_address, "replica started");
        let mut tasks = JoinSet::new();
        tasks.spawn(auth::log_warnings(replica.clone()));
        tls.reload_forever(&mut tasks);
        Ok(Coordinator::new(replica, server, entry, http_address, tasks))
    }

    fn checked(&self) -> Result<(ReplicaConfig, Data), StartError> {
        let name = MemberName::new(self.name.clone().ok_or(StartError::NoName)?)?;
        let config = ReplicaConfig {
            name,
            listed: self.replicas.clone(),
            joins: self.joins,
            etcd_membership: self.etcd_membership,
            peers_dns: self.peers_dns.clone(),
            profile: self.profile,
            snapshot: self.snapshot,
            session_grace: self.session_grace,
            compaction: self.compaction,
            orphan_grace: self.etcd.leases.checked()?.orphan_grace,
            kv_quota_bytes: self
                .kv_quota_bytes
                .unwrap_or_else(|| default_quota(memory_bytes())),
            version: self.version.clone(),
        };
        let config = config.checked_for_start()?;
        for listed in &config.listed {
            for address in [
                &listed.client_address,
                &listed.peer_address,
                &listed.liveness_address,
            ] {
                if listen::port(address).parse() == Ok(0_u16) {
                    let (name, address) = (listed.name.clone(), address.clone());
                    return Err(StartError::PortZero { name, address });
                }
            }
        }
        Ok((config, self.data.clone().ok_or(StartError::NoStore)?))
    }
}

/// Leaves memory for the process and its log, for a second state while a snapshot is installed, and for the
/// allocator's overhead on both.
fn default_quota(memory_bytes: u64) -> u64 {
    const PROCESS_BYTES: u64 = 256 << 20;
    const QUOTA_BYTES_MIN: u64 = 16 << 20;
    (memory_bytes.saturating_sub(PROCESS_BYTES) / 3).max(QUOTA_BYTES_MIN)
}

/// Returns this replica's entry in the list of replicas.
fn entry(config: &ReplicaConfig) -> MemberConfig {
    let entry = config.listed.iter().find(|listed| listed.name == config.name);
    entry.expect("a checked list names the replica itself").clone()
}

#[cfg(test)]
mod tests {
    use quorate_replica::ConfigError;

    use super::*;

    fn listed(name: &str, port: u16) -> MemberConfig {
        MemberConfig {
            name: MemberName::new(name).expect("a good name"),
            client_address: format!("{name}:{port}"),
            peer_address: format!("{name}:{}", port + 1),
            liveness_address: format!("{name}:{}", port + 2),
        }
    }

    #[test]
    fn the_default_quota_is_as_documented() {
        for (memory_mib, quota_mib) in [(128, 16), (512, 85), (2_048, 597)] {
            assert_eq!(default_quota(memory_mib << 20) >> 20, quota_mib);
        }
    }

    #[test]
    fn settings_are_checked_before_anything_is_opened() {
        let valid = || {
            Builder::new()
                .name("a")
                .replicas([listed("a", 2_379)])
                .data_dir("/tmp/none")
        };
        assert!(valid().checked().is_ok());
        let error_of = |builder: Builder| {
            builder
                .checked()
                .map(|_| ())
                .expect_err("the settings are invalid")
                .to_string()
        };
        let cases = [
            (
                Builder::new().replicas([listed("a", 1)]),
                "the replica has no name",
            ),
            (valid().name(""), "a replica's name is empty"),
            (valid().name("b"), "this replica's name, b, is not in the list"),
            (valid().replicas([]), "0 replicas are listed"),
            (
                valid().replicas([listed("a", 0)]),
                "the address a:0 of replica a has port 0",
            ),
            (
                Builder::new().name("a").replicas([listed("a", 1)]),
                "no data directory is set",
            ),
        ];
        for (builder, want) in cases {
            let line = error_of(builder);
            assert!(line.starts_with(want), "{line}");
        }
        let two = valid()
            .replicas([listed("a", 1), listed("b", 1)])
            .checked()
            .map(|_| ());
        assert!(matches!(two, Err(StartError::Config(ConfigError::GroupSize(2)))));
    }
}
