//! Tracks the leases that the proxy's child process was granted and renews, to revoke them when it exits.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use quorate_etcd::proxy::REQUIRED_LEASES_MAX;
use quorate_replica::is_fenced;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use crate::caller::Caller;
use crate::connection::DisconnectSignal;
use crate::limits::CHILD_LEASES_MAX;
use crate::upstream::Upstream;

/// Time to wait for a lease holder's connection to close. If it stays open, the holder is not the child.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);
const REVOCATIONS_IN_FLIGHT_MAX: usize = 256;
/// Heartbeats can keep a fenced lease for this many TTLs after a keepalive: idle, frozen and then suspended.
const FENCED_TTLS_MAX: i64 = 4;
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A map from lease ids whose entries expire with their leases.
pub(crate) struct LeaseMap<T> {
    entries: BTreeMap<i64, (Instant, T)>,
    last_sweep: Instant,
}

impl<T> Default for LeaseMap<T> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            last_sweep: Instant::now(),
        }
    }
}

impl<T> LeaseMap<T> {
    /// Records the TTL of a grant or a renewal. A TTL of zero means that the lease is gone.
    pub(crate) fn set(&mut self, lease: i64, ttl_s: i64, value: T) {
        let now = Instant::now();
        if now - self.last_sweep >= SWEEP_INTERVAL {
            self.last_sweep = now;
            self.entries.retain(|_, (expiry, _)| *expiry > now);
        }
        let ttl = u64::try_from(ttl_s).ok().filter(|ttl_s| *ttl_s > 0);
        match ttl.and_then(|ttl_s| now.checked_add(Duration::from_secs(ttl_s))) {
            Some(expiry) => self.entries.insert(lease, (expiry, value)),
            None => self.entries.remove(&lease),
        };
    }

    pub(crate) fn live(&self) -> impl Iterator<Item = (i64, &T)> {
        let now = Instant::now();
        let live = self.entries.iter().filter(move |(_, (expiry, _))| *expiry > now);
        live.map(|(lease, (_, value))| (*lease, value))
    }
}

/// The client that renewed a lease last.
#[derive(Clone)]
struct Holder {
    caller: Caller,
    disconnect: DisconnectSignal,
}

#[derive(Default)]
pub(crate) struct ChildLeases {
    /// When each lease was last granted or renewed. Its TTL does not say when it ends, because a lease outlives
    /// a pause of the store.
    granted: Mutex<BTreeMap<i64, Instant>>,
    /// Those of `granted` that a client keeps alive.
    kept: Mutex<LeaseMap<Holder>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl ChildLeases {
    pub(crate) fn on_granted(&self, lease: i64) {
        let mut leases = lock(&self.granted);
        if leases.len() >= CHILD_LEASES_MAX {
            let mut times: Vec<Instant> = leases.values().copied().collect();
            let (_, median, _) = times.select_nth_unstable(CHILD_LEASES_MAX / 2);
            leases.retain(|_, used| *used > *median);
        }
        leases.insert(lease, Instant::now());
    }

    pub(crate) fn on_renewed(&self, lease: i64, ttl_s: i64, caller: &Caller, disconnect: &DisconnectSignal) {
        let mut leases = lock(&self.granted);
        if leases.remove(&lease).is_some() {
            let (caller, disconnect) = (caller.clone(), disconnect.clone());
            let ttl_s = if is_fenced(lease) {
                ttl_s.saturating_mul(FENCED_TTLS_MAX)
            } else {
                ttl_s
            };
            if ttl_s > 0 {
                leases.insert(lease, Instant::now());
            }
            lock(&self.kept).set(lease, ttl_s, Holder { caller, disconnect });
        }
    }

    /// Removes a lease, because another client may be granted the same id afterwards.
    pub(crate) fn on_revoked(&self, lease: i64) {
        lock(&self.granted).remove(&lease);
        lock(&self.kept).entries.remove(&lease);
    }

    /// The leases that a write of the program requires.
    pub(crate) fn required_leases(&self) -> Vec<i64> {
        lock(&self.kept)
            .live()
            .map(|(lease, _)| lease)
            .take(REQUIRED_LEASES_MAX)
            .collect()
    }

    /// Revokes the leases whose holders have disconnected, each with its holder's login.
    pub(crate) async fn revoke_all(&self, upstream: &Upstream) {
        let held: Vec<(i64, Holder)> = {
            let leases = lock(&self.kept);
            leases
                .live()
                .map(|(lease, holder)| (lease, holder.clone()))
                .collect()
        };
        let now = Instant::now();
        let revoke = |(id, mut holder): (i64, Holder)| async move {
            if timeout_at(now + DISCONNECT_TIMEOUT, holder.disconnect.triggered())
                .await
                .is_err()
            {
                return;
            }
            holder.caller.deadline = Some(now + REVOKE_TIMEOUT);
            match upstream.revoke(&holder.caller, id).await {
                Ok(()) => tracing::info!(lease = id, "revoked a lease of the program"),
                Err(status) if status.code() == Code::NotFound => {}
                Err(status) => tracing::warn!(
                    lease = id,
                    error = status.message(),
                    "could not revoke a lease of the program"
                ),
            }
        };
        stream::iter(held)
            .for_each_concurrent(REVOCATIONS_IN_FLIGHT_MAX, revoke)
            .await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn renew(leases: &ChildLeases, lease: i64) {
        leases.on_renewed(
            lease,
            8,
            &Caller::new(http::HeaderMap::new()),
            &DisconnectSignal::default(),
        );
    }

    #[tokio::test(start_paused = true)]
    async fn leases_that_survive_a_long_pause_still_belong_to_the_program() {
        let leases = ChildLeases::default();
        leases.on_granted(1);
        leases.on_granted(2);
        advance(Duration::from_secs(3_600)).await;
        (1..=3).for_each(|lease| renew(&leases, lease));
        assert_eq!(leases.required_leases(), [1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_leases_make_room_for_new_ones() {
        let (leases, last) = (ChildLeases::default(), CHILD_LEASES_MAX as i64 + 1);
        (1..last).for_each(|lease| leases.on_granted(lease));
        advance(Duration::from_secs(1)).await;
        renew(&leases, 1);
        leases.on_granted(last);
        assert_eq!(lock(&leases.granted).keys().collect::<Vec<_>>(), [&1, &last]);
    }
}
