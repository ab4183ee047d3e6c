//! Decides whether a worker has crashed. Nothing else shortens a session's TTL or promotes its standbys early.
//!
//! A worker has crashed if its session has no stream, and this replica, while responsive, has seen its
//! [process](processes) close all its streams here. A cancelled session stream is not enough: clients cancel when
//! the leader is slow. If [most sessions](mass_breaks) lose their streams at once, a proxy is blamed instead.
//! A live process can also report the crash of one of its workers.
//!
//! A firewall can close a live worker's connections too. So only a worker that allows an overlap loses its work early.
//! `docs/build/pools.md` has the results for users.

mod mass_breaks;
mod path_changes;
mod processes;
mod short_grace;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_coordinator::{CLIENT_PROCESS_CAPACITY, LeaseId, PROCESS_CAPACITY, Session, Worker};
use quorate_host::{Connection, EndReason};
use quorate_replica::{ChangeReason, Replica};
use quorate_server::Lifecycle;
use quorate_types::Term;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::registry::StreamRegistry;
use mass_breaks::MassBreaks;
use path_changes::PathChanges;
pub(crate) use processes::ProcessStream;
use processes::{EVIDENCE_AGE_MAX, Process, Processes};
use short_grace::promote_standbys;

/// When a connection ends, its streams are dropped first, and the cause is known within this time.
const CONNECTION_END_TIMEOUT: Duration = Duration::from_millis(20);
/// A client closes a younger stream whenever it has tried a path.
const STREAM_AGE_MIN: Duration = Duration::from_millis(500);
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// Clients and proxies give up on a replica that stalls for this long. It reads their closes within as long again.
const STALL: Duration = Duration::from_secs(2);
/// A new leader serves the waiting requests before it reads all sessions.
const TAKEOVER_DELAY: Duration = Duration::from_millis(100);
/// A worker can open its next session before the leader has read the end of the former stream.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_millis(250);
const PREDECESSOR_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct CrashDetector {
    replica: Replica,
    registry: Arc<StreamRegistry>,
    lifecycle: Lifecycle,
    /// Locked while a grace period starts or is withdrawn, so that none follows its own withdrawal.
    state: Mutex<State>,
}

struct State {
    /// Cancels the check of each session that has lately lost its stream.
    checks: BTreeMap<LeaseId, CancellationToken>,
    processes: Processes,
    path_changes: PathChanges,
    breaks: MassBreaks,
    ticked_at: Instant,
    /// Earlier closes may be due to a stall of this replica.
    responsive_from: Instant,
}

/// How a session lost its stream.
enum Loss {
    Broken(Connection),
    /// The process lives on, and has reported the crash itself.
    Abandoned,
    /// As with the previous leader: only the process's streams can show what has happened.
    Unseen,
}

fn process_id(worker: &Worker) -> Option<u64> {
    let stored = |name: &str| worker.capacity.get(name).copied();
    stored(PROCESS_CAPACITY).or(stored(CLIENT_PROCESS_CAPACITY))
}

impl CrashDetector {
    pub(crate) fn start(replica: Replica, registry: Arc<StreamRegistry>, lifecycle: &Lifecycle) -> Arc<Self> {
        let detector = Arc::new(Self {
            replica,
            registry,
            lifecycle: lifecycle.clone(),
            state: Mutex::new(State {
                checks: BTreeMap::new(),
                processes: Processes::default(),
                path_changes: PathChanges::default(),
                breaks: MassBreaks::default(),
                ticked_at: Instant::now(),
                responsive_from: Instant::now(),
            }),
        });
        let own = Arc::clone(&detector);
        let running = async move { tokio::join!(biased; own.measure_stalls(), own.follow_terms()) };
        lifecycle
            .tasks
            .spawn(lifecycle.abort.clone().run_until_cancelled_owned(running));
        detector
    }

    pub(crate) fn on_topology_stream(&self, process: u64, connection: Connection) -> ProcessStream {
        self.lock().processes.on_stream_opened(process, connection)
    }

    pub(crate) fn on_replacement_announced(&self, connection_id: u64) {
        self.lock().path_changes.announce(connection_id);
    }

