//! Maps each session to its stream, and ends the stream as soon as the session is replaced, closed or expired.
//!
//! A broken stream marks its session as suspect only if all of these hold:
//!
//! - The session has no newer stream, so a worker that has already reconnected is not affected.
//! - This replica is the leader and is not stopping. Otherwise the break says nothing about the worker.
//! - The server did not close the connection for silence. That worker may just be slow, and keeps its TTL.
//!
//! Each change set is read once for all streams, and also feeds [`super::pending_updates`]. There is at most
//! one entry for each open stream.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_host::{Connection, Ended};
use quorate_replica::machine::{Change, Image, LeaseId, Resource, ResourceKind};
use quorate_replica::{Cancelled, Replica, Sessions, Watcher};
use quorate_types::{Epoch, Revision};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::pending_updates::{PendingUpdates, RecentHistory};

/// When all seats of watchers are taken, the follower asks again after this.
const SEAT_RETRY: Duration = Duration::from_secs(1);
/// The streams of a connection that ends are dropped first, and how it ended is known within this. Later it lives on, and its client gave up
/// that one stream.
const END_IS_KNOWN_WITHIN: Duration = Duration::from_millis(20);

/// Keep-alives are answered at such moments, all that have come since the last one at once: one proof that this
/// replica leads does for all of them. What a worker says right after a keep-alive waits as long. 3,000 sessions took 0.61 cores of the three replicas before, and 0.49 since.
const ANSWERED_EVERY: Duration = Duration::from_millis(20);

/// Messages about work that are put together at once. Each reads hundreds of rows, and all workers may wait for one, as after a change of leader: the
/// group's own messages would stand behind theirs for seconds, and the next leader be elected.
const TOLD_AT_ONCE: usize = 1;

/// The open session streams of this replica.
#[derive(Debug)]
pub(crate) struct Attachments {
    state: Mutex<State>,
    pub(super) pending_updates: Arc<PendingUpdates>,
    /// Whoever puts together a message about work holds one of these.
    pub(super) turns: Arc<Semaphore>,
    began: Instant,
    /// Whoever owns them joins what judges breaks.
    tasks: TaskTracker,
}

#[derive(Debug, Default)]
struct State {
    last_number: u64,
    streams: BTreeMap<LeaseId, Stream>,
}

#[derive(Debug)]
struct Stream {
    number: u64,
    epoch: Epoch,
    over: CancellationToken,
}

/// Registers a stream for its session until it is dropped.
#[derive(Debug)]
pub(crate) struct Attachment {
    all: Arc<Attachments>,
    pub(crate) session: LeaseId,
    pub(crate) epoch: Epoch,
    number: u64,
    /// The session is over.
    pub(crate) over: CancellationToken,
}

impl Default for Attachments {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            pending_updates: Arc::default(),
            turns: Arc::new(Semaphore::new(TOLD_AT_ONCE)),
            began: Instant::now(),
            tasks: TaskTracker::new(),
        }
    }
}

impl Attachments {
    /// Judges breaks among `tasks`.
    pub(crate) fn new(tasks: TaskTracker) -> Self {
        Self {
            tasks,
            ..Self::default()
        }
    }

    /// Waits for the next moment at which keep-alives are answered.
    pub(super) async fn answering(&self) {
        let answered = self.began.elapsed().as_millis() / ANSWERED_EVERY.as_millis();
        let answered = u32::try_from(answered).unwrap_or(u32::MAX);
        sleep_until(self.began + ANSWERED_EVERY.saturating_mul(answered.saturating_add(1))).await;
    }

    /// Hangs a session on a stream; one that carried it before loses it.
    pub(crate) fn attach(self: &Arc<Self>, session: LeaseId, epoch: Epoch) -> Attachment {
        let mut state = self.lock();
        state.last_number += 1;
        let (number, over) = (state.last_number, CancellationToken::new());
        state.streams.insert(
            session,
            Stream {
                number,
                epoch,
                over: over.clone(),
            },
        );
        Attachment {
            all: Arc::clone(self),
            session,
            epoch,
            number,
            over,
        }
    }

    /// Whether a stream carries a session.
    pub(crate) fn has(&self, session: LeaseId) -> bool {
        self.lock().streams.contains_key(&session)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, session: LeaseId) {
        if let Some(stream) = self.lock().streams.get(&session) {
            stream.over.cancel();
        }
    }

    /// Ends the streams of sessions that are over. `image` is asked for only when it is known which to look for: every
    /// session is in the state by the time it is attached, so one that is missing then is over and not merely new.
    fn compare(&self, image: impl FnOnce() -> Option<Image>) {
        let streams = self
            .lock()
            .streams
            .iter()
            .map(|(id, stream)| (*id, stream.epoch, stream.over.clone()))
            .collect();
        let streams: Vec<(LeaseId, Epoch, CancellationToken)> = streams;
        let Some(image) = image() else {
            return;
        };
        for (session, epoch, over) in streams {
            if !image.session_is_live(session, epoch) {
                over.cancel();
            }
        }
    }

    /// Follows the sessions that end, until `stop`.
    pub(crate) async fn follow(self: Arc<Self>, replica: Replica, stop: CancellationToken) {
        tokio::select! {
            () = self.follow_forever(&replica) => {}
            () = stop.cancelled() => {}
        }
    }

    async fn follow_forever(&self, replica: &Replica) {
        if replica.waiting().wait_for(String::is_empty).await.is_err() {
            return;
        }
        let image = || Some(replica.read_stale().ok()?.image);
        loop {
            let Some(image_now) = image() else {
                return;
            };
            let Ok(mut watcher) = replica.watch(image_now.revision().next()) else {
                sleep(SEAT_RETRY).await;
                continue;
            };
            let (now, past) = (image_now.revision(), past(&image_now).await);
            self.pending_updates.begin(image_now, now, past);
            // What ended before the watch began.
            self.compare(image);
            loop {
                match self.hear(&mut watcher, image).await {
                    Ok(()) => {}
                    Err(Cancelled::Compacted { .. }) => break,
                    Err(Cancelled::Stopped) => return,
                }
            }
        }
    }

