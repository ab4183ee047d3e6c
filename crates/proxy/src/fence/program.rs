//! The leases of a fenced program, and the decisions to suspend and kill it. No I/O.
//!
//! Idle and unresponsive time are counted in ticks during which the program may run. Neither a suspension nor
//! a pause of the proxy thus counts against the program.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_etcd::proxy::{HeartbeatResponse, REQUIRED_LEASES_MAX};
use quorate_replica::FencedProgram;

use crate::caller::Caller;
use crate::client_activity::ClientActivity;

/// The program may run for this fraction of the time that a heartbeat has secured. The rest allows for clock
/// drift and the time to suspend it.
const USABLE_FRACTION: f64 = 0.8;
/// A suspended program passes a TCP liveness probe, so it is killed after this many of its own TTLs.
const SUSPENDED_TTLS_MAX: u32 = 2;
const FOR_EVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub(super) struct Program {
    fence_ttl: Duration,
    keeps_suspended: bool,
    pub(super) leases: BTreeMap<i64, Lease>,
    pub(super) unresponsive: Duration,
    /// From the last response to a heartbeat.
    is_awaited: bool,
    /// When the program exited or its kill was decided. That is final.
    pub(super) ended_at: Option<Instant>,
}

pub(super) struct Lease {
    pub(super) requested_ttl: Duration,
    /// The credentials with which the proxy renews the lease.
    pub(super) caller: Caller,
    /// Whether the program has sent a keepalive for it.
    is_kept: bool,
    /// The program has asked to revoke it. Until that succeeds, it still needs heartbeats.
    pub(super) is_released: bool,
    idle: Duration,
    deadline: Instant,
    /// The connection that granted or last renewed the lease, and its read count at the last tick.
    connection: (Arc<ClientActivity>, u64),
}

impl Program {
    pub(super) fn new(fence_ttl: Duration, keeps_suspended: bool) -> Self {
        Self {
            fence_ttl,
            keeps_suspended,
            leases: BTreeMap::new(),
            unresponsive: Duration::ZERO,
            is_awaited: false,
            ended_at: None,
        }
    }

    /// The deadline that a request sent at `sent` has secured, for a lease with this TTL.
    pub(super) fn deadline(&self, sent: Instant, ttl: Duration) -> Instant {
        sent + ttl.min(self.fence_ttl).mul_f64(USABLE_FRACTION)
    }

    pub(super) fn on_granted(
        &mut self,
        id: i64,
        requested_ttl: Duration,
        deadline: Instant,
        caller: Caller,
        activity: Arc<ClientActivity>,
    ) {
        let lease = Lease {
            requested_ttl,
            caller,
            is_kept: false,
            is_released: false,
            idle: Duration::ZERO,
            deadline,
            connection: (activity, 0),
        };
        self.leases.insert(id, lease);
    }

    pub(super) fn on_keepalive(&mut self, id: i64, activity: &Arc<ClientActivity>) {
        if let Some(lease) = self.leases.get_mut(&id) {
            (lease.is_kept, lease.idle, lease.connection) = (true, Duration::ZERO, (Arc::clone(activity), 0));
        }
    }

    /// Unless a heartbeat succeeds, the program is suspended at the start and killed at the end.
    pub(super) fn suspension(&self) -> Option<Range<Instant>> {
        if let Some(ended_at) = self.ended_at {
            return Some(ended_at..ended_at);
        }
        let start = self.leases.values().map(|lease| lease.deadline).min()?;
        if self.keeps_suspended {
            return Some(start..start + FOR_EVER);
        }
        Some(start..start + self.session_ttl()? * SUSPENDED_TTLS_MAX)
    }

    /// The longest TTL of the leases that the program keeps alive, or else of its others.
    fn session_ttl(&self) -> Option<Duration> {
        let (_, ttl) = self
            .leases
            .values()
            .map(|lease| (lease.is_kept, lease.requested_ttl))
            .max()?;
        Some(ttl.max(self.fence_ttl))
    }

    pub(super) fn is_suspended(&self, now: Instant) -> bool {
        self.suspension()
            .is_some_and(|suspension| suspension.start <= now)
    }

    pub(super) fn has_standby(&self, now: Instant) -> bool {
        self.is_awaited && !self.leases.is_empty() && !self.is_suspended(now)
    }

