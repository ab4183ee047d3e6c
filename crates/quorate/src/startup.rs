//! Starts a replica and its servers. All settings are validated before a port or a file is opened.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_config::SecretSource;
use quorate_etcd::TokenChecker;
use quorate_etcd::limits::TOKEN_TTL;
use quorate_host::{Clock, Network, SystemClock, Tcp, hard_memory_limit_bytes};
use quorate_replica::{
    AutoCompaction, MemberConfig, NetworkAndClock, Profile, Replica, ReplicaConfig, SnapshotEvery, may_repair,
};
use quorate_server::{Environment, Forwarder, Lifecycle, Options, RequestLog, RequestLogSettings, Server};
use quorate_store::{RepairableStore, Store};
use quorate_tls::Secrets;
use quorate_types::MemberName;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::application::Application;
use crate::auth::{self, EtcdAuthorizer, PortLogins, Requirements};
use crate::error::{Port, StartError};
use crate::etcd_directory;
use crate::etcd_peers::{self, EtcdPeerCheck};
use crate::leader_guard::LeaderContext;
use crate::listen::{self, ListenAddresses, OpenPorts};
use crate::lockout::{self, Risks};
use crate::secrets::AcceptedSecrets;
use crate::store::handle::KeyStore;
use crate::store::pool_feed::PoolFeeds;
use crate::store::quiet_tables::QuietTables;
use crate::tls::{LoadedTls, TlsSettings};

const SESSION_GRACE_DEFAULT: Duration = Duration::from_secs(1);
/// An embedding program has no `secret` command, so this also names a command that every host has.
const NEEDS_SECRET: &str = "this replica listens beyond loopback, so it needs the cluster's secret; create one with \
    `quorate secret create quorate.secret` or `(umask 077; head -c 32 /dev/urandom | base64 >quorate.secret)`, copy it \
    to every replica, and set secret_file (--secret-file quorate.secret). On a trusted network, or to join replicas \
    without a secret, set open_peer_port and open_client_port instead";
/// A secret would cut an upgraded replica off from those that have none yet.
const OLD_DATA_NEEDS_SECRET: &str = "this replica listens beyond loopback, and has neither a secret nor open ports. To \
    upgrade from 0.9.0 or earlier, set open_peer_port and open_client_port (--open-peer-port --open-client-port) on each \
    replica, and close the ports afterwards by the steps in CHANGELOG.md. If the other replicas have a secret, set \
    secret_file (--secret-file) to a copy of it. For a restored cluster, `quorate secret create quorate.secret` creates one";

/// The settings of a `Builder`. See its methods for their documentation.
#[derive(Clone)]
pub(crate) struct StartOptions {
    pub(crate) name: Option<String>,
    pub(crate) replicas: Vec<MemberConfig>,
    pub(crate) join_only: bool,
    pub(crate) etcd_membership: bool,
    pub(crate) peers_dns: Option<String>,
    pub(crate) storage: Option<Storage>,
    pub(crate) listen: ListenAddresses,
    pub(crate) profile: Profile,
    pub(crate) leader_silence_min: Option<Duration>,
    pub(crate) leader_priority: i32,
    pub(crate) leader_priority_names: Vec<String>,
    pub(crate) snapshot: SnapshotEvery,
    pub(crate) session_grace: Duration,
    pub(crate) compaction: Option<AutoCompaction>,
    pub(crate) has_chosen_compaction: bool,
    pub(crate) etcd: quorate_etcd::Settings,
    pub(crate) json_gateway: bool,
    pub(crate) requirements: Requirements,
    pub(crate) client_cert_user: bool,
    pub(crate) token_ttl: Duration,
    pub(crate) kv_quota_bytes: Option<u64>,
    pub(crate) version: String,
    pub(crate) server: Options,
    pub(crate) request_log: RequestLogSettings,
    pub(crate) secret: Option<SecretSource>,
    pub(crate) is_peer_port_open: bool,
    pub(crate) is_client_port_open: bool,
    pub(crate) tls: TlsSettings,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) own_threads: Option<bool>,
    pub(crate) views_have_threads: bool,
    pub(crate) logs_raft: bool,
    pub(crate) application: Application,
}