    /// Waits for the next changes, and hears all up to a state that has them.
    async fn hear(
        &self,
        watcher: &mut Watcher,
        image: impl FnOnce() -> Option<Image>,
    ) -> Result<(), Cancelled> {
        let mut set = watcher.next().await?;
        // Readers see at least what a watcher is given.
        let image = image().ok_or(Cancelled::Stopped)?;
        let mut news = Vec::new();
        loop {
            for change in &set.changes {
                ended(change).into_iter().for_each(|session| self.end(session));
                let heard = image.work_news(change).into_iter();
                news.extend(heard.map(|(worker, heard)| (set.revision, worker, heard)));
            }
            if set.revision >= image.revision() {
                break;
            }
            set = watcher.next().await?;
        }
        self.pending_updates.hear(news, image, set.revision);
        Ok(())
    }
}

/// Which workers had news of their work in the changes that a state remembers.
async fn past(image: &Image) -> RecentHistory {
    let floor = image.history_floor();
    let mut last = BTreeMap::new();
    for set in image.history(floor).into_iter().flatten() {
        for change in &set.changes {
            let heard = image.work_news(change).into_iter();
            last.extend(heard.map(|(worker, _)| (worker, set.revision)));
        }
        // There may be many thousands.
        yield_now().await;
    }
    RecentHistory {
        after: Revision(floor.0.saturating_sub(1)),
        last,
    }
}

/// The session that a change ends.
fn ended(change: &Change) -> Option<LeaseId> {
    if change.kind() != Some(ResourceKind::Session) || change.after.is_some() {
        return None;
    }
    match change.resource_before()? {
        Resource::Session(session) => Some(session.id),
        _ => None,
    }
}

impl Attachment {
    /// Lets go; says whether the session was still on this stream.
    pub(crate) fn detach(&self) -> bool {
        let mut state = self.all.lock();
        let is_ours = state
            .streams
            .get(&self.session)
            .is_some_and(|stream| stream.number == self.number);
        if is_ours {
            state.streams.remove(&self.session);
        }
        is_ours
    }

    /// The stream broke, and the session let go of it: makes the session suspect if that was the worker's doing, and if it does not come back
    /// meanwhile.
    pub(crate) fn broke(&self, connection: Option<Connection>, sessions: Sessions) {
        let (all, session) = (Arc::clone(&self.all), self.session);
        let judge = async move {
            if !worker_left(connection).await {
                tracing::info!(
                    session = session.0,
                    "a worker is not responding; its session will expire by TTL"
                );
            } else if !all.has(session) {
                tracing::info!(session = session.0, "a worker's stream broke");
                sessions.suspect(session);
            }
        };
        // Without a runtime everything is over.
        if let Ok(runtime) = Handle::try_current() {
            self.all.tasks.spawn_on(judge, &runtime);
        }
    }
}

/// Whether a stream broke because the worker, or what stands between, ended it or its connection.
async fn worker_left(connection: Option<Connection>) -> bool {
    let Some(connection) = connection else {
        return true;
    };
    let ended = timeout(END_IS_KNOWN_WITHIN, connection.ended()).await;
    ended.is_err() || ended == Ok(Ended::Broken)
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.detach();
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::ServedConnection;
    use quorate_replica::machine::Machine;

    use super::*;

    const S: LeaseId = LeaseId(7);

    #[tokio::test(start_paused = true)]
    async fn only_a_worker_that_went_away_has_left() {
        let cases = [
            ("it ended the connection", Some(Ended::Broken), true),
            ("it did not answer", Some(Ended::Silent), false),
            ("we closed the connection", Some(Ended::Closed), false),
            ("it ended the stream alone", None, true),
        ];
        for (name, ended, want) in cases {
            let served = ServedConnection::new(None);
            let connection = Some(served.connection());
            let (left, _alive) = tokio::join!(worker_left(connection), async {
                sleep(END_IS_KNOWN_WITHIN / 2).await;
                match ended {
                    Some(ended) => {
                        served.ended(ended);
                        None
                    }
                    None => Some(served),
                }
            });
            assert_eq!(left, want, "{name}");
        }
        assert!(worker_left(None).await, "nobody knows the connection");
    }

    #[test]
    fn a_session_that_moved_on_is_not_let_go_by_its_old_stream() {
        let all = Arc::new(Attachments::default());
        let old = all.attach(S, Epoch(1));
        let new = all.attach(S, Epoch(1));
        assert!(!old.detach(), "it is on the new stream");
        assert!(all.has(S));
        assert!(new.detach());
        assert!(!all.has(S));
        assert!(!new.detach(), "once");
        assert!(all.lock().streams.is_empty());
    }

    #[test]
    fn dropping_lets_go() {
        let all = Arc::new(Attachments::default());
        drop(all.attach(S, Epoch(1)));
        assert!(all.lock().streams.is_empty());
    }

    #[test]
    fn the_end_of_a_session_reaches_its_stream_and_no_other() {
        let all = Arc::new(Attachments::default());
        let (one, other) = (all.attach(S, Epoch(1)), all.attach(LeaseId(8), Epoch(2)));
        all.end(S);
        all.end(LeaseId(9));
        assert_eq!(
            (one.over.is_cancelled(), other.over.is_cancelled()),
            (true, false)
        );
        all.compare(|| Some(Machine::genesis().image()));
        assert!(other.over.is_cancelled(), "no session is in an empty state");
    }
}
