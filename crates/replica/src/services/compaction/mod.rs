//! Compacts the history of etcd keys automatically.
//!
//! Every replica samples the revision, so that a new leader does not start the retention period again. Only
//! the leader proposes a compaction. While the quota is full, it does not wait until one is due.

mod compactor;

use std::future::Future;
use std::time::Duration;

use quorate_kv::{KvCommand, KvRejection};
use quorate_machine::{Command, Rejection};
use quorate_types::Revision;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tokio_util::sync::CancellationToken;

use crate::base::config::AutoCompaction;
use crate::base::leadership::Leadership;
use crate::requests::proposer::Proposer;
use crate::state::applied::AppliedState;
use compactor::Compactor;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const QUOTA_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The key history that is compacted. Tests replace it with a fake.
pub(crate) trait History: Send + Sync {
    fn revision(&self) -> Revision;
    fn compacted(&self) -> Revision;
    fn is_leader(&self) -> bool;
    fn is_full(&self) -> bool;
    /// Compacts to `revision`. Returns true on success, or if the history was already compacted that far.
    fn compact(&self, revision: Revision) -> impl Future<Output = bool> + Send;
}

/// Samples the revision until `stop`, and compacts while this replica leads.
pub(crate) async fn run(setting: AutoCompaction, history: impl History, stop: CancellationToken) {
    let mut compactor = Compactor::new(setting, history.revision());
    let mut ticks = interval_at(Instant::now() + compactor.interval(), compactor.interval());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let due = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = ticks.tick() => compactor.sample(history.revision(), history.is_leader()),
            () = sleep(QUOTA_CHECK_INTERVAL) => None,
        };
        let allowed = compactor.allowed(history.revision());
        let is_urgent = history.is_leader() && history.is_full() && allowed > history.compacted();
        let Some(target) = is_urgent.then_some(allowed).or(due) else {
            continue;
        };
        if target <= history.compacted() {
            compactor.record_compaction(target);
            continue;
        }
        tokio::select! {
            is_compacted = history.compact(target) => if is_compacted {
                compactor.record_compaction(target);
            },
            () = stop.cancelled() => return,
        }
    }
}