pub(crate) struct RunningReplica {
    pub(crate) replica: Replica,
    pub(crate) context: Arc<LeaderContext>,
    pub(crate) server: Server,
    pub(crate) forwarder: Forwarder,
    pub(crate) own_config: MemberConfig,
    pub(crate) http_address: Option<String>,
    pub(crate) tasks: JoinSet<()>,
}

#[derive(Clone)]
pub(crate) enum Storage {
    Directory(PathBuf),
    Open(Arc<dyn Store>),
    /// The settings name no directory. Only the start fails, because a file is often checked without the unit's variables.
    Unset,
}

impl Default for StartOptions {
    fn default() -> Self {
        Self {
            name: None,
            replicas: Vec::new(),
            join_only: false,
            etcd_membership: false,
            peers_dns: None,
            storage: None,
            listen: ListenAddresses::default(),
            profile: Profile::default(),
            leader_silence_min: None,
            leader_priority: 0,
            leader_priority_names: Vec::new(),
            snapshot: SnapshotEvery::default(),
            session_grace: SESSION_GRACE_DEFAULT,
            compaction: None,
            has_chosen_compaction: false,
            etcd: quorate_etcd::Settings::default(),
            json_gateway: true,
            requirements: Requirements::default(),
            client_cert_user: false,
            token_ttl: TOKEN_TTL,
            kv_quota_bytes: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            server: Options::default(),
            request_log: RequestLogSettings::default(),
            secret: None,
            is_peer_port_open: false,
            is_client_port_open: false,
            tls: TlsSettings::default(),
            network: Arc::new(Tcp),
            clock: Arc::new(SystemClock),
            own_threads: None,
            views_have_threads: true,
            logs_raft: false,
            application: Application::default(),
        }
    }
}

