//! Network faults: partitions in one or both directions, and liveness (crash detection) links that fall
//! silent, or are refused as if the process had crashed.

use rand::RngExt;

use super::FaultInjector;
use crate::network::Rule;

impl FaultInjector {
    pub(super) fn cut(&self, sim: &turmoil::Sim<'_>, one: &str, other: &str) {
        self.targets.rules.cut(sim.lookup(one), sim.lookup(other));
        if self.is_client_link(one, other) {
            sim.hold(one, other);
        } else {
            sim.partition(one, other);
        }
    }

    /// Returns whether either host is a client. A partition of such a link delays bytes instead of dropping
    /// them: the simulator never retransmits, so a drop would leave the connection dead in one direction,
    /// unlike real TCP. Replicas detect that by pings and reconnect, but a client might wait for hours.
    fn is_client_link(&self, one: &str, other: &str) -> bool {
        self.targets
            .clients
            .iter()
            .any(|name| name == one || name == other)
    }

    pub(super) fn repair(&self, sim: &turmoil::Sim<'_>, one: &str, other: &str) {
        self.targets.rules.heal(sim.lookup(one), sim.lookup(other));
        if self.is_client_link(one, other) {
            sim.release(one, other);
        } else {
            sim.repair(one, other);
        }
    }

    pub(super) fn partition_at_random(&mut self, sim: &turmoil::Sim<'_>, host: usize) -> String {
        let name = self.name(host);
        // The second argument of `others` says whether to include the client hosts.
        let others = self.others(host, false);
        match self.rng.random_range(0..8) {
            0 => {
                for other in self.others(host, true) {
                    self.cut(sim, name, &other);
                }
                format!("{name} is cut off from all replicas and clients")
            }
            1 => {
                for other in others {
                    self.cut(sim, name, &other);
                }
                format!("{name} is cut off from the other replicas")
            }
            2 => {
                let other = &others[self.rng.random_range(0..others.len())];
                self.cut(sim, name, other);
                format!("{name} and {other} are cut off from each other")
            }
            // Leave one reader with the old leader while the others elect a new one. That reader must not see
            // stale data.
            3..=5 => {
                let mut others_and_clients = self.others(host, true);
                let reader = others_and_clients.pop().unwrap_or_default();
                for other in &others_and_clients {
                    self.cut(sim, name, other);
                }
                for other in self.others(host, false) {
                    self.cut(sim, &reader, &other);
                }
                format!("{name} and {reader} are cut off from all others")
            }
            // A dial needs both directions, so a one-way partition also blocks dials.
            6 => {
                for other in others {
                    self.targets
                        .rules
                        .cut(sim.lookup(name), sim.lookup(other.as_str()));
                    sim.partition_oneway(name, other);
                }
                format!("{name} can receive from the other replicas, but not send")
            }
            _ => {
                for other in others {
                    self.targets
                        .rules
                        .cut(sim.lookup(name), sim.lookup(other.as_str()));
                    sim.partition_oneway(other, name);
                }
                format!("{name} can send to the other replicas, but not receive")
            }
        }
    }

    pub(super) fn break_links(&mut self, sim: &turmoil::Sim<'_>, host: usize) -> String {
        let name = self.name(host);
        let rules = self.targets.rules.clone();
        let set = |from: &str, to: &str, rule| rules.set_link(sim.lookup(from), sim.lookup(to), rule);
        match self.rng.random_range(0..4) {
            0 => {
                for from in 0..self.targets.hosts.len() {
                    for to in self.others(from, false) {
                        set(self.name(from), &to, Rule::Silent);
                    }
                }
                "all liveness links are silent".to_owned()
            }
            1 => {
                for to in self.others(host, false) {
                    set(name, &to, Rule::Refused);
                }
                format!("{name} is refused by the liveness ports of the other, live replicas")
            }
            2 => {
                for from in self.others(host, false) {
                    set(&from, name, Rule::Refused);
                }
                format!("{name} is alive, but its liveness port refuses all peers")
            }
            _ => {
                let others = self.others(host, false);
                let from = &others[self.rng.random_range(0..others.len())];
                set(from, name, Rule::Refused);
                format!("{name} is alive, but its liveness port refuses {from}")
            }
        }
    }
}
