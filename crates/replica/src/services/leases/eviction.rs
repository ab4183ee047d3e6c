//! Decides when a fenced program loses its leases to a standby. No I/O. tests/model/fence.pml is the model.
//!
//! The program's proxy sends heartbeats, and suspends the program before the fence's TTL has passed since it
//! sent the last confirmed one. After that TTL it is *safe* to end the leases. It is *useful* only if a live
//! standby waits for one of their keys, which the standby's replica reports at each sign of life.
//!
//! All times are [uptimes](super::outages::Outages::uptime).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_kv::KvGrant;

use super::fenced::FencedProgram;

/// A standby must wait this long for a silent program. After a fault that hit both, the program thus has time
/// to return.
const RETURN_GRACE: Duration = Duration::from_millis(1_500);
/// A program counts as silent after this fraction of the fence's TTL, in which it misses three heartbeats.
const SILENT_AFTER_DIVISOR: u32 = 3;
/// An eviction needs a report of at most this age. A proxy shows a sign of life every 500 ms.
const REPORT_AGE_MAX: Duration = Duration::from_millis(700);
/// A longer gap between reports restarts [`RETURN_GRACE`]. A replica pings an idle client every 2 s.
const REPORT_GAP_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Evictions {
    programs: BTreeMap<FencedProgram, Program>,
    /// The silent programs for which a standby has waited.
    waits: BTreeMap<FencedProgram, Wait>,
}

#[derive(Debug, Default)]
struct Program {
    leases: BTreeSet<KvGrant>,
    /// The last grant or accepted heartbeat. The program may run for one fence TTL from then.
    extended_at: Duration,
    /// When the program last responded to its proxy, as far as this leader knows.
    responded_at: Duration,
    /// The end of the program's last silence.
    returned_at: Duration,
    /// The last report of a live standby, also while the program is healthy.
    standby_seen_at: Option<Duration>,
}

#[derive(Debug)]
struct Wait {
    since: Duration,
    reported_at: Duration,
}

impl Evictions {
    /// Also called for each lease that a new leader inherits, whose last heartbeat it cannot know.
    pub(super) fn on_granted(&mut self, grant: KvGrant, now: Duration) {
        if let Some(id) = FencedProgram::of(grant.lease) {
            self.programs.entry(id).or_default().leases.insert(grant);
            self.accept_heartbeat(id, Duration::ZERO, now);
        }
    }

    pub(super) fn on_ended(&mut self, grant: KvGrant) {
        if let Some(id) = FencedProgram::of(grant.lease)
            && let Some(program) = self.programs.get_mut(&id)
            && program.leases.remove(&grant)
            && program.leases.is_empty()
        {
            self.programs.remove(&id);
            self.waits.remove(&id);
        }
    }

    /// Returns false if the program has been `unresponsive` for so long that its proxy must kill it.
    pub(super) fn accept_heartbeat(
        &mut self,
        id: FencedProgram,
        unresponsive: Duration,
        now: Duration,
    ) -> bool {
        let (was_silent, takeover_at) = (self.is_silent(id, now), self.takeover_time(id, now));
        let Some(program) = self.programs.get_mut(&id) else {
            return true;
        };
        if unresponsive >= id.fence_ttl() && takeover_at == Some(now) {
            return false;
        }
        program.extended_at = program.extended_at.max(now);
        program.responded_at = program.responded_at.max(now.saturating_sub(unresponsive));
        if was_silent && unresponsive < id.fence_ttl() / SILENT_AFTER_DIVISOR {
            program.returned_at = now;
            self.waits.remove(&id);
        }
        true
    }

    /// Records a sign of life from a client that waits for a key of `holder`. If that client is a fenced
    /// program, the sign may come from its proxy alone, so the program's heartbeats must confirm it.
    pub(super) fn on_standby_waits(
        &mut self,
        holder: FencedProgram,
        standby: Option<FencedProgram>,
        now: Duration,
    ) {
        if standby.is_some_and(|standby| self.is_silent(standby, now)) {
            return;
        }
        if let Some(program) = self.programs.get_mut(&holder) {
            program.standby_seen_at = Some(now);
        }
        if !self.is_silent(holder, now) {
            return;
        }
        let earlier = self
            .waits
            .get(&holder)
            .filter(|wait| now <= wait.reported_at + REPORT_GAP_MAX);
        let mut since = earlier.map_or(now, |wait| wait.since);
        if let Some(standby) = standby.and_then(|standby| self.programs.get(&standby)) {
            since = since.max(standby.returned_at);
        }
        self.waits.insert(
            holder,
            Wait {
                since,
                reported_at: now,
            },
        );
    }

    /// Whether a standby is reported often enough to replace the program, should that fall silent.
    pub(super) fn has_standby(&self, id: FencedProgram, now: Duration) -> bool {
        let seen_at = self.programs.get(&id).and_then(|program| program.standby_seen_at);
        seen_at.is_some_and(|seen_at| now <= seen_at + REPORT_GAP_MAX)
    }

    fn is_silent(&self, id: FencedProgram, now: Duration) -> bool {
        let silent_after = id.fence_ttl() / SILENT_AFTER_DIVISOR;
        self.programs
            .get(&id)
            .is_some_and(|program| now >= program.responded_at + silent_after)
    }

    /// The first time from `earliest` on at which the reports so far entitle a standby to take over.
    fn takeover_time(&self, id: FencedProgram, earliest: Duration) -> Option<Duration> {
        let wait = self.waits.get(&id)?;
        Some(earliest.max(wait.since + RETURN_GRACE))
            .filter(|time| *time <= wait.reported_at + REPORT_AGE_MAX)
    }

    fn eviction_times(&self, now: Duration) -> impl Iterator<Item = (FencedProgram, Duration)> {
        self.waits.keys().filter_map(move |&id| {
            let safe_at = self.programs.get(&id)?.extended_at + id.fence_ttl();
            Some((id, self.takeover_time(id, safe_at.max(now))?))
        })
    }

    pub(super) fn time_until_next(&self, now: Duration) -> Option<Duration> {
        self.eviction_times(now).map(|(_, time)| time - now).min()
    }

    /// Returns all leases of one program that is due for eviction.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<Vec<KvGrant>> {
        let (id, _) = self.eviction_times(now).find(|(_, time)| *time == now)?;
        self.waits.remove(&id);
        Some(self.programs.get(&id)?.leases.iter().copied().collect())
    }
}