impl StartOptions {
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let (config, _) = self.validated_config()?;
        let own_config = own_member_config(&config);
        let secrets = self.secrets(&own_config)?;
        self.load_tls(&own_config, secrets.as_ref()).map(drop)
    }

    /// Fails if any host could act as a replica, unless the settings ask for that.
    fn load_tls(
        &self,
        own_config: &MemberConfig,
        secrets: Option<&Secrets>,
    ) -> Result<LoadedTls, StartError> {
        let tls = self
            .tls
            .load(own_config, secrets.filter(|_| !self.is_peer_port_open))?;
        if self.listen.is_peer_port_on_network(own_config)
            && !tls.authenticates_peers()
            && !self.is_peer_port_open
        {
            let why = match &self.storage {
                Some(Storage::Directory(path)) if etcd_directory::holds_replica(path) => {
                    OLD_DATA_NEEDS_SECRET
                }
                _ => NEEDS_SECRET,
            };
            return Err(StartError::refused(Port::Peers, &own_config.peer_address, why));
        }
        Ok(tls)
    }

    fn secrets(&self, own_config: &MemberConfig) -> Result<Option<Secrets>, StartError> {
        let secrets = self.secret.as_ref().map(SecretSource::load).transpose();
        secrets.map_err(|error| StartError::refused(Port::Peers, &own_config.peer_address, error.to_string()))
    }

    /// Whether callers need a login even while authentication is off. This covers all addresses for clients and
    /// operators, because a sidecar or a local load balancer makes any caller look local.
    fn is_closed(&self, own_config: &MemberConfig) -> bool {
        !self.is_client_port_open && (self.secret.is_some() || self.admits_strangers(own_config))
    }

    /// Whether a host on the network can connect without a certificate.
    fn admits_strangers(&self, own_config: &MemberConfig) -> bool {
        let is_on_network = self.listen.is_client_port_on_network(own_config)
            || self.listen.is_operator_port_on_network(own_config);
        let all_need_certificates =
            self.tls.requires_client_certificates() && !self.listen.is_plaintext_on_network(own_config);
        is_on_network && !all_need_certificates
    }

    /// The embedding program's tasks and handlers run on `program`.
    pub(crate) async fn start(self, program: Handle) -> Result<RunningReplica, StartError> {
        let (config, storage) = self.validated_config()?;
        let own_config = own_member_config(&config);
        let secrets = self.secrets(&own_config)?;
        let tls = self.load_tls(&own_config, secrets.as_ref())?;
        let tls = tls.offering_to_clients(secrets.as_ref(), &config.listed)?;
        if let Storage::Directory(path) = &storage {
            etcd_directory::reject_if_etcd_data_dir(path, &config)?;
            etcd_peers::reject_if_import_is_stale(path)?;
        }
        // Prefer sockets that close first when this process dies, so that peers detect a crash sooner.
        let fast_closing_network = self.network.first_to_end();
        let transport = fast_closing_network.unwrap_or_else(|| Arc::clone(&self.network));
        let peer_network = tls.peer_network(transport);
        let OpenPorts {
            replica: listeners,
            clients,
            operators,
            is_exposed,
            http,
            members,
        } = listen::listen(&peer_network, &*self.network, &tls, &self.listen, &own_config).await?;
        let http_address = http.as_ref().and_then(|listener| listener.local_address().ok());
        let operator_address = operators
            .as_ref()
            .and_then(|listener| listener.local_address().ok());
        // A store of the caller's may be simulated or in memory, so the process's size says nothing about it.
        let memory = matches!(storage, Storage::Directory(_)).then(crate::allocator::process_memory);
        let (store, etcd_check) = match storage {
            Storage::Unset => return Err(StartError::NoStore),
            Storage::Open(store) => (store, None),
            Storage::Directory(directory) => {
                let opening = RepairableStore::open_as(&directory, config.etcd_membership, |damage| {
                    may_repair(&config, damage)
                });
                let store: Arc<dyn Store> = Arc::new(opening.await?);
                let others = config.listed.iter().filter(|listed| listed.name != config.name);
                let check = EtcdPeerCheck {
                    directory,
                    peers: others.map(|listed| listed.peer_address.clone()).collect(),
                    network: tls.peer_network(Arc::clone(&self.network)),
                    network_without_secret: tls
                        .of_secret()
                        .peers
                        .is_some()
                        .then(|| Arc::clone(&self.network)),
                    store: Arc::clone(&store),
                };
                (store, Some(check))
            }
        };
        let is_closed = self.is_closed(&own_config);
        let risks = Risks {
            lacks_built_in_logins: is_closed && secrets.is_none(),
            needs_permissions_by_default: self.requirements.needs_permissions_by_default(),
            joins: config.joins,
        };
        if let Some(why) = risks.check(&*store).await {
            store.close().await;
            return Err(StartError::refused(
                Port::Clients,
                &own_config.client_address,
                why,
            ));
        }
        tls.save_generated()?;
        warn_of_unknown_priority_names(&self.leader_priority_names, &config);
        let stats_store = Arc::clone(&store);
        let is_login_required = is_closed || self.requirements.needs_login();
        let requires_client_auth = is_closed || self.tls.requires_client_certificates();
        let (health, hooks) = self.application.health(requires_client_auth);
        let exposes_tables = is_exposed && self.application.uses_tables() && !requires_client_auth;
        let requests = Arc::new(RequestLog::new(self.request_log));
        let mut environment = Environment {
            requests: Arc::clone(&requests),
            etcd_version: self.etcd.version.release(),
            etcd_message_bytes_max: self.etcd.message_bytes_max(),
            json_gateway: self.json_gateway,
            flush_times: Box::new(move || stats_store.stats().flush_times),
            clock: Arc::clone(&self.clock),
            requires_client_auth,
            is_login_required,
            logins: None,
            program: hooks,
        };
        let replica = Replica::start(
            config,
            store,
            listeners,
            NetworkAndClock {
                network: peer_network,
                clock: Arc::clone(&self.clock),
            },
        )
        .await;
        // The listener needs the member list only if Raft and liveness (crash detection) connections share a
        // port. Otherwise there is no receiver, so ignore the error.
        let _ = members.send(replica.members());
        let listeners = quorate_server::Listeners {
            clients,
            operators,
            http,
        };
        let scheme = tls.scheme();
        let tokens = TokenChecker::new(replica.clone(), Arc::clone(&self.clock), self.token_ttl)
            .client_cert_user(self.client_cert_user)
            .closed(is_closed);
        let accepted = secrets.as_ref().map(|secrets| {
            AcceptedSecrets::new(secrets.clone(), replica.clone(), tokens.clone(), tls.of_secret())
        });
        if is_closed || secrets.is_some() {
            let tokens = tokens.clone();
            environment.logins = Some(Arc::new(PortLogins { tokens, is_closed }));
        }
        let authorizer = Arc::new(EtcdAuthorizer {
            tokens: tokens.clone(),
            is_login_required,
            are_permissions_required: self.requirements.needs_permissions(),
        });
        tls.report_expiries(&replica);
        replica.set_auth_warnings(auth::warnings(is_login_required, tls.authenticates_peers()));
        // Hash passwords here, not on the runtime that serves clients, whose threads may have low priority.
        let hashing_runtime = Handle::current();
        let mut context = None;
        let services = |lifecycle: &Lifecycle, routes| {
            let reports = Arc::default();
            let mut services = quorate_coordinator_api::start(
                replica.clone(),
                authorizer.clone(),
                requests,
                Arc::clone(&reports),
                lifecycle,
                routes,
            );
            let etcd = quorate_etcd::routes(
                replica.clone(),
                scheme,
                &self.etcd,
                &tokens,
                &hashing_runtime,
                &lifecycle.stopping,
                &lifecycle.tasks,
            );
            let etcd = etcd.into_axum_router().reset_fallback();
            let routes = services.routes.into_axum_router().merge(etcd);
            let store = KeyStore {
                replica: replica.clone(),
                stopped: lifecycle.stopping.clone(),
                draining: lifecycle.stopping.child_token(),
                health,
                quiet_tables: Arc::new(QuietTables::new()),
                pool_feeds: PoolFeeds::new(replica.clone(), lifecycle.stopping.clone(), program.clone()),
            };
            let (started, routes) =
                self.application
                    .start(store, reports, authorizer, self.clock, &program, routes.into());
            context = Some(started);
            services.routes = tokens.with_certificate_users(routes);
            services
        };
        let (server, forwarder) =
            Server::start(replica.clone(), listeners, self.server, environment, services);
        if let Some(memory) = memory {
            replica.monitor_memory(memory);
        }
        tracing::info!(
            name = %own_config.name,
            clients = own_config.client_address,
            operators = operator_address,
            secrets = secrets.map_or(0, |secrets| secrets.iter().count()),
            open_peer_port = self.is_peer_port_open,
            open_client_port = self.is_client_port_open,
            "replica started"
        );
        if is_closed {
            // etcd's clients match the text of its errors, so those cannot name the remedy.
            tracing::info!(
                "clients need a login, which `quorate secret login` prints; without one, etcd's clients get `user name is empty`"
            );
        }
        let mut tasks = JoinSet::new();
        tasks.spawn(auth::log_warnings(replica.clone()));
        tasks.spawn(tokens.note_start());
        if risks.lacks_built_in_logins && risks.joins {
            tasks.spawn(lockout::check_logins_after_start(replica.clone()));
        }
        if exposes_tables {
            tasks.spawn(auth::warn_of_open_tables(replica.clone()));
        }
        if let Some(check) = etcd_check {
            tasks.spawn(check.run(replica.clone()));
        }
        if let (Some(accepted), Some(SecretSource::File(path))) = (accepted, self.secret) {
            tasks.spawn(accepted.follow(path));
        }
        tls.spawn_reloaders(&mut tasks);
        Ok(RunningReplica {
            replica,
            context: context.expect("the server has built its services"),
            server,
            forwarder,
            own_config,
            http_address,
            tasks,
        })
    }

    /// No etcd client compacts for a program that uses tables, so their history would fill the quota.
    fn compaction(&self) -> Option<AutoCompaction> {
        let needs_default = !self.has_chosen_compaction && self.application.uses_tables();
        let retention = Duration::from_secs(60);
        needs_default
            .then_some(AutoCompaction::Periodic { retention })
            .or(self.compaction)
    }

    /// The settings that must be equal on all replicas. Replicas of different releases compare these names and values.
    fn shared_settings(&self) -> BTreeMap<String, String> {
        let compaction = self.compaction().map(|compaction| match compaction {
            AutoCompaction::Periodic { retention } => format!("{} s", retention.as_secs_f64()),
            AutoCompaction::Revisions { keep } => format!("{keep} revisions"),
        });
        // Only a stated quota counts, because the default follows the host's memory, which is rarely exactly equal.
        let quota = self.kv_quota_bytes.map(|bytes| bytes.to_string());
        let settings = [
            ("require_login", Some(self.requirements.needs_login().to_string())),
            (
                "require_permissions",
                Some(self.requirements.needs_permissions().to_string()),
            ),
            (
                "operator_address",
                self.listen.operators.as_ref().map(|_| "set".to_owned()),
            ),
            ("open_client_port", Some(self.is_client_port_open.to_string())),
            ("auto_compaction_retention", compaction),
            ("quota_backend_bytes", quota),
        ];
        let named =
            |(name, value): (&str, Option<String>)| (name.to_owned(), value.unwrap_or("not set".to_owned()));
        settings.map(named).into()
    }

    fn validated_config(&self) -> Result<(ReplicaConfig, Storage), StartError> {
        let name = MemberName::new(self.name.clone().ok_or(StartError::NoName)?)?;
        let config = ReplicaConfig {
            name,
            listed: self.replicas.clone(),
            joins: self.join_only,
            etcd_membership: self.etcd_membership,
            peers_dns: self.peers_dns.clone(),
            profile: self.profile,
            leader_silence_min: self.leader_silence_min,
            leader_priority: self.leader_priority,
            shared_settings: self.shared_settings(),
            snapshot: self.snapshot,
            session_grace: self.session_grace,
            compaction: self.compaction(),
            orphan_grace: self.etcd.leases.checked()?.orphan_grace,
            kv_quota_bytes: self
                .kv_quota_bytes
                .unwrap_or_else(|| quorate_replica::default_quota(hard_memory_limit_bytes())),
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
        Ok((config, self.storage.clone().ok_or(StartError::NoStore)?))
    }
}