    /// Whether the program could take over. `silence` is that of the connection that has read the key, which is all
    /// that shows the health of a program without a lease.
    pub(super) fn can_take_over(&self, silence: Duration, now: Instant) -> bool {
        let silence = if self.leases.is_empty() {
            silence
        } else {
            self.unresponsive
        };
        silence < self.fence_ttl / 2 && !self.is_suspended(now)
    }

    /// The leases that a write of the program requires, beginning with those that it keeps alive.
    pub(super) fn required_leases(&self) -> Vec<i64> {
        let with = |is_kept| {
            self.leases
                .iter()
                .filter(move |(_, lease)| lease.is_kept == is_kept)
        };
        with(true)
            .chain(with(false))
            .map(|(id, _)| *id)
            .take(REQUIRED_LEASES_MAX)
            .collect()
    }

    pub(super) fn kill(&mut self, reason: &str, now: Instant) {
        if self.ended_at.is_none() && !self.leases.is_empty() {
            self.ended_at = Some(now);
            tracing::error!("killing the program: {reason}");
        }
    }

    /// Counts `elapsed` in which the program could run. Returns the leases that it has let expire.
    pub(super) fn tick(
        &mut self,
        elapsed: Duration,
        is_stopped: impl FnOnce() -> bool,
        now: Instant,
    ) -> Vec<(i64, Lease)> {
        // A program that cannot run cannot renew either, so its leases do not age meanwhile.
        if self.check_responsive(is_stopped) {
            self.unresponsive = Duration::ZERO;
            self.age_leases(elapsed)
        } else {
            self.unresponsive += elapsed;
            self.kill_if_unresponsive_for_too_long(now);
            Vec::new()
        }
    }

    /// Compares each connection's reads with those at the last check.
    fn check_responsive(&mut self, is_stopped: impl FnOnce() -> bool) -> bool {
        let mut is_silent = !self.leases.is_empty();
        let mut has_missed_ping = false;
        for lease in self.leases.values_mut() {
            let (activity, reads_before) = &mut lease.connection;
            let reads = activity.read_count();
            if reads != *reads_before {
                is_silent = false;
            } else if activity.is_prompt() {
                has_missed_ping = true;
            }
            *reads_before = reads;
        }
        // Some clients respond to pings only now and then, so their silence alone proves nothing.
        let is_unresponsive = has_missed_ping || (is_silent && is_stopped());
        !is_unresponsive
    }

    /// Removes and returns the leases that have had no keepalive for their TTL.
    fn age_leases(&mut self, elapsed: Duration) -> Vec<(i64, Lease)> {
        for lease in self.leases.values_mut() {
            lease.idle += elapsed;
        }
        let expired = self
            .leases
            .extract_if(.., |_, lease| lease.idle > lease.requested_ttl);
        expired.collect()
    }

    fn kill_if_unresponsive_for_too_long(&mut self, now: Instant) {
        // A cluster without evictions does not report whether a standby waits.
        let has_short_lease = self.leases.keys().any(|id| FencedProgram::of(*id).is_none());
        let limit = self
            .session_ttl()
            .filter(|_| !has_short_lease)
            .unwrap_or(self.fence_ttl);
        if self.unresponsive >= limit {
            self.kill("it does not respond to pings", now);
        }
    }

