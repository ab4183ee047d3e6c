//! Maps each worker session to its gRPC stream, and ends the stream once the session has ended.
//!
//! One task watches the state for all streams, and records in [`super::pending_updates`] which assignment
//! changes each worker must be sent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_coordinator::{LeaseId, PoolView, Resource, ResourceChange, ResourceKind, Session, WorkerId};
use quorate_machine::StateImage;
use quorate_replica::{Replica, WatchCancelled, Watcher};
use quorate_server::{Replacement, RequestLog};
use quorate_state::Change;
use quorate_types::{Epoch, Revision};
use tokio::sync::{Semaphore, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::pending_updates::{PendingUpdates, RecentHistory, Subscription};
use super::probes::{Prober, Probes, serve_planner};
use crate::run_history::RunHistory;

/// Keepalives are processed in batches at this interval, so that one ReadIndex round covers many of them,
/// which saves CPU. A request that follows a keepalive on the same stream waits as well.
const KEEPALIVE_BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// How many assignment messages are built concurrently. Each reads hundreds of records, and after a leader
/// change all workers may need one. Without this limit, building them would delay Raft's messages for seconds
/// and cause another election.
const CONCURRENT_UPDATES_MAX: usize = 1;

pub(crate) struct StreamRegistry {
    state: Mutex<State>,
    pub(super) pending_updates: Arc<PendingUpdates>,
    /// A stream holds a permit while it builds an assignment message.
    pub(super) update_permits: Arc<Semaphore>,
    started: Instant,
    pub(super) log: Arc<RequestLog>,
    pub(crate) run_history: RunHistory,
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
    client: Option<SocketAddr>,
    /// Only the streams of pools have one.
    prober: Option<Prober>,
}

/// Registers a stream for its session until it is dropped.
pub(crate) struct Registration {
    registry: Arc<StreamRegistry>,
    pub(crate) session: LeaseId,
    pub(crate) epoch: Epoch,
    /// A later stream has a higher one.
    pub(super) stream_id: u64,
    pub(crate) session_ended: CancellationToken,
}

impl StreamRegistry {
    pub(crate) fn new(log: Arc<RequestLog>) -> Self {
        Self {
            state: Mutex::default(),
            pending_updates: Arc::default(),
            update_permits: Arc::new(Semaphore::new(CONCURRENT_UPDATES_MAX)),
            started: Instant::now(),
            log,
            run_history: RunHistory::default(),
        }
    }

    pub(super) async fn next_keepalive_batch(&self) {
        let batches = self.started.elapsed().as_millis() / KEEPALIVE_BATCH_INTERVAL.as_millis();
        let batches = u32::try_from(batches).unwrap_or(u32::MAX);
        sleep_until(self.started + KEEPALIVE_BATCH_INTERVAL.saturating_mul(batches.saturating_add(1))).await;
    }

    /// Registers a session's stream, replacing its previous stream.
    pub(crate) fn register(
        self: &Arc<Self>,
        session: LeaseId,
        epoch: Epoch,
        client: Option<SocketAddr>,
    ) -> Registration {
        let mut state = self.lock();
        state.last_stream_id += 1;
        let (stream_id, session_ended) = (state.last_stream_id, CancellationToken::new());
        state.streams.insert(
            session,
            Stream {
                stream_id,
                epoch,
                session_ended: session_ended.clone(),
                client,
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

    /// The log line for a new session of `client` that replaces `old`. Build it first: the old stream ends with its session.
    pub(super) fn replacement(
        &self,
        old: Session,
        pool: Option<&str>,
        client: Option<SocketAddr>,
    ) -> Replacement {
        Replacement {
            session: old.id.0,
            worker: old.worker.name,
            pool: pool.map(str::to_owned),
            old_client: self.lock().streams.get(&old.id).and_then(|stream| stream.client),
            new_client: client,
        }
    }

    pub(super) fn prober(&self, session: LeaseId) -> Option<Prober> {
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
        self.state.lock()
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
        let mut row_moves = replica.row_moves();
        loop {
            let Some(image_now) = image() else {
                return;
            };
            let Ok(mut watcher) = replica.watch_without_limit(image_now.revision().next()) else {
                return;
            };
            // Only the leader has session streams.
            watcher.set_background();
            let began_at = replica.planning_time(&image_now);
            self.run_history.begin(began_at.unwrap_or(image_now.log_time()));
            let (now, history) = (image_now.revision(), recent_history(&image_now).await);
            self.pending_updates.begin(image_now, now, history);
            // Catch sessions that ended before the watch started.
            self.end_dead_sessions(image);
            loop {
                match self.process_changes(&mut watcher, &mut row_moves, image).await {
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
        row_moves: &mut watch::Receiver<()>,
        image: impl FnOnce() -> Option<StateImage>,
    ) -> Result<(), WatchCancelled> {
        let next = tokio::select! {
            biased;
            next = watcher.next() => Some(next?),
            Ok(()) = row_moves.changed() => None,
        };
        // The image is at least as new as any change set that a watcher has received.
        let image = image().ok_or(WatchCancelled::Stopped)?;
        let Some(mut set) = next else {
            self.pending_updates.refresh_image(image);
            return Ok(());
        };
        let mut updates = Vec::new();
        loop {
            log_health(&image, &set.changes, &self.log);
            self.run_history.record(&set.changes, image.log_time());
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

fn log_health(image: &StateImage, changes: &[Change], log: &RequestLog) {
    let transitions = image.health_transitions(changes).into_iter();
    for new in transitions.filter(|_| log.admits_health_line()) {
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
    /// Takes over the worker's updates. Fails if a newer stream has registered meanwhile: that one would renew the
    /// session, and never get an order.
    pub(super) fn subscribe(
        &self,
        worker: WorkerId,
        known_revision: Revision,
        min_revision: Revision,
    ) -> Result<Subscription, Status> {
        let state = self.registry.lock();
        if state.streams.get(&self.session).map(|stream| stream.stream_id) != Some(self.stream_id) {
            return Err(Status::unavailable("the session has a newer stream"));
        }
        Ok(self
            .registry
            .pending_updates
            .subscribe(worker, known_revision, min_revision))
    }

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
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.unregister();
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::Machine;

    use super::*;

    const SESSION: LeaseId = LeaseId(7);

    fn registry() -> Arc<StreamRegistry> {
        Arc::new(StreamRegistry::new(Arc::new(RequestLog::new(Default::default()))))
    }

    #[test]
    fn old_stream_does_not_unregister_its_replacement() {
        let registry = registry();
        let old = registry.register(SESSION, Epoch(1), None);
        let new = registry.register(SESSION, Epoch(1), None);
        assert!(!old.unregister(), "the session has moved to the new stream");
        assert!(registry.has_stream(SESSION));
        assert!(new.unregister());
        assert!(!registry.has_stream(SESSION));
        assert!(!new.unregister(), "already unregistered");
        assert!(registry.lock().streams.is_empty());
    }

    #[test]
    fn old_stream_does_not_take_the_updates_of_its_replacement() {
        let (registry, start) = (registry(), Revision(0));
        let history = RecentHistory {
            start,
            last_change: BTreeMap::new(),
        };
        registry
            .pending_updates
            .begin(Machine::genesis().image(), start, history);
        let [old, new] = [SESSION; 2].map(|session| registry.register(session, Epoch(1), None));
        let updates = new.subscribe(WorkerId(1), start, start).expect("it is current");
        assert!(old.subscribe(WorkerId(1), start, start).is_err());
        assert!(updates.take().is_some());
    }

    #[test]
    fn dropping_a_registration_unregisters_its_stream() {
        let registry = registry();
        drop(registry.register(SESSION, Epoch(1), None));
        assert!(registry.lock().streams.is_empty());
    }

    #[test]
    fn ending_a_session_cancels_only_its_own_stream() {
        let registry = registry();
        let (one, other) = (
            registry.register(SESSION, Epoch(1), None),
            registry.register(LeaseId(8), Epoch(2), None),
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