/// This is no error, because the name may be that of a replica that joins later.
fn warn_of_unknown_priority_names(names: &[String], config: &ReplicaConfig) {
    for name in names {
        if !config.listed.iter().any(|replica| replica.name.as_str() == name) {
            tracing::warn!(
                name,
                "leader_priority has a name that is not in the list of replicas; a replica whose name is misspelt gets 0"
            );
        }
    }
}

fn own_member_config(config: &ReplicaConfig) -> MemberConfig {
    let own_config = config.listed.iter().find(|listed| listed.name == config.name);
    own_config
        .expect("a checked list names the replica itself")
        .clone()
}

#[cfg(test)]
mod tests {
    use crate::{Builder, Coordinator};

    #[test]
    fn only_a_program_with_tables_compacts_by_default() {
        let compacts = |builder: Builder| builder.0.compaction().is_some();
        let with_task = |builder: Builder| builder.leader_task(|_| std::future::pending());
        assert!(!compacts(Coordinator::builder()));
        assert!(compacts(with_task(Coordinator::builder())));
        assert!(!compacts(with_task(Coordinator::builder().auto_compaction(None))));

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("quorate.toml");
        for (line, want) in [("", true), ("auto_compaction_retention = \"0\"", false)] {
            std::fs::write(
                &file,
                format!("name = \"a\"\nreplicas = [\"a=localhost\"]\ndata_dir = \"data\"\n{line}"),
            )
            .unwrap();
            assert_eq!(
                compacts(with_task(Builder::from_config_file(&file).unwrap())),
                want
            );
        }
    }
}
