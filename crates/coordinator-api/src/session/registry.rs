//! Maps each worker session to its gRPC stream, and ends the stream once the session has ended.
//!
//! A broken stream marks its session as suspect (it expires soon unless it is resumed) only if:
//!
//! - The session has no newer stream, so a worker that has already reconnected is not affected.
//! - This replica is the leader and is not stopping. Otherwise the break says nothing about the worker.
//! - The server did not close the connection as unresponsive. A slow worker keeps its full TTL.
//! - The stream is not forwarded, and its connection is neither relayed nor being replaced by a relayed one.
//! - It is not one of [most streams that break at once](super::mass_breaks).
//!
//! One task watches the state for all streams, and records in [`super::pending_updates`] which assignment
//! changes each worker must be sent.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_coordinator::{LeaseId, PoolView, Resource, ResourceChange, ResourceKind};
use quorate_host::{Connection, EndReason};
use quorate_machine::StateImage;
use quorate_replica::{Replica, Sessions, WatchCancelled, Watcher, restore_session_ttl};
use quorate_state::Change;
use quorate_types::{Epoch, Revision};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::mass_breaks::MassBreaks;
use super::path_changes::PathChanges;
use super::pending_updates::{PendingUpdates, RecentHistory};
use super::probes::{Prober, Probes, serve_planner};
use super::short_grace::promote_standbys;

/// The delay before retrying when the replica is at its limit of watchers.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// When a connection ends, its streams are dropped first, and the cause is known within this time. If it is
/// still unknown then, the connection is alive and the client cancelled only this stream.
const CONNECTION_END_TIMEOUT: Duration = Duration::from_millis(20);

/// Keepalives are processed in batches at this interval, so that one ReadIndex round covers many of them,
/// which saves CPU. A request that follows a keepalive on the same stream waits as well.
const KEEPALIVE_BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// How many assignment messages are built concurrently. Each reads hundreds of records, and after a leader
/// change all workers may need one. Without this limit, building them would delay Raft's messages for seconds
/// and cause another election.
const CONCURRENT_UPDATES_MAX: usize = 1;

#[derive(Debug)]
pub(crate) struct StreamRegistry {
    state: Mutex<State>,
    /// Locked while a session is suspected or restored, so that no suspicion follows its own undoing.
    breaks: Mutex<MassBreaks>,
    pub(super) pending_updates: Arc<PendingUpdates>,
    pub(crate) path_changes: Arc<PathChanges>,
    /// A stream holds a permit while it builds an assignment message.
    pub(super) update_permits: Arc<Semaphore>,
    started: Instant,
    /// Tracks the tasks that check broken streams. The server joins them.
    tasks: TaskTracker,
}

#[derive(Debug, Default)]
struct State {
    last_stream_id: u64,
    streams: BTreeMap<LeaseId, Stream>,
}

#[derive(Debug)]
struct Stream {
    stream_id: u64,
    epoch: Epoch,
    session_ended: CancellationToken,
    /// Only the streams of pools have one.
    prober: Option<Prober>,
}

/// Registers a stream for its session until it is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    registry: Arc<StreamRegistry>,
    pub(crate) session: LeaseId,
    pub(crate) epoch: Epoch,
    stream_id: u64,
    pub(crate) session_ended: CancellationToken,
}

impl StreamRegistry {
    pub(crate) fn new(tasks: TaskTracker) -> Self {
        Self {
            state: Mutex::default(),
            breaks: Mutex::default(),
            pending_updates: Arc::default(),
            path_changes: Arc::default(),
            update_permits: Arc::new(Semaphore::new(CONCURRENT_UPDATES_MAX)),
            started: Instant::now(),
            tasks,
        }
    }

    pub(super) async fn next_keepalive_batch(&self) {
        let batches = self.started.elapsed().as_millis() / KEEPALIVE_BATCH_INTERVAL.as_millis();
        let batches = u32::try_from(batches).unwrap_or(u32::MAX);
        sleep_until(self.started + KEEPALIVE_BATCH_INTERVAL.saturating_mul(batches.saturating_add(1))).await;
    }