    pub(super) fn on_heartbeat(&mut self, id: i64, sent: Instant, response: HeartbeatResponse, now: Instant) {
        let deadline = response
            .ttl_s
            .map(|ttl| self.deadline(sent, Duration::from_secs(ttl)));
        // Before its first keepalive, a session looks like a lease that the program does not care about.
        let may_be_evicted = self.is_suspended(now) && !self.leases.values().any(|lease| lease.is_kept);
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };
        if deadline.is_some() {
            self.is_awaited = response.has_standby;
        }
        match deadline {
            Some(deadline) => lease.deadline = lease.deadline.max(deadline),
            None if response.is_replaced => {
                self.kill("it does not respond to pings, and a standby waits", now)
            }
            None if !lease.is_released && (lease.is_kept || may_be_evicted) => {
                self.kill("one of its leases has ended", now)
            }
            None => drop(self.leases.remove(&id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FENCE_TTL: Duration = Duration::from_secs(3);
    const SECOND: Duration = Duration::from_secs(1);

    fn id(serial: u64) -> i64 {
        FencedProgram::new(FENCE_TTL, 0).lease_id(serial)
    }

    /// A program with one lease of 15 s for each entry of `kept`.
    fn program(kept: &[bool], activity: &Arc<ClientActivity>, now: Instant) -> Program {
        let mut program = Program::new(FENCE_TTL, false);
        for (serial, is_kept) in (0..).zip(kept) {
            let (deadline, caller) = (
                program.deadline(now, 15 * SECOND),
                Caller::new(http::HeaderMap::new()),
            );
            program.on_granted(id(serial), 15 * SECOND, deadline, caller, Arc::clone(activity));
            if *is_kept {
                program.on_keepalive(id(serial), activity);
            }
        }
        program
    }

    fn renewed(ttl_s: Option<u64>) -> HeartbeatResponse {
        HeartbeatResponse {
            ttl_s,
            ..HeartbeatResponse::default()
        }
    }

    #[test]
    fn the_program_resumes_only_when_every_lease_has_a_recent_heartbeat() {
        let start = Instant::now();
        let (mut program, now) = (
            program(&[true, true], &Arc::default(), start),
            start + 10 * SECOND,
        );
        program.on_heartbeat(id(0), now, renewed(Some(15)), now);
        program.on_heartbeat(id(1), now - FENCE_TTL, renewed(Some(15)), now);
        assert!(program.is_suspended(now));
        program.on_heartbeat(id(1), now, renewed(Some(2)), now);
        let deadline = now + Duration::from_millis(1_600);
        assert_eq!(program.suspension(), Some(deadline..deadline + 30 * SECOND));
    }

    #[test]
    fn a_program_that_is_kept_suspended_is_killed_only_once_its_lease_has_ended() {
        let start = Instant::now();
        let (mut program, now) = (program(&[true], &Arc::default(), start), start + 86_400 * SECOND);
        program.keeps_suspended = true;
        assert!(
            program
                .suspension()
                .is_some_and(|suspension| suspension.contains(&now))
        );
        program.on_heartbeat(id(0), now, renewed(Some(15)), now);
        assert!(!program.is_suspended(now));
        program.on_heartbeat(id(0), now, renewed(None), now);
        assert_eq!(program.suspension(), Some(now..now));
    }

    #[test]
    fn only_a_responsive_program_that_is_not_suspended_can_take_over() {
        let now = Instant::now();
        let without_lease = Program::new(FENCE_TTL, false);
        assert!(without_lease.can_take_over(SECOND, now));
        assert!(!without_lease.can_take_over(2 * SECOND, now));
        let mut program = program(&[true], &Arc::default(), now);
        assert!(program.can_take_over(60 * SECOND, now));
        assert!(!program.can_take_over(Duration::ZERO, now + FENCE_TTL));
        program.tick(2 * SECOND, || true, now);
        assert!(!program.can_take_over(Duration::ZERO, now));
    }

    #[test]
    fn an_ended_lease_kills_the_program_for_good_if_it_can_be_a_session() {
        let cases: [(&[bool], u32, bool); 4] = [
            (&[true], 1, true),
            (&[false], 1, false),
            (&[false], 5, true),
            (&[false, true], 5, false),
        ];
        for (kept, after_s, is_killed) in cases {
            let start = Instant::now();
            let (mut program, now) = (program(kept, &Arc::default(), start), start + after_s * SECOND);
            program.on_heartbeat(id(0), now, renewed(None), now);
            program.on_heartbeat(id(0), now, renewed(Some(15)), now);
            assert_eq!(
                program.suspension() == Some(now..now),
                is_killed,
                "{kept:?} {after_s}"
            );
        }
    }

    #[test]
    fn silence_counts_only_against_a_client_that_reads_all_the_time_or_is_stopped() {
        let python = Some("grpc-python/1.60.0 grpc-c/37.0.0 (linux; chttp2)");
        for (stream, is_stopped, is_killed) in [
            (Some("grpc-go/1.75.0"), false, true),
            (python, false, false),
            (python, true, true),
            (None, false, false),
        ] {
            let (activity, now) = (Arc::<ClientActivity>::default(), Instant::now());
            let _stream = stream.map(|user_agent| activity.on_keepalive_stream(user_agent));
            let mut program = program(&[true], &activity, now);
            program.tick(14 * SECOND, || is_stopped, now);
            assert_eq!(program.ended_at, None);
            let expired = program.tick(2 * SECOND, || is_stopped, now);
            assert_eq!(
                (program.ended_at.is_some(), expired.is_empty()),
                (is_killed, is_killed),
                "{stream:?}"
            );
        }
    }
}
