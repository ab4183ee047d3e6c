//! Starts and stops a [`Replica`].
//!
//! [`Replica::start`] returns as soon as the replica responds to its peers. It forms or joins a cluster in
//! the background, and requests fail as unavailable until then. A fault stops the replica; its owner learns
//! of it from [`Replica::fault`] and should exit, so that the peers notice at once.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_host::{BoxFuture, continue_slow_dials, entropy};
use quorate_store::Store;
use quorate_types::BootId;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

use super::addresses::locator::Locator;
use super::bootstrap::Bootstrap;
use super::handle::Replica;
use super::inner::ReplicaInner;
use super::peer_server::call_connections::CallConnections;
use super::peer_server::port;
use super::peer_server::report::ConsoleReporter;
use super::peer_server::service::PeerService;
use super::peer_server::startup_checks::StartupChecks;
use super::start::StartupTask;
use super::unready_log::log_while_unready;
use crate::base::config::{Listeners, NetworkAndClock, ReplicaConfig};
use crate::base::expiry::{EXPIRY_BATCHES_MAX, ExpiryReports};
use crate::base::fault::{Fault, Faults};
use crate::base::metrics::Metrics;
use crate::base::pulse::Pulse;
use crate::base::tasks::TaskGroup;
use crate::consensus::failover::transfer::TransferError;
use crate::consensus::liveness::latency::max_round_trip;
use crate::consensus::liveness::listener;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::membership::log_comparison::LogComparison;
use crate::consensus::transport::lookups::{continue_slow_lookups, wait_for_dns};
use crate::requests::read_index::contact::ContactMonitor;

/// How long a stopping leader tries to transfer leadership before it stops anyway.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// A stopping leader keeps running as a follower for this long after its successor's first commit. Clients
/// are moving over then, their writes need a majority, and an exiting process takes CPU and disk from its
/// neighbours.
const LINGER_AFTER_TRANSFER: Duration = Duration::from_millis(150);
/// Raft does not stop while it waits for a write. Closing the store fails a write that waits for its directory.
const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Every acknowledged write is durable, so a replica whose disk hangs can stop without closing its store.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

