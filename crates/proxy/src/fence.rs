//! Fencing: computes when the proxy's child process must be killed, so that it is dead before any of its
//! leases can expire.
//!
//! The proxy grants each lease with the short TTL of `--fence-ttl`. It keeps renewing the lease while the
//! child sends keepalives within the TTL that the child requested. A lease lasts at least one TTL after a
//! confirmed renewal was sent, even across elections. The deadline is the earliest such expiry, minus a
//! margin.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
};
use quorate_etcd::limits::LEASE_TTL_S_MIN;
use quorate_host::entropy;
use quorate_replica::fenced_lease_id;
use quorate_types::limits::KV_LEASE_TTL_S_MAX;
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};
use tonic::Status;

use crate::call::CallKind;
use crate::caller::Caller;
use crate::grpc::{self, LEASE_GRANT, LEASE_KEEP_ALIVE};
use crate::limits::RENEWED_CHILD_LEASES_MAX;
use crate::upstream::Upstream;

const RENEWALS_PER_TTL: u32 = 10;
/// The child may run for this fraction of the TTL. The rest allows for clock drift and the time to kill it.
const USABLE_FRACTION: f64 = 0.8;

pub(crate) struct Fence {
    pub(crate) ttl: Duration,
    upstream: Arc<Upstream>,
    leases: Mutex<BTreeMap<i64, Lease>>,
    /// When to kill the child; `None` while it has no lease. An expired deadline never changes again.
    deadline: watch::Sender<Option<Instant>>,
}

struct Lease {
    requested_ttl: Duration,
    granted_at: Instant,
    last_keepalive: Option<Instant>,
    /// The credentials with which the proxy renews the lease.
    caller: Caller,
    deadline: Instant,
}

impl Fence {
    pub(crate) fn new(ttl: Duration, upstream: Arc<Upstream>) -> Self {
        Self {
            ttl,
            upstream,
            leases: Mutex::default(),
            deadline: watch::Sender::new(None),
        }
    }

    pub(crate) fn kill_deadlines(&self) -> watch::Receiver<Option<Instant>> {
        self.deadline.subscribe()
    }

    pub(crate) async fn grant(
        self: &Arc<Self>,
        caller: &Caller,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        if request.id != 0 {
            let message = "quorate proxy --fence-ttl chooses the ids of leases; ask for the id 0";
            return Err(Status::invalid_argument(message));
        }
        if self.leases().len() >= RENEWED_CHILD_LEASES_MAX {
            return Err(grpc::too_many_requests());
        }
        // The id's prefix tells the leader never to shorten or extend this lease.
        let id = fenced_lease_id(entropy::random_u64());
        let ttl = self.ttl.as_secs().cast_signed();
        let (grant, sent) = (LeaseGrantRequest { id, ttl }, Instant::now());
        let granted = self.upstream.unary(caller, CallKind::Write, LEASE_GRANT, &grant);
        let mut response: LeaseGrantResponse = granted.await?;
        // After a slow grant, renew at once, or the deadline could expire before the first renewal.
        let deadline = if sent.elapsed() < self.renewal_timeout() {
            kill_deadline(sent, response.ttl)
        } else {
            self.renew(id, caller.clone()).await?
        };
        let requested_s = u64::try_from(request.ttl).unwrap_or(0);
        let requested_s = requested_s.clamp(LEASE_TTL_S_MIN, KV_LEASE_TTL_S_MAX);
        let lease = Lease {
            requested_ttl: Duration::from_secs(requested_s),
            granted_at: Instant::now(),
            last_keepalive: None,
            caller: caller.clone(),
            deadline: deadline.ok_or_else(grpc::timed_out)?,
        };
        self.update(|leases| leases.insert(id, lease));
        tokio::spawn(Arc::clone(self).keep_alive(id));
        response.ttl = requested_s.cast_signed();
        Ok(response)
    }

    /// Records the child's keepalive, and rewrites the response to show the TTL that it requested.
    pub(crate) fn record_keepalive(&self, response: &mut LeaseKeepAliveResponse, caller: &Caller) {
        if let Some(lease) = self.leases().get_mut(&response.id).filter(|_| response.ttl > 0) {
            (lease.last_keepalive, lease.caller) = (Some(Instant::now()), caller.clone());
            response.ttl = lease.requested_ttl.as_secs().cast_signed();
        }
    }

