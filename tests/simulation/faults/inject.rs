//! Picks and injects the next random fault.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;

use super::{CONGESTED_BYTES_PER_SECOND, FaultInjector, FaultKind, SLOW, WIPED};

/// The largest forward jump of a clock. The log's timestamps follow that clock, and then stall until the
/// other clocks catch up.
const CLOCK_AHEAD_MS: i64 = 1_500;
const CLOCK_BEHIND_MS: i64 = 10_000;

/// The lowest random rolls (0 to 99) that select a liveness (crash detection) link fault, and congestion.
const LIVENESS_ROLL: u32 = 67;
const CONGESTION_ROLL: u32 = 58;

impl FaultInjector {
    pub(super) fn inject_random_fault(&mut self, sim: &mut turmoil::Sim<'_>, now: Duration) {
        // Inject nothing while all disks stall, because a power loss of all replicas follows the stall.
        let mut active = self.active.iter();
        if active.any(|(_, fault)| *fault == FaultKind::StallBeforeBlackout) {
            return;
        }
        let host = self.pick();
        let name = self.name(host);
        let mut until = now + Duration::from_millis(self.rng.random_range(100..2_500));
        let down = self.active.iter().filter_map(|(_, fault)| fault.down()).count();
        let is_down = self.active.iter().any(|(_, fault)| fault.down() == Some(host));
        let is_active = |kind: fn(FaultKind) -> bool| self.active.iter().any(|(_, fault)| kind(*fault));
        let skips_network_faults = self.targets.has_reliable_network || is_active(FaultKind::affects_network);
        let links_are_broken = is_active(|fault| matches!(fault, FaultKind::LivenessLinks));
        let disk_is_broken = is_active(FaultKind::affects_disks);
        let clock_is_wrong = is_active(|fault| matches!(fault, FaultKind::Clock(_)));
        // Occasionally take several replicas down at once. The cluster may then be unavailable, but must lose
        // nothing.
        let may_stop = !is_down && (down == 0 || self.rng.random_range(0..5) == 0);
        let roll = if self.targets.breaks_only_liveness {
            LIVENESS_ROLL
        } else if self.targets.has_large_values && self.injected.is_empty() {
            // Every run with large values starts with a congested link.
            CONGESTION_ROLL
        } else {
            self.rng.random_range(0..100)
        };
        let (what, fault) = match roll {
            // The silence lasts about as long as the failure detector's threshold, so that a leader returns
            // before, during or after its replacement.
            0..=7 if !skips_network_faults => {
                for other in self.others(host, false) {
                    sim.hold(name, other);
                }
                until = now + Duration::from_millis(self.rng.random_range(60..250));
                (format!("{name} is briefly silent"), FaultKind::Delayed(host))
            }
            0..=21 if may_stop => {
                self.kill(sim, host);
                (format!("{name} is killed"), FaultKind::Killed(host))
            }
            22..=30 if may_stop && !skips_network_faults => {
                self.lose_power(sim, host);
                (format!("{name} loses power"), FaultKind::PowerLost(host))
            }
            31..=33 if down == 0 && !skips_network_faults => {
                self.all_lose_power(sim);
                return;
            }
            34..=37 if down == 0 && !skips_network_faults && !disk_is_broken => {
                for target in &self.targets.hosts {
                    target.disk.stall(true);
                }
                until = now + Duration::from_millis(self.rng.random_range(50..500));
                ("all disks stall".to_owned(), FaultKind::StallBeforeBlackout)
            }
            38..=43 if may_stop => {
                self.targets.hosts[host].stop.send_replace(true);
                until += Duration::from_secs(1);
                (format!("{name} is asked to stop"), FaultKind::Stopping(host))
            }
            44..=55 if !skips_network_faults => {
                // Some partitions are so short that only a few messages are lost.
                if self.rng.random_range(0..4) == 0 {
                    until = now + Duration::from_millis(self.rng.random_range(1..20));
                }
                (self.partition_at_random(sim, host), FaultKind::Cut)
            }
            CONGESTION_ROLL..=64 if !skips_network_faults && self.targets.has_large_values => {
                self.targets
                    .rules
                    .limit(sim.lookup(name), CONGESTED_BYTES_PER_SECOND);
                until += Duration::from_secs(2);
                (format!("the link of {name} is congested"), FaultKind::Congested)
            }
            56..=60 if !skips_network_faults => {
                for other in self.others(host, false) {
                    sim.hold(name, other);
                }
                (
                    format!("messages between {name} and the other replicas are delayed"),
                    FaultKind::Delayed(host),
                )
            }
            61..=66 if !skips_network_faults => {
                sim.set_max_message_latency(SLOW);
                ("the network is slow".to_owned(), FaultKind::Slow)
            }
            LIVENESS_ROLL..=78 if !links_are_broken => {
                (self.break_links(sim, host), FaultKind::LivenessLinks)
            }
            79..=80 if !disk_is_broken => {
                let sync = Duration::from_millis(self.rng.random_range(50..800));
                (self.slow_down_disks(sync), FaultKind::SlowDisks)
            }
            81..=85 if !disk_is_broken => {
                self.targets.hosts[host].disk.stall(true);
                (format!("the disk of {name} stalls"), FaultKind::Stalled(host))
            }
            86..=89 if !disk_is_broken && down == 0 => {
                self.targets.hosts[host].disk.fail_writes(true);
                (format!("the disk of {name} fails"), FaultKind::DiskFails(host))
            }
            90..=93 if !skips_network_faults && !disk_is_broken => {
                self.targets.hosts[host].disk.stall(true);
                for other in self.others(host, true) {
                    sim.hold(name, other);
                }
                (format!("{name} is frozen"), FaultKind::Paused(host))
            }
            94..=97 if !clock_is_wrong => {
                let ahead_ms = self.rng.random_range(-CLOCK_BEHIND_MS..CLOCK_AHEAD_MS);
                self.targets.hosts[host]
                    .clock_ahead_ms
                    .store(ahead_ms, Ordering::Relaxed);
                (
                    format!("the clock of {name} jumps by {ahead_ms} ms"),
                    FaultKind::Clock(host),
                )
            }
            98..=99 if self.may_wipe && self.active.is_empty() => {
                self.may_wipe = false;
                self.kill(sim, host);
                self.targets.hosts[host].disk.wipe();
                self.count(WIPED);
                (
                    format!("{name} is killed, and its volume is lost"),
                    FaultKind::Killed(host),
                )
            }
            _ => return,
        };
        self.count(fault.description());
        self.note(sim, &what);
        self.active.push((until, fault));
    }
}