pub(crate) struct ReplicaHistory {
    pub(crate) applied_state: AppliedState,
    pub(crate) proposer: Proposer,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl History for ReplicaHistory {
    fn revision(&self) -> Revision {
        self.applied_state.image().kv_revision()
    }

    fn compacted(&self) -> Revision {
        self.applied_state.image().kv_compacted()
    }

    fn is_leader(&self) -> bool {
        self.leadership.borrow().serving
    }

    fn is_full(&self) -> bool {
        self.applied_state.kv_space().is_full()
    }

    async fn compact(&self, revision: Revision) -> bool {
        let command = Command::Kv(KvCommand::Compact { revision: revision.0 });
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        match self.proposer.propose(&command, None, deadline).await {
            Ok(result) => match result.outcome {
                Ok(_) => {
                    tracing::info!(revision = revision.0, "compacted the etcd key history");
                    true
                }
                Err(Rejection::Kv(KvRejection::Compacted { .. })) => true,
                Err(rejection) => {
                    tracing::debug!(refusal = %rejection, revision = revision.0, "could not compact the etcd key history");
                    false
                }
            },
            // The next sample retries.
            Err(error) => {
                tracing::debug!(%error, revision = revision.0, "could not compact the etcd key history");
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::sync::{Arc, Mutex};

    use tokio::time::{Instant, sleep};

    use super::*;

    /// The history of a key that is written once a second.
    struct FakeHistory {
        began: Instant,
        compacted: AtomicU64,
        is_leader: AtomicBool,
        is_full: AtomicBool,
        fails: AtomicBool,
        /// Each compaction request: seconds since the start, and the revision.
        requests: Mutex<Vec<(u64, u64)>>,
    }

    impl FakeHistory {
        fn new(is_leader: bool) -> Arc<Self> {
            Arc::new(Self {
                began: Instant::now(),
                compacted: AtomicU64::new(0),
                is_leader: is_leader.into(),
                is_full: false.into(),
                fails: false.into(),
                requests: Mutex::default(),
            })
        }

        fn requests(&self) -> Vec<(u64, u64)> {
            std::mem::take(&mut self.requests.lock().expect("no panic"))
        }
    }

    impl History for Arc<FakeHistory> {
        fn revision(&self) -> Revision {
            Revision(1 + self.began.elapsed().as_secs())
        }

        fn compacted(&self) -> Revision {
            Revision(self.compacted.load(Ordering::Relaxed))
        }

        fn is_leader(&self) -> bool {
            self.is_leader.load(Ordering::Relaxed)
        }

        fn is_full(&self) -> bool {
            self.is_full.load(Ordering::Relaxed)
        }

        async fn compact(&self, revision: Revision) -> bool {
            let request = (self.began.elapsed().as_secs(), revision.0);
            self.requests.lock().expect("no panic").push(request);
            let fails = self.fails.load(Ordering::Relaxed);
            if !fails {
                self.compacted.store(revision.0, Ordering::Relaxed);
            }
            !fails
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_compacts_what_is_older_than_the_retention() {
        let (leader, follower) = (FakeHistory::new(true), FakeHistory::new(false));
        let stop = CancellationToken::new();
        let retention = Duration::from_secs(20);
        let setting = AutoCompaction::Periodic { retention };
        let spawned = [&leader, &follower].map(|fake| {
            let (history, stop) = (Arc::clone(fake), stop.clone());
            tokio::spawn(run(setting, history, stop))
        });
        // Samples are two seconds apart, so an odd number of seconds ends between two of them.
        sleep(Duration::from_secs(61)).await;
        assert_eq!(leader.requests(), [(20, 1), (40, 19), (60, 39)]);
        assert_eq!(follower.requests(), [], "a follower must not compact");

        // The follower takes over with its own samples, and does not repeat the old leader's compaction.
        leader.is_leader.store(false, Ordering::Relaxed);
        follower.is_leader.store(true, Ordering::Relaxed);
        follower.compacted.store(39, Ordering::Relaxed);
        sleep(Duration::from_secs(20)).await;
        assert_eq!(leader.requests(), []);
        assert_eq!(follower.requests(), [(62, 41)]);

        // A failed compaction is retried at the next sample, with a newer target revision.
        follower.fails.store(true, Ordering::Relaxed);
        sleep(Duration::from_secs(4)).await;
        follower.fails.store(false, Ordering::Relaxed);
        sleep(Duration::from_secs(20)).await;
        assert_eq!(follower.requests(), [(82, 61), (84, 63), (86, 65)]);
        stop.cancel();
        for task in spawned {
            task.await.expect("no panic");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_quota_compacts_as_soon_as_the_retention_allows() {
        let retention = Duration::from_secs(20);
        for (setting, want) in [
            (
                AutoCompaction::Periodic { retention },
                [(20, 1), (22, 3), (24, 5)],
            ),
            (
                AutoCompaction::Revisions { keep: 22 },
                [(22, 1), (23, 2), (24, 3)],
            ),
        ] {
            let (leader, follower) = (FakeHistory::new(true), FakeHistory::new(false));
            for history in [&leader, &follower] {
                history.is_full.store(true, Ordering::Relaxed);
                tokio::spawn(run(setting, Arc::clone(history), CancellationToken::new()));
            }
            sleep(Duration::from_millis(24_500)).await;
            assert_eq!(leader.requests(), want);
            assert_eq!(follower.requests(), []);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_revisions_are_kept() {
        let leader = FakeHistory::new(true);
        let stop = CancellationToken::new();
        let setting = AutoCompaction::Revisions { keep: 400 };
        let task = tokio::spawn(run(setting, Arc::clone(&leader), stop.clone()));
        sleep(Duration::from_secs(901)).await;
        assert_eq!(leader.requests(), [(600, 201), (900, 501)]);
        stop.cancel();
        task.await.expect("no panic");
    }
}