impl Replica {
    /// Starts a replica on `store`. `config` must come from [`ReplicaConfig::checked`].
    pub fn start(
        config: ReplicaConfig,
        store: Arc<dyn Store>,
        listeners: Listeners,
        host: NetworkAndClock,
    ) -> BoxFuture<'static, Self> {
        // Box the future: the body of a public `async fn` is compiled in each crate that awaits it, and this
        // body would pull in all of the Raft code.
        Box::pin(Self::launch(config, store, listeners, host))
    }

    async fn launch(
        config: ReplicaConfig,
        store: Arc<dyn Store>,
        listeners: Listeners,
        mut host: NetworkAndClock,
    ) -> Self {
        let metadata = store.facts();
        let boot = BootId(entropy::random_u128());
        let bootstrap = Bootstrap::new(&config, metadata.incarnation, metadata.identity.as_ref(), boot);
        let others = config.listed.iter().filter(|listed| listed.name != config.name);
        let others = others.map(|listed| listed.liveness_address.as_str());
        host.network = continue_slow_lookups(continue_slow_dials(host.network));
        wait_for_dns(&*host.network, others.clone()).await;
        let round_trip = max_round_trip(&*host.network, others).await;
        let mut timing = config.profile.timing();
        timing.silence_min = config.leader_silence_min;
        let timing = timing.stretched_for(round_trip);
        let inner = Arc::new(ReplicaInner {
            timing,
            bootstrap: Arc::clone(&bootstrap),
            peer_table: PeerTable::new(),
            locator: Arc::new(Locator {
                own: bootstrap.own_config().clone(),
                listed: config.listed.clone(),
                network: Arc::clone(&host.network),
                moved_from: watch::Sender::default(),
                restart_warning: watch::Sender::default(),
            }),
            logs: LogComparison::new(Arc::clone(&store)),
            metrics: Arc::new(Metrics::new()),
            memory: Arc::default(),
            faults: Faults::new(),
            damage: watch::Sender::default(),
            pulse: Pulse::new(),
            started: Instant::now(),
            leadership: watch::Sender::default(),
            contact: ContactMonitor::new(timing),
            members: watch::Sender::default(),
            last_change: watch::Sender::default(),
            reporter: ConsoleReporter::default(),
            call_connections: CallConnections::default(),
            expiries: ExpiryReports::new(EXPIRY_BATCHES_MAX),
            auth_warnings: OnceLock::new(),
            secrets: watch::Sender::default(),
            certificates: OnceLock::new(),
            program_warnings: OnceLock::new(),
            program_declines: watch::Sender::default(),
            kv_watch_counter: OnceLock::new(),
            stopping: watch::Sender::new(false),
            background_tasks: TaskGroup::default(),
            liveness: TaskGroup::default(),
            stopped: Mutex::new(false),
            config,
            store,
        });
        // Wrap the network so that it also dials peers at their last known IP addresses, as DNS may lag.
        host.network = inner.peer_table.peer_ips.wrap_network(host.network);
        let (identity, identities) = watch::channel(None);
        let liveness = listener::serve(
            listeners.liveness,
            identities,
            bootstrap.on_dial_before_join(),
            Arc::clone(&inner.peer_table),
            inner.liveness.stop_token(),
        );
        inner.liveness.spawn(liveness);
        let service = PeerService {
            bootstrap,
            store: Arc::clone(&inner.store),
            reporter: inner.reporter.clone(),
            call_connections: inner.call_connections.clone(),
            checks: StartupChecks {
                store: Arc::clone(&inner.store),
                logs: Arc::clone(&inner.logs),
                locator: Arc::clone(&inner.locator),
                moves: Arc::clone(&inner.peer_table.moves),
                contact: inner.contact.clone(),
            },
        };
        let peer_listener = inner.peer_table.traffic.wrap_listener(listeners.peer);
        inner
            .background_tasks
            .spawn(port::serve(service, peer_listener, &inner.background_tasks));
        let beating = inner
            .background_tasks
            .stop_token()
            .run_until_cancelled_owned(inner.pulse.clone().beat());
        inner.background_tasks.spawn(async { _ = beating.await });
        let logging = inner
            .background_tasks
            .stop_token()
            .run_until_cancelled_owned(log_while_unready(Arc::downgrade(&inner)));
        inner.background_tasks.spawn(async { _ = logging.await });
        let start = StartupTask {
            inner: Arc::clone(&inner),
            host,
            boot,
            identity,
        };
        let stop = inner.background_tasks.stop_token();
        inner.background_tasks.spawn(async move {
            tokio::select! {
                () = start.run() => {}
                () = stop.cancelled() => {}
            }
        });
        Self { inner }
    }

    /// Subscribes to the first fault. The value is `None` until one occurs.
    #[must_use]
    pub fn fault(&self) -> watch::Receiver<Option<Arc<Fault>>> {
        self.inner.faults.subscribe()
    }

    /// Stops the replica with [`Fault::Formation`].
    pub fn refuse_formation(&self, why: String) {
        self.inner.faults.raise(Fault::Formation { why });
    }

    /// Subscribes to a description of what this replica is waiting for before it can form or join a cluster.
    /// The text is empty once it is part of one.
    #[must_use]
    pub fn waiting(&self) -> watch::Receiver<String> {
        self.inner.bootstrap.wait_reason()
    }

    /// Waits until the replica is ready to serve clients. Fails with the fault that stopped the replica.
    pub async fn ready(&self) -> Result<(), Arc<Fault>> {
        self.wait_until(Self::is_ready).await
    }

    /// Like [`Self::ready`], but also returns on a learner that has caught up and waits for an operator to
    /// promote it. Fails with the fault that stopped the replica.
    pub async fn started(&self) -> Result<(), Arc<Fault>> {
        self.wait_until(|replica| replica.is_ready() || replica.awaits_promotion())
            .await
    }

    async fn wait_until(&self, condition: fn(&Self) -> bool) -> Result<(), Arc<Fault>> {
        let mut fault = self.fault();
        let mut leadership = self.leadership();
        loop {
            if let Some(fault) = fault.borrow().clone() {
                return Err(fault);
            }
            if condition(self) {
                return Ok(());
            }
            tokio::select! {
                _ = fault.changed() => {}
                _ = leadership.changed() => {}
                () = self.inner.contact.next_successful_check() => {}
                // Nothing signals that the replica has caught up, so poll.
                () = tokio::time::sleep(self.inner.timing.heartbeat) => {}
            }
        }
    }

    /// Begins a graceful shutdown: reports not ready and, on the leader, transfers leadership and waits
    /// briefly for clients to move. The replica keeps serving; call [`Self::stop`] once its clients have
    /// left.
    pub async fn prepare_stop(&self) {
        self.inner.stopping.send_replace(true);
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        // Loop, because leadership can return if the successor fails.
        while self.inner.leadership.borrow().is_me && Instant::now() < deadline {
            match self.transfer_leadership(None, deadline).await {
                Ok(successor) => {
                    if let Some(components) = self.inner.bootstrap.components() {
                        let _ = timeout(
                            self.inner.timing.election_max,
                            components.consensus.wait_for_term_applied(successor.term),
                        )
                        .await;
                    }
                    tokio::time::sleep(LINGER_AFTER_TRANSFER).await;
                }
                Err(TransferError::NoOtherVoter) => {
                    return tracing::info!(
                        "no other voter can be reached; stopping without a leadership transfer"
                    );
                }
                // Another replica has just taken over.
                Err(TransferError::NotLeader) => return,
                // This replica has won the election itself.
                Err(TransferError::TimedOut) if Instant::now() < deadline => {}
                Err(error) => {
                    return tracing::warn!(%error, "the leadership transfer failed; stopping anyway");
                }
            }
        }
    }

    /// Stops the replica. The liveness listener closes last. A second call waits for the first to finish.
    /// If the disk hangs, this returns without it, and the data directory stays locked until the disk responds.
    pub async fn stop(&self) {
        let mut stopped = self.inner.stopped.lock().await;
        if *stopped {
            return;
        }
        self.inner.stopping.send_replace(true);
        if let Some(components) = self.inner.bootstrap.components()
            && timeout(RAFT_STOP_TIMEOUT, components.consensus.shutdown())
                .await
                .is_err()
        {
            tracing::warn!(
                "Raft has not stopped yet, probably because a write is blocked; closing the store"
            );
        }
        self.inner.background_tasks.cancel_and_join().await;
        if timeout(CLOSE_TIMEOUT, self.inner.store.close()).await.is_err() {
            tracing::error!(
                "the disk has not finished its work; stopping without closing the data directory"
            );
        }
        self.inner.liveness.cancel_and_join().await;
        *stopped = true;
    }
}