    /// Call this after the stream is registered.
    pub(super) fn on_stream_opened(&self, session: LeaseId) {
        self.withdraw(&mut self.lock(), session);
    }

    pub(super) fn on_stream_broken(self: &Arc<Self>, session: LeaseId, connection: Connection) {
        self.start_check(session, Loss::Broken(connection));
    }

    pub(super) fn on_abandoned(self: &Arc<Self>, session: LeaseId) {
        self.start_check(session, Loss::Abandoned);
    }

    /// Whether `new` comes from the worker of `old` itself, which then runs nothing, so that its items need not wait for the TTL.
    ///
    /// A worker opens another session only after it has stopped all items, as when its first `open` got no response.
    pub(super) async fn has_stopped(&self, old: &Session, new: &Worker) -> bool {
        let id = process_id(&old.worker);
        let stream_ended = async {
            while self.registry.has_stream(old.id) {
                sleep(PREDECESSOR_POLL_INTERVAL).await;
            }
        };
        id.is_some() && id == process_id(new) && timeout(PREDECESSOR_TIMEOUT, stream_ended).await.is_ok()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// This runs on the client threads, so it is late whenever their keepalives are.
    async fn measure_stalls(&self) {
        loop {
            sleep(TICK_INTERVAL).await;
            self.replica.record_clients_served();
            let (mut state, now) = (self.lock(), Instant::now());
            if now - state.ticked_at >= STALL {
                state.responsive_from = now + STALL;
            }
            state.ticked_at = now;
        }
    }

    async fn follow_terms(self: &Arc<Self>) -> Option<()> {
        let (mut leadership, mut term) = (self.replica.leadership(), Term(0));
        loop {
            term = leadership
                .wait_for(|now| now.serving && now.term > term)
                .await
                .ok()?
                .term;
            sleep(TAKEOVER_DELAY).await;
            // After the silent loss of a leader, live workers can still be waiting for it.
            let have_streams_ended = self.replica.status().last_change.is_some_and(|change| {
                change.term == term && matches!(change.reason, ChangeReason::Crash | ChangeReason::Transfer)
            });
            if have_streams_ended {
                let sessions =
                    Vec::from_iter(self.replica.stale_image().ok()?.leases().map(|lease| lease.id));
                for session in sessions {
                    self.start_check(session, Loss::Unseen);
                    consume_budget().await;
                }
            }
        }
    }

    /// The return value only serves to exit early with `?`.
    fn start_check(self: &Arc<Self>, session: LeaseId, loss: Loss) -> Option<()> {
        // Without a runtime, the process is shutting down.
        let runtime = Handle::try_current().ok()?;
        let worker = self.replica.stale_image().ok()?.any_session(session)?.worker;
        let process = process_id(&worker).filter(|_| !matches!(loss, Loss::Abandoned));
        let allows_overlap = worker.allows_overlap();
        let mut state = self.lock();
        if self.registry.has_stream(session) {
            return None;
        }
        let process = process.and_then(|id| state.processes.watch(id));
        let withdrawn = self.lifecycle.stopping.child_token();
        if matches!(loss, Loss::Unseen) && state.checks.contains_key(&session) {
            return None;
        }
        if let Some(earlier) = state.checks.insert(session, withdrawn.clone()) {
            earlier.cancel();
        }
        drop(state);
        let detector = Arc::clone(self);
        let checking = async move {
            let check = detector.check(session, loss, process, allows_overlap, &withdrawn);
            withdrawn.run_until_cancelled(check).await;
            let mut state = detector.lock();
            if !withdrawn.is_cancelled() {
                state.checks.remove(&session);
            }
        };
        self.lifecycle.tasks.spawn_on(checking, &runtime);
        Some(())
    }

    /// Waits for evidence of a crash, acts on it, and takes that back if the process returns.
    async fn check(
        &self,
        session: LeaseId,
        loss: Loss,
        mut process: Option<watch::Receiver<Process>>,
        allows_overlap: bool,
        withdrawn: &CancellationToken,
    ) -> Option<()> {
        // Every break counts for the guard, because a proxy also carries forwarded streams. A change of leader ends
        // all streams, so then only the apparent crashes count.
        let is_break = !matches!(loss, Loss::Unseen);
        if matches!(loss, Loss::Broken(_)) {
            self.guard_against_proxy_restart(session)?;
        }
        let evidence = self.wait_for_evidence(&loss, process.as_mut());
        if !allows_overlap || timeout(EVIDENCE_AGE_MAX, evidence).await != Ok(Some(())) {
            if is_break && self.registry.log.admits_worker_line() {
                tracing::info!(
                    session = session.0,
                    "a worker has lost its stream, and keeps its TTL"
                );
            }
            return None;
        }
        if !is_break {
            self.guard_against_proxy_restart(session)?;
        }
        {
            let _state = self.lock();
            if withdrawn.is_cancelled() {
                return None;
            }
            self.replica.sessions().ok()?.suspect(session);
        }
        if self.registry.log.admits_worker_line() {
            tracing::info!(session = session.0, "a worker has closed all its streams");
        }
        let returned = async {
            match &mut process {
                Some(process) => drop(process.wait_for(|now| now.closed.is_none()).await),
                None => pending().await,
            }
        };
        let promoting = async {
            // A new leader has no stream from before the loss, on which a standby could show that its path was spared.
            if is_break {
                promote_standbys(&self.replica, &self.registry, session).await;
            }
            sleep(EVIDENCE_AGE_MAX).await;
        };
        tokio::select! {
            biased;
            () = returned => self.withdraw(&mut self.lock(), session),
            () = promoting => {}
        }
        Some(())
    }

    /// Returns `None` if the worker's streams have ended in a way that shows nothing.
    async fn wait_for_evidence(
        &self,
        loss: &Loss,
        process: Option<&mut watch::Receiver<Process>>,
    ) -> Option<()> {
        let (closed_at, last, own) = match (process, loss) {
            (_, Loss::Abandoned) => return Some(()),
            (Some(process), _) => {
                let close = process
                    .wait_for(|now| now.closed.is_some())
                    .await
                    .ok()?
                    .closed
                    .clone()?;
                let own = match loss {
                    Loss::Broken(connection) => connection.clone(),
                    _ if close.stream_age < STREAM_AGE_MIN => return None,
                    _ => close.connection.clone(),
                };
                (close.at, close.connection, own)
            }
            // For a client that does not name its process, the connection stands for it.
            (None, Loss::Broken(connection)) => {
                connection.wait_for_end().await;
                (Instant::now(), connection.clone(), connection.clone())
            }
            (None, _) => return None,
        };
        let by_worker = tokio::join!(biased; self.is_closed_by_worker(&last), self.is_closed_by_worker(&own));
        let state = self.lock();
        let was_responsive = state.ticked_at.elapsed() < STALL && state.responsive_from <= closed_at;
        (by_worker == (true, true) && was_responsive).then_some(())
    }

    /// Whether a stream of `connection` has ended neither through a replica nor through a change of path.
    async fn is_closed_by_worker(&self, connection: &Connection) -> bool {
        if connection.is_forwarded() || self.lock().path_changes.is_announced(connection) {
            return false;
        }
        let ended = timeout(CONNECTION_END_TIMEOUT, connection.wait_for_end()).await;
        // An HTTP/2 proxy closes only the streams of a dead client, and keeps its own connection.
        ended.is_err() || ended == Ok(EndReason::ClosedByClient)
    }

    /// Counts a lost stream. Returns `None` if a proxy is blamed for it.
    fn guard_against_proxy_restart(&self, session: LeaseId) -> Option<()> {
        let sessions = self.replica.stale_image().ok()?.counts().sessions;
        let mut state = self.lock();
        let blamed = state.breaks.record(session, usize::try_from(sessions).ok()?);
        if blamed.len() > 1 {
            tracing::warn!(
                "most workers lost their streams at once, as when a load balancer restarts; they keep their TTL"
            );
        }
        for session in blamed {
            self.withdraw(&mut state, session);
        }
        (!state.breaks.blames_path(session)).then_some(())
    }

    /// Ends the session's check, and gives it back its TTL.
    fn withdraw(&self, state: &mut State, session: LeaseId) {
        if let Some(check) = state.checks.remove(&session) {
            check.cancel();
            self.replica.restore_session_ttl(session);
        }
    }
}
