//! Network faults: partitions in one or both directions, and liveness (crash detection) links that fall
//! silent, or are refused as if the process had crashed.

use rand::RngExt;

use super::FaultInjector;
use crate::network::LinkFault;

impl FaultInjector {
    pub(super) fn cut(&self, sim: &turmoil::Sim<'_>, one: &str, other: &str) {
        self.targets.net_faults.cut(sim.lookup(one), sim.lookup(other));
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
        self.targets.net_faults.heal(sim.lookup(one), sim.lookup(other));
        if self.is_client_link(one, other) {
            sim.release(one, other);
        } else {
            sim.repair(one, other);
        }
    }

    pub(super) fn partition_at_random(&mut self, sim: &turmoil::Sim<'_>, host: usize) -> String {
        let name = self.name(host);
        let others = self.peers_of(host);
        match self.rng.random_range(0..8) {
            0 => {
                for other in self.peers_and_clients_of(host) {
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
                let mut others_and_clients = self.peers_and_clients_of(host);
                let reader = others_and_clients.pop().unwrap_or_default();
                for other in &others_and_clients {
                    self.cut(sim, name, other);
                }
                for other in self.peers_of(host) {
                    self.cut(sim, &reader, &other);
                }
                format!("{name} and {reader} are cut off from all others")
            }
            // A dial needs both directions, so a one-way partition also blocks dials.
            6 => {
                for other in others {
                    self.targets
                        .net_faults
                        .cut(sim.lookup(name), sim.lookup(other.as_str()));
                    sim.partition_oneway(name, other);
                }
                format!("{name} can receive from the other replicas, but not send")
            }
            _ => {
                for other in others {
                    self.targets
                        .net_faults
                        .cut(sim.lookup(name), sim.lookup(other.as_str()));
                    sim.partition_oneway(other, name);
                }
                format!("{name} can send to the other replicas, but not receive")
            }
        }
    }

    pub(super) fn break_liveness_links(&mut self, sim: &turmoil::Sim<'_>, host: usize) -> String {
        let name = self.name(host);
        let net_faults = self.targets.net_faults.clone();
        let set =
            |from: &str, to: &str, fault| net_faults.set_link_fault(sim.lookup(from), sim.lookup(to), fault);
        match self.rng.random_range(0..4) {
            0 => {
                for from in 0..self.targets.hosts.len() {
                    for to in self.peers_of(from) {
                        set(self.name(from), &to, LinkFault::Silent);
                    }
                }
                "all liveness links are silent".to_owned()
            }
            1 => {
                for to in self.peers_of(host) {
                    set(name, &to, LinkFault::Refused);
                }
                format!("{name} is refused by the liveness ports of the other, live replicas")
            }
            2 => {
                for from in self.peers_of(host) {
                    set(&from, name, LinkFault::Refused);
                }
                format!("{name} is alive, but its liveness port refuses all peers")
            }
            _ => {
                let others = self.peers_of(host);
                let from = &others[self.rng.random_range(0..others.len())];
                set(from, name, LinkFault::Refused);
                format!("{name} is alive, but its liveness port refuses {from}")
            }
        }
    }
}