    /// Registers a session's stream, replacing its previous stream.
    pub(crate) fn register(self: &Arc<Self>, session: LeaseId, epoch: Epoch) -> Registration {
        let mut state = self.lock();
        state.last_stream_id += 1;
        let (stream_id, session_ended) = (state.last_stream_id, CancellationToken::new());
        state.streams.insert(
            session,
            Stream {
                stream_id,
                epoch,
                session_ended: session_ended.clone(),
                prober: None,
            },
        );
        Registration {
            registry: Arc::clone(self),
            session,
            epoch,
            stream_id,
            session_ended,
        }
    }

    pub(crate) fn has_stream(&self, session: LeaseId) -> bool {
        self.lock().streams.contains_key(&session)
    }

    fn prober(&self, session: LeaseId) -> Option<Prober> {
        self.lock().streams.get(&session)?.prober.clone()
    }

    /// Probes workers for the planner, until `stop` is cancelled.
    pub(crate) async fn serve_probes(self: Arc<Self>, replica: Replica, stop: CancellationToken) {
        let serving = async {
            if replica.waiting().wait_for(String::is_empty).await.is_ok() {
                serve_planner(&replica, |session| self.prober(session)).await;
            }
        };
        stop.run_until_cancelled(serving).await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count_break(&self, session: LeaseId, sessions: &Sessions) {
        let streams = self.lock().streams.len() + 1;
        let mut breaks = self.breaks.lock().unwrap_or_else(PoisonError::into_inner);
        let restored = breaks.record(session, streams);
        if restored.len() > 1 {
            tracing::warn!(
                "most workers lost their streams at once, as when a proxy restarts; they keep their TTL"
            );
        }
        for session in restored {
            restore_session_ttl(sessions, session);
        }
    }

    fn suspect_unless_path_is_blamed(&self, session: LeaseId, sessions: &Sessions) {
        let breaks = self.breaks.lock().unwrap_or_else(PoisonError::into_inner);
        if !breaks.blames_path(session) {
            sessions.suspect(session);
        }
    }

    fn end_stream(&self, session: LeaseId) {
        if let Some(stream) = self.lock().streams.get(&session) {
            stream.session_ended.cancel();
        }
    }

    /// Ends the streams of sessions that are no longer live. The state view (`image`) is taken after the
    /// streams are listed. A session is committed before it is registered, so a session missing from
    /// the view has ended and is not just new.
    fn end_dead_sessions(&self, image: impl FnOnce() -> Option<StateImage>) {
        let streams: Vec<_> = self
            .lock()
            .streams
            .iter()
            .map(|(id, stream)| (*id, stream.epoch, stream.session_ended.clone()))
            .collect();
        let Some(image) = image() else {
            return;
        };
        for (session, epoch, session_ended) in streams {
            if !image.session_is_live(session, epoch) {
                session_ended.cancel();
            }
        }
    }

    /// Watches the state for ended sessions and changed assignments, until `stop` is cancelled.
    pub(crate) async fn watch_state(self: Arc<Self>, replica: Replica, stop: CancellationToken) {
        stop.run_until_cancelled(self.watch_state_forever(&replica)).await;
    }

    async fn watch_state_forever(&self, replica: &Replica) {
        // `waiting` says why the replica is not in a cluster yet, and is empty once it is.
        if replica.waiting().wait_for(String::is_empty).await.is_err() {
            return;
        }
        let image = || Some(replica.read_stale().ok()?.image);
        loop {
            let Some(image_now) = image() else {
                return;
            };
            let Ok(mut watcher) = replica.watch(image_now.revision().next()) else {
                sleep(WATCH_RETRY_DELAY).await;
                continue;
            };
            // Only the leader has session streams.
            watcher.set_background();
            let (now, history) = (image_now.revision(), recent_history(&image_now).await);
            self.pending_updates.begin(image_now, now, history);
            // Catch sessions that ended before the watch started.
            self.end_dead_sessions(image);
            loop {
                match self.process_changes(&mut watcher, image).await {
                    Ok(()) => {}
                    Err(WatchCancelled::Compacted { .. }) => break,
                    Err(WatchCancelled::Stopped) => return,
                }
            }
        }
    }

    /// Waits for the next change set, and processes all change sets up to the current state.
    async fn process_changes(
        &self,
        watcher: &mut Watcher,
        image: impl FnOnce() -> Option<StateImage>,
    ) -> Result<(), WatchCancelled> {
        let mut set = watcher.next().await?;
        // The image is at least as new as any change set that a watcher has received.
        let image = image().ok_or(WatchCancelled::Stopped)?;
        let mut updates = Vec::new();
        loop {
            log_health(&image, &set.changes);
            for change in &set.changes {
                if let Some(session) = ended_session(change) {
                    self.end_stream(session);
                }
                let affected = image.worker_updates(change).into_iter();
                updates.extend(affected.map(|(worker, update)| (set.revision, worker, update)));
            }
            if set.revision >= image.revision() {
                break;
            }
            set = watcher.next().await?;
        }
        self.pending_updates.record(updates, image, set.revision);
        Ok(())
    }
}

/// Finds each worker's last relevant change in the history that `image` retains.
async fn recent_history(image: &StateImage) -> RecentHistory {
    let oldest_retained = image.history_floor();
    let mut last_change = BTreeMap::new();
    for set in image.history(oldest_retained).into_iter().flatten() {
        for change in &set.changes {
            let affected = image.worker_updates(change).into_iter();
            last_change.extend(affected.map(|(worker, _)| (worker, set.revision)));
        }
        // The history may have many thousands of change sets.
        yield_now().await;
    }
    RecentHistory {
        start: Revision(oldest_retained.0.saturating_sub(1)),
        last_change,
    }
}

fn log_health(image: &StateImage, changes: &[Change]) {
    for new in image.health_transitions(changes) {
        tracing::info!(
            pool = new.pool,
            subject = new.subjects.join(", "),
            count = new.count,
            state = new.state,
            reason = new.reason,
            last_error = new.last_error,
            "health changed"
        );
    }
}

fn ended_session(change: &Change) -> Option<LeaseId> {
    if change.kind() != Some(ResourceKind::Session) || change.after.is_some() {
        return PoolView::ended_session(change);
    }
    match change.resource_before()? {
        Resource::Session(session) => Some(session.id),
        _ => None,
    }
}

impl Registration {
    pub(super) fn accept_probes(&self) -> Probes {
        let (probes, prober) = Probes::new();
        if let Some(stream) = self.registry.lock().streams.get_mut(&self.session)
            && stream.stream_id == self.stream_id
        {
            stream.prober = Some(prober);
        }
        probes
    }

