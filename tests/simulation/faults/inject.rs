//! Picks and injects the next random fault.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;

use super::{CONGESTED_BYTES_PER_SECOND, FaultInjector, FaultKind, SLOW_NETWORK_LATENCY, VOLUME_LOST_LABEL};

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
        let host = self.pick_host();
        let name = self.name(host);
        let mut ends_at = now + Duration::from_millis(self.rng.random_range(100..2_500));
        let stopped_count = self.stopped_hosts().count();
        let is_stopped = self.stopped_hosts().any(|stopped| stopped == host);
        let is_active = |kind: fn(FaultKind) -> bool| self.active.iter().any(|(_, fault)| kind(*fault));
        let skips_network_faults = self.targets.has_reliable_network || is_active(FaultKind::affects_network);
        let links_are_broken = is_active(|fault| matches!(fault, FaultKind::LivenessLinks));
        let disk_is_broken = is_active(FaultKind::affects_disks);
        let clock_is_wrong = is_active(|fault| matches!(fault, FaultKind::ClockJump(_)));
        // Occasionally take several replicas down at once. The cluster may then be unavailable, but must lose
        // nothing.
        let may_stop = !is_stopped && (stopped_count == 0 || self.rng.random_range(0..5) == 0);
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
                for other in self.peers_of(host) {
                    sim.hold(name, other);
                }
                ends_at = now + Duration::from_millis(self.rng.random_range(60..250));
                (format!("{name} is briefly silent"), FaultKind::MessagesHeld(host))
            }
            0..=21 if may_stop => {
                self.kill(sim, host);
                (format!("{name} is killed"), FaultKind::Killed(host))
            }
            22..=30 if may_stop && !skips_network_faults => {
                self.lose_power(sim, host);
                (format!("{name} loses power"), FaultKind::PowerLost(host))
            }
            31..=33 if stopped_count == 0 && !skips_network_faults => {
                self.all_lose_power(sim);
                return;
            }
            34..=37 if stopped_count == 0 && !skips_network_faults && !disk_is_broken => {
                for target in &self.targets.hosts {
                    target.disk.stall(true);
                }
                ends_at = now + Duration::from_millis(self.rng.random_range(50..500));
                ("all disks stall".to_owned(), FaultKind::StallBeforeBlackout)
            }
            38..=43 if may_stop => {
                self.targets.hosts[host].stop.send_replace(true);
                ends_at += Duration::from_secs(1);
                (format!("{name} is asked to stop"), FaultKind::Stopping(host))
            }
            44..=55 if !skips_network_faults => {
                // Some partitions are so short that only a few messages are lost.
                if self.rng.random_range(0..4) == 0 {
                    ends_at = now + Duration::from_millis(self.rng.random_range(1..20));
                }
                (self.partition_at_random(sim, host), FaultKind::Partition)
            }
            CONGESTION_ROLL..=64 if !skips_network_faults && self.targets.has_large_values => {
                self.targets
                    .net_faults
                    .limit_bandwidth(sim.lookup(name), CONGESTED_BYTES_PER_SECOND);
                ends_at += Duration::from_secs(2);
                (format!("the link of {name} is congested"), FaultKind::Congested)
            }
            56..=60 if !skips_network_faults => {
                for other in self.peers_of(host) {
                    sim.hold(name, other);
                }
                (
                    format!("messages between {name} and the other replicas are delayed"),
                    FaultKind::MessagesHeld(host),
                )
            }
            61..=66 if !skips_network_faults => {
                sim.set_max_message_latency(SLOW_NETWORK_LATENCY);
                ("the network is slow".to_owned(), FaultKind::SlowNetwork)
            }
            LIVENESS_ROLL..=78 if !links_are_broken => {
                (self.break_liveness_links(sim, host), FaultKind::LivenessLinks)
            }
            79..=80 if !disk_is_broken => {
                let sync = Duration::from_millis(self.rng.random_range(50..800));
                (self.slow_down_disks(sync), FaultKind::SlowDisks)
            }
            81..=85 if !disk_is_broken => {
                self.targets.hosts[host].disk.stall(true);
                (format!("the disk of {name} stalls"), FaultKind::DiskStalled(host))
            }
            86..=89 if !disk_is_broken && stopped_count == 0 => {
                self.targets.hosts[host].disk.fail_writes(true);
                (format!("the disk of {name} fails"), FaultKind::DiskFails(host))
            }
            90..=93 if !skips_network_faults && !disk_is_broken => {
                self.targets.hosts[host].disk.stall(true);
                for other in self.peers_and_clients_of(host) {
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
                    FaultKind::ClockJump(host),
                )
            }
            98..=99 if self.may_wipe && self.active.is_empty() => {
                self.may_wipe = false;
                self.kill(sim, host);
                self.targets.hosts[host].disk.wipe();
                self.count(VOLUME_LOST_LABEL);
                (
                    format!("{name} is killed, and its volume is lost"),
                    FaultKind::Killed(host),
                )
            }
            _ => return,
        };
        self.count(fault.description());
        self.trace(sim, &what);
        self.active.push((ends_at, fault));
    }
}
