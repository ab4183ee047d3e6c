//! Picks and injects the next random fault.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;

use super::{Broken, CONGESTED_BYTES_PER_SECOND, Faults, SLOW, WIPED};

/// The largest forward jump of a clock. Log time follows a clock that is ahead, and then stalls until the
/// other clocks catch up.
const CLOCK_AHEAD_MS: i64 = 1_500;
const CLOCK_BEHIND_MS: i64 = 10_000;

/// The lowest roll that selects a liveness link fault.
const LINKS: u32 = 67;
/// The lowest roll that selects a congested link.
const CONGESTION: u32 = 58;

impl Faults {
    pub(super) fn break_something(&mut self, sim: &mut turmoil::Sim<'_>, now: Duration) {
        if self
            .broken
            .iter()
            .any(|(_, broken)| *broken == Broken::StallBeforeBlackout)
        {
            return;
        }
        let host = self.pick();
        let name = self.name(host);
        let mut until = now + Duration::from_millis(self.rng.random_range(100..2_500));
        let down = self.broken.iter().filter_map(|(_, broken)| broken.down()).count();
        let is_down = self.broken.iter().any(|(_, broken)| broken.down() == Some(host));
        let has = |kind: fn(Broken) -> bool| self.broken.iter().any(|(_, broken)| kind(*broken));
        let spares_network = self.victims.network_is_safe || has(Broken::is_of_network);
        let links_are_broken = has(|broken| matches!(broken, Broken::Links));
        let disk_is_broken = has(Broken::is_of_disk);
        let clock_is_wrong = has(|broken| matches!(broken, Broken::Clock(_)));
        // Occasionally take several replicas down at once. The cluster may then be unavailable, but must lose
        // nothing.
        let may_go_down = !is_down && (down == 0 || self.rng.random_range(0..5) == 0);
        let roll = match self.victims.spares_leaders {
            true => LINKS,
            // Every run with large values starts with a congested link.
            false if self.victims.is_bulky && self.injected.is_empty() => CONGESTION,
            false => self.rng.random_range(0..100),
        };
        let (what, broken) = match roll {
            // About as long as the failure detector's threshold, so that a leader returns before, during or
            // after its replacement.
            0..=7 if !spares_network => {
                for other in self.others(host, false) {
                    sim.hold(name, other);
                }
                until = now + Duration::from_millis(self.rng.random_range(60..250));
                (format!("{name} is briefly silent"), Broken::Held(host))
            }
            0..=21 if may_go_down => {
                self.kill(sim, host);
                (format!("{name} is killed"), Broken::Killed(host))
            }
            22..=30 if may_go_down && !spares_network => {
                self.lose_power(sim, host);
                (format!("{name} loses power"), Broken::PowerLost(host))
            }
            31..=33 if down == 0 && !spares_network => {
                self.all_lose_power(sim);
                return;
            }
            34..=37 if down == 0 && !spares_network && !disk_is_broken => {
                for victim in &self.victims.hosts {
                    victim.disk.stall(true);
                }
                until = now + Duration::from_millis(self.rng.random_range(50..500));
                ("all disks stall".to_owned(), Broken::StallBeforeBlackout)
            }
            38..=43 if may_go_down => {
                self.victims.hosts[host].stop.send_replace(true);
                until += Duration::from_secs(1);
                (format!("{name} is asked to stop"), Broken::Stopping(host))
            }
            44..=55 if !spares_network => {
                // Some are so short that only a few messages are lost.
                if self.rng.random_range(0..4) == 0 {
                    until = now + Duration::from_millis(self.rng.random_range(1..20));
                }
                (self.cut_something(sim, host), Broken::Cut)
            }
            CONGESTION..=64 if !spares_network && self.victims.is_bulky => {
                self.victims
                    .rules
                    .limit(sim.lookup(name), CONGESTED_BYTES_PER_SECOND);
                until += Duration::from_secs(2);
                (format!("the link of {name} is congested"), Broken::Congested)
            }
            56..=60 if !spares_network => {
                for other in self.others(host, false) {
                    sim.hold(name, other);
                }
                (
                    format!("what the other replicas and {name} say to each other is held"),
                    Broken::Held(host),
                )
            }
            61..=66 if !spares_network => {
                sim.set_max_message_latency(SLOW);
                ("the network is slow".to_owned(), Broken::Slow)
            }
            LINKS..=78 if !links_are_broken => (self.break_links(sim, host), Broken::Links),
            79..=80 if !disk_is_broken => {
                let sync = Duration::from_millis(self.rng.random_range(50..800));
                (self.slow_down_disks(sync), Broken::SlowDisks)
            }
            81..=85 if !disk_is_broken => {
                self.victims.hosts[host].disk.stall(true);
                (format!("the disk of {name} stalls"), Broken::Stalled(host))
            }
            86..=89 if !disk_is_broken && down == 0 => {
                self.victims.hosts[host].disk.fail_writes(true);
                (format!("the disk of {name} fails"), Broken::DiskFails(host))
            }
            90..=93 if !spares_network && !disk_is_broken => {
                self.victims.hosts[host].disk.stall(true);
                for other in self.others(host, true) {
                    sim.hold(name, other);
                }
                (format!("{name} stands still"), Broken::Paused(host))
            }
            94..=97 if !clock_is_wrong => {
                let ahead_ms = self.rng.random_range(-CLOCK_BEHIND_MS..CLOCK_AHEAD_MS);
                self.victims.hosts[host]
                    .clock_ahead_ms
                    .store(ahead_ms, Ordering::Relaxed);
                (
                    format!("the clock of {name} jumps by {ahead_ms} ms"),
                    Broken::Clock(host),
                )
            }
            98..=99 if self.may_wipe && self.broken.is_empty() => {
                self.may_wipe = false;
                self.kill(sim, host);
                self.victims.hosts[host].disk.wipe();
                self.count(WIPED);
                (
                    format!("{name} is killed, and its volume is lost"),
                    Broken::Killed(host),
                )
            }
            _ => return,
        };
        self.count(broken.description());
        self.note(sim, &what);
        self.broken.push((until, broken));
    }
}
