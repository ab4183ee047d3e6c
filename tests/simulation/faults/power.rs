//! Process crashes, power loss and restarts.

use std::sync::PoisonError;
use std::time::Duration;

use rand::RngExt;

use super::{BLACKOUT, Broken, Ended, Faults};

impl Faults {
    pub(super) fn restart(&self, sim: &mut turmoil::Sim<'_>, host: usize) {
        self.note(sim, &format!("{} starts again", self.name(host)));
        let victim = &self.victims.hosts[host];
        victim.stop.send_replace(false);
        self.victims.rules.process(sim.lookup(victim.name), true);
        sim.bounce(victim.name);
    }

    pub(super) fn kill(&self, sim: &mut turmoil::Sim<'_>, host: usize) {
        let victim = &self.victims.hosts[host];
        self.victims.rules.process(sim.lookup(victim.name), false);
        victim.disk.crash_in_flight();
        sim.crash(victim.name);
    }

    pub(super) fn lose_power(&mut self, sim: &mut turmoil::Sim<'_>, host: usize) {
        // Cut the network first, so that peers do not see the connections close.
        for other in self.others(host, true) {
            self.cut(sim, self.name(host), &other);
        }
        let victim = &self.victims.hosts[host];
        victim.disk.crash_torn();
        sim.crash(victim.name);
    }

    pub(super) fn all_lose_power(&mut self, sim: &mut turmoil::Sim<'_>) {
        for host in 0..self.victims.hosts.len() {
            self.lose_power(sim, host);
            let back = sim.elapsed() + Duration::from_millis(self.rng.random_range(100..1_500));
            self.broken.push((back, Broken::PowerLost(host)));
        }
        self.count(BLACKOUT);
        self.note(sim, "everybody loses power");
    }

    /// Acts as the service manager: restarts a replica that exited by itself, with an empty volume if it was
    /// removed.
    pub(super) fn handle_exit(&mut self, sim: &mut turmoil::Sim<'_>, host: usize) {
        let ended = self.victims.hosts[host]
            .ended
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(ended) = ended else {
            return;
        };
        if !self.broken.iter().any(|(_, broken)| broken.down() == Some(host)) {
            self.kill(sim, host);
            let back = sim.elapsed() + Duration::from_millis(self.rng.random_range(50..500));
            self.broken.push((back, Broken::Killed(host)));
        }
        if ended == Ended::Removed {
            self.note(sim, &format!("{} gets an empty volume", self.name(host)));
            self.victims.hosts[host].disk.wipe();
        }
    }
}
