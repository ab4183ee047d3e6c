//! Fencing: computes when the proxy's program must be suspended, so that it never runs after one of its leases
//! has ended. docs/internals/proxy.md describes the protocol.
//!
//! The proxy sends heartbeats for each lease while the program keeps it alive. After a confirmed heartbeat was
//! sent, no leader ends the lease within the fence's TTL, or within its own TTL if that is less.

mod declared_keys;
mod program;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::HeaderValue;
use parking_lot::Mutex;
use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse};
use quorate_etcd::limits::LEASE_TTL_S_MIN;
use quorate_etcd::proxy::{
    FENCED_PROGRAM_HEADER, HEARTBEAT_PATH, HeartbeatRequest, HeartbeatResponse, LEASE_SECRET_HEADER,
};
use quorate_host::entropy;
use quorate_replica::FencedProgram;
use quorate_types::limits::KV_LEASE_TTL_S_MAX;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::call::CallKind;
use crate::caller::Caller;
use crate::client_activity::ClientActivity;
use crate::grpc::{self, LEASE_GRANT};
use crate::limits::RENEWED_CHILD_LEASES_MAX;
use crate::upstream::Upstream;
use declared_keys::DeclaredKeys;
use program::Program;

const HEARTBEATS_PER_TTL: u32 = 10;

pub(crate) struct Fence {
    ttl: Duration,
    id: FencedProgram,
    secret: HeaderValue,
    next_serial: AtomicU64,
    upstream: Arc<Upstream>,
    program: Mutex<Program>,
    pub(crate) standby_for: DeclaredKeys,
    suspension: watch::Sender<Option<Range<Instant>>>,
}

impl Fence {
    pub(crate) fn new(
        ttl: Duration,
        keeps_suspended: bool,
        standby_for: Vec<String>,
        upstream: Arc<Upstream>,
    ) -> Self {
        Self {
            ttl,
            id: FencedProgram::new(ttl, entropy::random_u64()),
            secret: HeaderValue::try_from(format!("{:x}", entropy::random_u128()))
                .expect("hexadecimal digits"),
            next_serial: AtomicU64::new(entropy::random_u64()),
            upstream,
            program: Mutex::new(Program::new(ttl, keeps_suspended)),
            standby_for: DeclaredKeys::new(standby_for),
            suspension: watch::Sender::new(None),
        }
    }

    pub(crate) fn suspensions(&self) -> watch::Receiver<Option<Range<Instant>>> {
        self.suspension.subscribe()
    }

    /// Marks a call as one of this program.
    pub(crate) fn identify(&self, caller: &mut Caller) {
        caller.set_header(FENCED_PROGRAM_HEADER, self.id.lease_id(0).into());
        caller.set_header(LEASE_SECRET_HEADER, self.secret.clone());
    }

    /// A healthy program responds to a ping between any two heartbeats.
    pub(crate) fn ping_interval(&self) -> Duration {
        self.ttl / HEARTBEATS_PER_TTL / 2
    }

    /// Reads or changes the program's state, and publishes the result.
    fn with<T>(&self, change: impl FnOnce(&mut Program) -> T) -> T {
        let mut program = self.program.lock();
        let (result, new) = (change(&mut program), program.suspension());
        self.suspension
            .send_if_modified(|old| std::mem::replace(old, new.clone()) != new);
        result
    }

    pub(crate) async fn grant(
        &self,
        caller: &Caller,
        activity: &Arc<ClientActivity>,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        if request.id != 0 {
            let message = "quorate proxy --fence-ttl chooses the ids of leases; ask for the id 0";
            return Err(Status::invalid_argument(message));
        }
        if self.with(|program| program.leases.len()) >= RENEWED_CHILD_LEASES_MAX {
            return Err(grpc::too_many_requests());
        }
        let requested_s = u64::try_from(request.ttl).unwrap_or(0);
        let requested_s = requested_s.clamp(LEASE_TTL_S_MIN, KV_LEASE_TTL_S_MAX);
        let (id, ttl_s) = (self.unused_lease_id(), requested_s.max(self.ttl.as_secs()));
        let (grant, mut sent) = (
            LeaseGrantRequest {
                id,
                ttl: ttl_s.cast_signed(),
            },
            Instant::now(),
        );
        let granted = self.upstream.unary(caller, CallKind::Write, LEASE_GRANT, &grant);
        let mut response: LeaseGrantResponse = granted.await?;
        let mut granted_ttl = Duration::from_secs(u64::try_from(response.ttl).unwrap_or(0));
        // A slow grant has used up its time, and would get the program suspended.
        if sent.elapsed() > self.ttl / 3 {
            sent = Instant::now();
            let renewed = self.call_heartbeat(id, caller, Duration::ZERO).await?;
            granted_ttl = Duration::from_secs(renewed.ttl_s.ok_or_else(grpc::timed_out)?);
        }
        self.with(|program| {
            let (ttl, deadline) = (
                Duration::from_secs(requested_s),
                program.deadline(sent, granted_ttl),
            );
            program.on_granted(id, ttl, deadline, caller.clone(), Arc::clone(activity));
        });
        response.ttl = requested_s.cast_signed();
        Ok(response)
    }

