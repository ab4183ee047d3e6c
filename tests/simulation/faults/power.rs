//! Process crashes, power loss and restarts.

use std::time::Duration;

use rand::RngExt;

use super::{BLACKOUT_LABEL, ExitReason, FaultInjector, FaultKind};

impl FaultInjector {
    pub(super) fn restart(&self, sim: &mut turmoil::Sim<'_>, host: usize) {
        self.trace(sim, &format!("{} starts again", self.name(host)));
        let target = &self.targets.hosts[host];
        target.stop.send_replace(false);
        self.targets.net_faults.set_running(sim.lookup(target.name), true);
        sim.bounce(target.name);
    }

    pub(super) fn kill(&self, sim: &mut turmoil::Sim<'_>, host: usize) {
        let target = &self.targets.hosts[host];
        self.targets
            .net_faults
            .set_running(sim.lookup(target.name), false);
        target.disk.crash_in_flight();
        sim.crash(target.name);
    }

    pub(super) fn lose_power(&mut self, sim: &mut turmoil::Sim<'_>, host: usize) {
        // Cut the network first, so that peers do not see the connections close.
        for other in self.peers_and_clients_of(host) {
            self.cut(sim, self.name(host), &other);
        }
        let target = &self.targets.hosts[host];
        target.disk.crash_torn();
        sim.crash(target.name);
    }

    pub(super) fn all_lose_power(&mut self, sim: &mut turmoil::Sim<'_>) {
        for host in 0..self.targets.hosts.len() {
            self.lose_power(sim, host);
            let restart_at = sim.elapsed() + Duration::from_millis(self.rng.random_range(100..1_500));
            self.active.push((restart_at, FaultKind::PowerLost(host)));
        }
        self.count(BLACKOUT_LABEL);
        self.trace(sim, "all replicas lose power");
    }

    /// Acts as the service manager: restarts a replica that exited by itself, with an empty volume if it was
    /// removed.
    pub(super) fn handle_exit(&mut self, sim: &mut turmoil::Sim<'_>, host: usize) {
        let exit_reason = self.targets.hosts[host].exit_reason.lock().take();
        let Some(exit_reason) = exit_reason else {
            return;
        };
        if !self.stopped_hosts().any(|stopped| stopped == host) {
            self.kill(sim, host);
            let restart_at = sim.elapsed() + Duration::from_millis(self.rng.random_range(50..500));
            self.active.push((restart_at, FaultKind::Killed(host)));
        }
        if exit_reason == ExitReason::RemovedFromCluster {
            self.trace(sim, &format!("{} gets an empty volume", self.name(host)));
            self.targets.hosts[host].disk.wipe();
        }
    }
}