    pub(crate) fn untrack(&self, id: i64) {
        self.update(|leases| leases.remove(&id));
    }

    pub(crate) fn untrack_all(&self) {
        self.update(BTreeMap::clear);
    }

    /// Gets the child killed by moving the deadline to now. Does nothing if the child has no lease.
    pub(crate) fn kill_child(&self, reason: &str) {
        if self.deadline.borrow().is_some() && self.set_deadline(Some(Instant::now())) {
            tracing::error!("killing the program: {reason}");
        }
    }

    fn leases(&self) -> MutexGuard<'_, BTreeMap<i64, Lease>> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update<T>(&self, change: impl FnOnce(&mut BTreeMap<i64, Lease>) -> T) -> T {
        let mut leases = self.leases();
        let result = change(&mut leases);
        self.set_deadline(leases.values().map(|lease| lease.deadline).min());
        result
    }

    /// Sets the deadline, unless it has already expired. Returns whether it changed.
    fn set_deadline(&self, new: Option<Instant>) -> bool {
        self.deadline.send_if_modified(|deadline| {
            let has_passed = deadline.is_some_and(|deadline| deadline <= Instant::now());
            !has_passed && std::mem::replace(deadline, new) != new
        })
    }

    fn renewal_timeout(&self) -> Duration {
        self.ttl / 3
    }

    /// Returns the new deadline, or `None` if the lease is gone.
    async fn renew(&self, id: i64, mut caller: Caller) -> Result<Option<Instant>, Status> {
        let (request, sent) = (LeaseKeepAliveRequest { id }, Instant::now());
        caller.deadline = None;
        let renewed = self
            .upstream
            .unary(&caller, CallKind::Read, LEASE_KEEP_ALIVE, &request);
        let renewed = timeout(self.renewal_timeout(), renewed).await;
        let response: LeaseKeepAliveResponse = renewed.map_err(|_| grpc::timed_out())??;
        Ok(kill_deadline(sent, response.ttl))
    }

    /// Renews a lease until it is untracked, gone, or past the TTL that the child asked for.
    async fn keep_alive(self: Arc<Self>, id: i64) {
        let mut sent = Instant::now();
        loop {
            sleep_until((sent + self.ttl / RENEWALS_PER_TTL).into()).await;
            sent = Instant::now();
            let found = self.leases().get(&id).map(|lease| {
                let idle = lease.last_keepalive.unwrap_or(lease.granted_at).elapsed();
                (lease.caller.clone(), idle > lease.requested_ttl)
            });
            let Some((caller, has_expired)) = found else {
                return;
            };
            if has_expired {
                return self.revoke(id, caller).await;
            }
            match self.renew(id, caller).await {
                Ok(Some(deadline)) => {
                    self.update(|leases| leases.get_mut(&id).map(|lease| lease.deadline = deadline));
                }
                Ok(None) => {
                    if self
                        .leases()
                        .get(&id)
                        .is_some_and(|lease| lease.last_keepalive.is_some())
                    {
                        self.kill_child("one of its leases was revoked");
                    }
                    return self.untrack(id);
                }
                Err(status) => {
                    tracing::warn!(
                        lease = id,
                        error = status.message(),
                        "could not renew a fenced lease"
                    );
                }
            }
        }
    }

    async fn revoke(&self, id: i64, mut caller: Caller) {
        self.untrack(id);
        caller.deadline = None;
        // If this fails, the lease expires after the fencing TTL.
        let _ = self.upstream.revoke(&caller, id).await;
    }
}

/// The kill deadline for a grant or renewal sent at `sent`. `ttl_s` is the TTL that the cluster granted.
fn kill_deadline(sent: Instant, ttl_s: i64) -> Option<Instant> {
    let ttl_s = u64::try_from(ttl_s).ok().filter(|ttl_s| *ttl_s > 0)?;
    Some(sent + Duration::from_secs(ttl_s).mul_f64(USABLE_FRACTION))
}