    fn unused_lease_id(&self) -> i64 {
        loop {
            let id = self.id.lease_id(self.next_serial.fetch_add(1, Ordering::Relaxed));
            if !self.with(|program| program.leases.contains_key(&id)) {
                return id;
            }
        }
    }

    pub(crate) fn on_keepalive_request(&self, id: i64, activity: &Arc<ClientActivity>) {
        self.with(|program| program.on_keepalive(id, activity));
    }

    /// Adopts the login that has renewed the lease, and shows the program the TTL that it requested.
    pub(crate) fn on_keepalive_response(&self, response: &mut LeaseKeepAliveResponse, caller: &Caller) {
        self.with(|program| {
            if let Some(lease) = program.leases.get_mut(&response.id).filter(|_| response.ttl > 0) {
                lease.caller = caller.clone();
                response.ttl = lease.requested_ttl.as_secs().cast_signed();
            }
        });
    }

    pub(crate) fn on_revoke_request(&self, id: i64) {
        self.with(|program| {
            if let Some(lease) = program.leases.get_mut(&id) {
                lease.is_released = true;
            }
        });
    }

    pub(crate) fn on_revoked(&self, id: i64) {
        self.with(|program| program.leases.remove(&id));
    }

    pub(crate) fn on_program_exited(&self) {
        self.with(|program| program.ended_at = Some(Instant::now()));
    }

    pub(crate) fn required_leases(&self) -> Vec<i64> {
        self.with(|program| program.required_leases())
    }

    /// Whether one of `leases` has ended and the program may go on without it.
    pub(crate) async fn has_released_any(&self, leases: &[i64]) -> bool {
        join_all(leases.iter().map(|id| self.heartbeat(*id))).await;
        self.with(|program| {
            program.ended_at.is_none() && leases.iter().any(|id| !program.leases.contains_key(id))
        })
    }

    /// Sends heartbeats until the program ends. `is_stopped` reports whether a signal has stopped it.
    pub(crate) async fn run(self: Arc<Self>, is_stopped: fn() -> bool) {
        let (interval, mut calls, mut was_suspended) = (self.ttl / HEARTBEATS_PER_TTL, JoinSet::new(), false);
        loop {
            sleep(interval).await;
            while calls.try_join_next().is_some() {}
            let now = Instant::now();
            if self.with(|program| program.ended_at.is_some()) {
                return;
            }
            let is_suspended = self.with(|program| program.is_suspended(now));
            let metrics = &self.upstream.cluster.metrics;
            metrics.program_suspended.set(is_suspended.into());
            metrics
                .program_has_standby
                .set(self.with(|program| program.has_standby(now)).into());
            match (std::mem::replace(&mut was_suspended, is_suspended), is_suspended) {
                (false, true) => {
                    tracing::warn!("suspended the program, because its leases were not renewed in time")
                }
                (true, false) => tracing::info!("resumed the program"),
                (true, true) => {}
                (false, false) => {
                    for (id, mut lease) in self.with(|program| program.tick(interval, is_stopped, now)) {
                        let upstream = Arc::clone(&self.upstream);
                        lease.caller.deadline = None;
                        // If this fails, the lease expires by itself.
                        calls.spawn(async move { drop(upstream.revoke(&lease.caller, id).await) });
                    }
                }
            }
            // Heartbeats overlap, so that one that is stuck or slow delays no other.
            for id in self.with(|program| program.leases.keys().copied().collect::<Vec<_>>()) {
                let fence = Arc::clone(&self);
                calls.spawn(async move { fence.heartbeat(id).await });
            }
        }
    }

    /// Shows the cluster that the program waits for its declared keys, until this future is dropped.
    pub(crate) async fn report_standby(self: Arc<Self>) {
        let can_take_over = |silence| self.with(|program| program.can_take_over(silence, Instant::now()));
        self.standby_for
            .keep_reading(&self.upstream, &can_take_over)
            .await;
    }

    /// A restored cluster can have the program's leases, although a successor has run since.
    pub(crate) async fn kill_at_cluster_change(self: Arc<Self>) {
        loop {
            self.upstream.cluster.replicas.cluster_changed().await;
            self.with(|program| program.kill("the cluster id has changed", Instant::now()));
        }
    }

    async fn heartbeat(&self, id: i64) {
        let found =
            self.with(|program| Some((program.leases.get(&id)?.caller.clone(), program.unresponsive)));
        let Some((mut caller, unresponsive)) = found else {
            return;
        };
        caller.deadline = None;
        let sent = Instant::now();
        let result = timeout(self.ttl, self.call_heartbeat(id, &caller, unresponsive)).await;
        match result.unwrap_or_else(|_| Err(grpc::timed_out())) {
            Ok(response) => self.with(|program| program.on_heartbeat(id, sent, response, Instant::now())),
            Err(status) => tracing::debug!(lease = id, error = status.message(), "a heartbeat failed"),
        }
    }

    async fn call_heartbeat(
        &self,
        lease: i64,
        caller: &Caller,
        unresponsive: Duration,
    ) -> Result<HeartbeatResponse, Status> {
        let request = HeartbeatRequest {
            lease,
            unresponsive_ms: u64::try_from(unresponsive.as_millis()).unwrap_or(u64::MAX),
        };
        self.upstream
            .unary(caller, CallKind::Read, HEARTBEAT_PATH, &request)
            .await
    }
}
