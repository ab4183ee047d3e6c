//! Finds a state that is current enough to authorise a request.
//!
//! The local state of a replica that is joining, restarting or lagging can miss `auth enable`, or a
//! revocation. Only a read barrier (a ReadIndex round) proves that the state is current.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_kv::KV_ROOT;
use quorate_machine::StateImage;
use quorate_replica::Unavailable;
use tokio::time::{Instant, sleep_until};

use crate::replica_api::ReplicaApi;

/// How long after a barrier the local state may authorise reads and new watches. This is safe, because a
/// client whose permission was just revoked gains nothing: a read returns only data from the state that
/// permitted it, and a watch ends when this replica applies the revocation.
pub(super) const BARRIER_VALID_FOR: Duration = Duration::from_millis(250);
/// How long barriers must have failed before an unconfirmed state is used. By then a restarted replica has
/// heard from a reachable leader, and knows whether it is behind.
pub(super) const FALLBACK_AFTER: Duration = Duration::from_secs(1);
/// Once the fallback is in use, each request still tries a barrier for this long first.
const BARRIER_RETRY_FOR: Duration = Duration::from_millis(50);

/// A state for a request that does not have to be linearizable.
pub(crate) struct RecentState {
    pub(crate) image: StateImage,
    /// False if no leader could be reached to confirm it.
    pub(crate) is_confirmed: bool,
}

/// The outcome of a replica's latest read barriers.
#[derive(Default)]
pub(super) struct Freshness(Mutex<Barriers>);

#[derive(Default)]
struct Barriers {
    /// When the latest successful barrier began.
    last_success: Option<Instant>,
    /// When requests began to wait for the next successful barrier.
    waiting_since: Option<Instant>,
}

impl Freshness {
    /// A state that includes everything acknowledged before this call.
    pub(super) async fn current<R: ReplicaApi>(
        &self,
        replica: &R,
        deadline: Instant,
    ) -> Result<StateImage, Unavailable> {
        let began = Instant::now();
        let image = replica.read(deadline).await?;
        let mut barriers = self.barriers();
        barriers.last_success = barriers.last_success.max(Some(began));
        barriers.waiting_since = None;
        Ok(image)
    }

    /// Whether the state has been current at some time since this replica started.
    pub(super) fn has_caught_up(&self) -> bool {
        self.barriers().last_success.is_some()
    }

    /// A state that was current within [`BARRIER_VALID_FOR`].
    pub(super) async fn recent<R: ReplicaApi>(
        &self,
        replica: &R,
        deadline: Instant,
    ) -> Result<StateImage, Unavailable> {
        if self.has_recent_barrier() {
            replica.read_stale()
        } else {
            self.current(replica, deadline).await
        }
    }

    /// Like [`Self::recent`], but a cluster that does not use authentication stays readable without a leader.
    pub(super) async fn recent_or_local<R: ReplicaApi>(
        &self,
        replica: &R,
        deadline: Instant,
    ) -> Result<RecentState, Unavailable> {
        let confirmed = |image| RecentState {
            image,
            is_confirmed: true,
        };
        if !self.has_recent_barrier() && fallback_state(replica).is_some() {
            let now = Instant::now();
            let fallback_at = *self.barriers().waiting_since.get_or_insert(now) + FALLBACK_AFTER;
            let give_up_at = fallback_at.max(now + BARRIER_RETRY_FOR).min(deadline);
            if let Ok(image) = self.current(replica, give_up_at).await {
                return Ok(confirmed(image));
            }
            // Wait for the full `FALLBACK_AFTER`, or a client could force the fallback with a short deadline.
            if fallback_at <= deadline {
                sleep_until(fallback_at).await;
                if let Some(image) = fallback_state(replica) {
                    return Ok(RecentState {
                        image,
                        is_confirmed: false,
                    });
                }
            }
        }
        self.recent(replica, deadline).await.map(confirmed)
    }

    fn has_recent_barrier(&self) -> bool {
        let last_success = self.barriers().last_success;
        last_success.is_some_and(|began| began.elapsed() < BARRIER_VALID_FOR)
    }

    fn barriers(&self) -> MutexGuard<'_, Barriers> {
        self.0.lock()
    }
}

/// The local state, for use without a leader. `None` if it is known to be old, or if it has the root user:
/// authentication may then have been enabled since.
fn fallback_state<R: ReplicaApi>(replica: &R) -> Option<StateImage> {
    if replica.is_behind() {
        return None;
    }
    let image = replica.read_stale().ok()?;
    (!has_root(&image)).then_some(image)
}

pub(super) fn has_root(image: &StateImage) -> bool {
    image.kv_auth().user(KV_ROOT).is_some()
}