    /// Whether the session has no newer stream.
    pub(crate) fn is_current(&self) -> bool {
        self.registry
            .lock()
            .streams
            .get(&self.session)
            .is_some_and(|stream| stream.stream_id == self.stream_id)
    }

    /// Returns whether this was still the session's current stream.
    pub(crate) fn unregister(&self) -> bool {
        let mut state = self.registry.lock();
        let is_current = state
            .streams
            .get(&self.session)
            .is_some_and(|stream| stream.stream_id == self.stream_id);
        if is_current {
            state.streams.remove(&self.session);
        }
        is_current
    }

    /// Handles a broken stream after unregistering. Marks the session as suspect if the worker caused the
    /// break and has not reconnected since.
    pub(crate) fn on_stream_broken(
        &self,
        connection: Option<Connection>,
        sessions: Sessions,
        replica: Replica,
    ) {
        let (registry, session) = (Arc::clone(&self.registry), self.session);
        registry.count_break(session, &sessions);
        let may_be_path = |connection: &Connection| registry.path_changes.may_explain_break(connection);
        if connection.as_ref().is_some_and(may_be_path) {
            tracing::info!(
                session = session.0,
                "a worker that goes through another replica lost its stream; its session keeps its TTL"
            );
            return;
        }
        let check = async move {
            if !worker_disconnected(connection).await {
                tracing::info!(
                    session = session.0,
                    "a worker is not responding; its session will expire by TTL"
                );
            } else if !registry.has_stream(session) {
                tracing::info!(session = session.0, "a worker's stream broke");
                registry.suspect_unless_path_is_blamed(session, &sessions);
                promote_standbys(&replica, session, |id| registry.prober(id)).await;
            }
        };
        // Without a runtime, the process is shutting down.
        if let Ok(runtime) = Handle::try_current() {
            self.registry.tasks.spawn_on(check, &runtime);
        }
    }
}

/// Whether the worker, or a proxy in between, closed the stream or its connection.
async fn worker_disconnected(connection: Option<Connection>) -> bool {
    let Some(connection) = connection else {
        return true;
    };
    let ended = timeout(CONNECTION_END_TIMEOUT, connection.wait_for_end()).await;
    // A timeout means that only the stream was closed.
    ended.is_err() || ended == Ok(EndReason::ClosedByClient)
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.unregister();
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::ServedConnection;
    use quorate_machine::Machine;

    use super::*;

    const SESSION: LeaseId = LeaseId(7);

    #[tokio::test(start_paused = true)]
    async fn worker_has_left_only_if_it_closed_the_stream_or_connection() {
        use EndReason::{ClosedByClient, ClosedByServer, TimedOut};
        let cases = [
            ("the worker closed the connection", Some(ClosedByClient), true),
            ("the worker did not respond", Some(TimedOut), false),
            ("the server closed the connection", Some(ClosedByServer), false),
            ("the worker closed only the stream", None, true),
        ];
        for (name, ended, want) in cases {
            let served = ServedConnection::new(None);
            let connection = Some(served.connection());
            let (left, _alive) = tokio::join!(worker_disconnected(connection), async {
                sleep(CONNECTION_END_TIMEOUT / 2).await;
                match ended {
                    Some(ended) => {
                        served.report_end(ended);
                        None
                    }
                    None => Some(served),
                }
            });
            assert_eq!(left, want, "{name}");
        }
        assert!(worker_disconnected(None).await, "the connection is unknown");
    }

    #[test]
    fn old_stream_does_not_unregister_its_replacement() {
        let registry = Arc::new(StreamRegistry::new(TaskTracker::new()));
        let old = registry.register(SESSION, Epoch(1));
        let new = registry.register(SESSION, Epoch(1));
        assert!(!old.unregister(), "the session has moved to the new stream");
        assert!(registry.has_stream(SESSION));
        assert!(new.unregister());
        assert!(!registry.has_stream(SESSION));
        assert!(!new.unregister(), "already unregistered");
        assert!(registry.lock().streams.is_empty());
    }

    #[test]
    fn dropping_a_registration_unregisters_its_stream() {
        let registry = Arc::new(StreamRegistry::new(TaskTracker::new()));
        drop(registry.register(SESSION, Epoch(1)));
        assert!(registry.lock().streams.is_empty());
    }

    #[test]
    fn ending_a_session_cancels_only_its_own_stream() {
        let registry = Arc::new(StreamRegistry::new(TaskTracker::new()));
        let (one, other) = (
            registry.register(SESSION, Epoch(1)),
            registry.register(LeaseId(8), Epoch(2)),
        );
        registry.end_stream(SESSION);
        registry.end_stream(LeaseId(9));
        assert_eq!(
            (
                one.session_ended.is_cancelled(),
                other.session_ended.is_cancelled()
            ),
            (true, false)
        );
        registry.end_dead_sessions(|| Some(Machine::genesis().image()));
        assert!(
            other.session_ended.is_cancelled(),
            "an empty state has no live sessions"
        );
    }
}
