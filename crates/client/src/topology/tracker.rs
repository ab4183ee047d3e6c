//! Derives the leader and the addresses to connect to from the replicas' reports, as a pure state machine.
//!
//! - The cached leader is the one with the highest rank (term, then node id) in any report.
//! - That leader is suspect once its connection breaks or it denies that it leads, and is then not used.
//!   Only its own report or a higher rank ends the suspicion, as other replicas' reports may be outdated.
//! - Only the cluster that the [`SeedVote`] has chosen is accepted, and none once that choice is overruled.
//! - A connection that leads to the wrong replica is given up, so that its host name is resolved again.
//! - Seeds are dialled until the members' own addresses respond, and again when no such address responds.
//!   All are dialled until the vote is final.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::v1;
use quorate_tls::UNKNOWN_PASSWORD;
use quorate_types::{ClusterId, NodeId, SeedVote, Term};

use super::report::{Leader, MEMBERS_MAX, ReplicaReport};

#[derive(Debug)]
pub(super) struct LeaderTracker {
    seeds: BTreeSet<String>,
    vote: SeedVote,
    states: BTreeMap<String, AddressState>,
    /// The address that the path search has chosen for a leader. It lasts until its connection ends, or another leads.
    path: Option<(NodeId, String)>,
    members: Vec<v1::MemberInfo>,
    /// The source of the member list: the reporting replica's term, and whether it was the leader.
    members_rank: (Term, bool),
    latest_leader: Option<Leader>,
    is_leader_suspect: bool,
    leader_version: u64,
    urgent_redials: u64,
    had_direct_path: bool,
    stays_at_seeds: bool,
}

#[derive(Debug, Default)]
struct AddressState {
    responder: Option<NodeId>, // The replica that responds at this address.
    last_error: Option<String>,
    /// This seed is no longer dialled, because its replica responds at its advertised address.
    redundant: bool,
}

impl LeaderTracker {
    pub(super) fn new(seeds: impl IntoIterator<Item = String>) -> Self {
        let seeds = BTreeSet::from_iter(seeds);
        Self {
            vote: SeedVote::new(seeds.iter().cloned()),
            seeds,
            states: BTreeMap::new(),
            path: None,
            members: Vec::new(),
            members_rank: (Term(0), false),
            latest_leader: None,
            is_leader_suspect: false,
            leader_version: 0,
            urgent_redials: 0,
            had_direct_path: false,
            stays_at_seeds: false,
        }
    }

    /// Applies a report received at `address`. Returns false if the sender must not be used there.
    pub(super) fn on_report(&mut self, address: &str, report: ReplicaReport) -> bool {
        if self.vote.record(address, report.cluster) {
            tracing::warn!(
                "a seed leads to another cluster than the rest: {}",
                self.vote.describe()
            );
        }
        let last_error = match (self.vote.chosen(), report.cluster) {
            (_, None) => Some("has not joined a cluster yet".to_owned()),
            (None, Some(theirs)) => Some(format!(
                "belongs to cluster {theirs}, but the seeds have no majority for one cluster"
            )),
            (Some(ours), Some(theirs)) if ours != theirs => Some(format!(
                "belongs to cluster {theirs}, but this client talks to {ours}; create a new client for \
                 the other cluster"
            )),
            (Some(ours), Some(_)) => self.vote.overruled_by().map(|majority| {
                format!("belongs to cluster {ours}, but most seeds lead to {majority}; create a new client")
            }),
        };
        let last_error = last_error.or_else(|| self.why_misplaced(address, &report));
        if last_error.is_some() {
            self.mark_unresponsive(address, last_error);
            return false;
        }
        let state = self.states.entry(address.to_owned()).or_default();
        state.responder = Some(report.node);
        state.last_error = None;
        self.learn_members(&report);
        self.learn_leader(&report);
        self.mark_redundant_seeds();
        // Members that share an address advertise that of a load balancer.
        let owners = self
            .members
            .iter()
            .filter(|member| member.client_address == address);
        self.had_direct_path |= owners.count() == 1;
        true
    }

    /// Why the connection at `address` must end after its report. One that waits for the seeds' vote stays.
    pub(super) fn rejection(&self, address: &str) -> Option<String> {
        let why = self.states.get(address)?.last_error.clone();
        why.filter(|_| !self.vote.is_waiting())
    }

    /// A replica at another member's address is kept only as the sole path to it, as through a forwarded port.
    fn why_misplaced(&self, address: &str, report: &ReplicaReport) -> Option<String> {
        let owners = report
            .members
            .iter()
            .filter(|member| member.client_address == address);
        let [owner] = Vec::from_iter(owners)[..] else {
            return None;
        };
        let has_other_path = (self.states.iter())
            .any(|(other, state)| other != address && state.responder == Some(report.node));
        (owner.node_id != report.node.0 && has_other_path)
            .then(|| format!("node {} responds in place of node {}", report.node, owner.node_id))
    }

    /// Whether any member has ever responded at an address of its own.
    pub(super) fn had_direct_path(&self) -> bool {
        self.had_direct_path
    }

    /// For seeds that are addresses for operators. The members' own addresses would deny this client's calls.
    pub(super) fn stay_at_seeds(&mut self) {
        self.stays_at_seeds = true;
    }

    pub(super) fn stays_at_seeds(&self) -> bool {
        self.stays_at_seeds
    }

    pub(super) fn is_seed(&self, address: &str) -> bool {
        self.seeds.contains(address)
    }

    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.vote.chosen()
    }

    pub(super) fn end_seed_wait(&mut self) {
        self.vote.end_wait();
    }

    /// Records that the connection to `address` broke or could not be made.
    pub(super) fn on_connection_lost(&mut self, address: &str, why: String) {
        self.vote.record(address, None);
        self.mark_unresponsive(address, Some(why));
    }

    pub(super) fn on_address_removed(&mut self, address: &str) {
        self.mark_unresponsive(address, None);
        let keep = self.states.get(address).is_some_and(|state| state.redundant);
        if !keep {
            self.states.remove(address);
        }
    }

    /// Records that a replica of this cluster named `leader` as the leader.
    pub(super) fn on_leader_hint(&mut self, leader: Leader) {
        self.consider_leader(leader, None);
    }

    pub(super) fn leader(&self) -> Option<&Leader> {
        self.latest_leader.as_ref().filter(|_| !self.is_leader_suspect)
    }

    /// The leader with the highest rank, even if it is suspect.
    pub(super) fn latest_leader(&self) -> Option<&Leader> {
        self.latest_leader.as_ref()
    }

    /// The leader has responded to a probe through `address`. `None` selects its own address.
    pub(super) fn set_path(&mut self, leader: NodeId, address: Option<&str>) {
        if self.latest_leader.as_ref().map(|latest| latest.node) != Some(leader) {
            return;
        }
        if self.address_of(leader).is_none() && address.is_some_and(|at| self.responder_at(at).is_some()) {
            self.is_leader_suspect = false;
            self.leader_version += 1;
        }
        let address = address.filter(|address| self.responder_at(address).is_some());
        self.path = address.map(|address| (leader, address.to_owned()));
    }

    /// Incremented whenever a newer leader is cached, or a suspect leader confirms that it leads.
    pub(super) fn leader_version(&self) -> u64 {
        self.leader_version
    }

    /// Counts how often the leader, or every replica, had no connection. Each increment cuts redial delays short.
    pub(super) fn urgent_redials(&self) -> u64 {
        self.urgent_redials
    }

    pub(super) fn hurry_redials(&mut self) {
        self.urgent_redials += 1;
    }

    pub(super) fn members(&self) -> &[v1::MemberInfo] {
        &self.members
    }

    pub(super) fn responder_at(&self, address: &str) -> Option<NodeId> {
        self.states.get(address)?.responder
    }

    /// The address at which `node` is used.
    pub(super) fn address_of(&self, node: NodeId) -> Option<&str> {
        let chosen = self.path.as_ref().filter(|(leader, _)| *leader == node);
        chosen.map_or_else(|| self.direct_address_of(node), |(_, address)| Some(address))
    }

    /// The address at which `node` responds without a detour, preferably its advertised one.
    pub(super) fn direct_address_of(&self, node: NodeId) -> Option<&str> {
        let advertised = self
            .advertised_address(node)
            .filter(|address| self.responder_at(address) == Some(node));
        advertised.or_else(|| {
            let mut states = self.states.iter();
            states
                .find(|(_, state)| state.responder == Some(node))
                .map(|(address, _)| address.as_str())
        })
    }

    pub(super) fn responding_nodes(&self) -> BTreeSet<NodeId> {
        let direct = self.states.values().filter_map(|state| state.responder);
        direct
            .chain(self.path.as_ref().map(|(leader, _)| *leader))
            .collect()
    }

    pub(super) fn addresses_to_dial(&self) -> BTreeSet<String> {
        if self.stays_at_seeds {
            return self.seeds.clone();
        }
        let mut addresses: BTreeSet<String> = self
            .members
            .iter()
            .map(|member| member.client_address.clone())
            .collect();
        if let Some(latest_leader) = &self.latest_leader {
            addresses.insert(latest_leader.address.clone());
        }
        let any_member_responds = self.any_advertised_responds();
        let all_members_respond = !self.members.is_empty()
            && self
                .members
                .iter()
                .all(|member| self.responder_at(&member.client_address).is_some());
        for seed in &self.seeds {
            let state = self.states.get(seed);
            let useful = match state.and_then(|state| state.responder) {
                Some(node) => self.other_responding_address(node, seed).is_none(),
                None => !all_members_respond && !state.is_some_and(|state| state.redundant),
            };
            if !any_member_responds || useful || !self.vote.is_final() {
                addresses.insert(seed.clone());
            }
        }
        addresses
    }

    /// Whether every seed has failed, and most do not know the password. Until then, one of them may be the right cluster.
    pub(super) fn is_password_unknown(&self) -> bool {
        let errors = || (self.seeds.iter()).filter_map(|seed| self.states.get(seed)?.last_error.as_ref());
        errors().count() == self.seeds.len()
            && errors().filter(|why| why.contains(UNKNOWN_PASSWORD)).count() > self.seeds.len() / 2
            && self.states.values().all(|state| state.responder.is_none())
    }

    /// Describes the state of each address, for an error message.
    pub(super) fn describe(&self) -> String {
        let addresses: BTreeSet<&str> = self
            .states
            .keys()
            .map(String::as_str)
            .chain(self.seeds.iter().map(String::as_str))
            .collect();
        let clauses = addresses
            .into_iter()
            .map(|address| match self.states.get(address) {
                Some(AddressState {
                    responder: Some(node),
                    ..
                }) => format!("{address} responds as node {node}"),
                Some(AddressState {
                    last_error: Some(why),
                    ..
                }) => format!("{address}: {why}"),
                Some(AddressState { redundant: true, .. }) => {
                    format!("{address} is known by another address")
                }
                _ => format!("{address} has not responded yet"),
            });
        clauses.collect::<Vec<_>>().join("; ")
    }

    fn mark_unresponsive(&mut self, address: &str, last_error: Option<String>) {
        let leader = self.leader().map(|leader| leader.node);
        let was_in_use = leader.and_then(|node| self.address_of(node)) == Some(address);
        self.path.take_if(|(_, chosen)| chosen == address);
        let state = self.states.entry(address.to_owned()).or_default();
        let responder = state.responder.take();
        state.last_error = last_error;
        if !self.any_advertised_responds() {
            self.states.values_mut().for_each(|state| state.redundant = false);
        }
        let leader_lost = was_in_use && leader.and_then(|node| self.address_of(node)).is_none();
        if leader_lost {
            self.is_leader_suspect = true;
        }
        if leader_lost || (responder.is_some() && self.responding_nodes().is_empty()) {
            self.urgent_redials += 1;
        }
    }

    fn learn_members(&mut self, report: &ReplicaReport) {
        let leads = report
            .leader
            .as_ref()
            .is_some_and(|leader| leader.node == report.node);
        if report.members.is_empty() || (report.term, leads) < self.members_rank {
            return;
        }
        self.members_rank = (report.term, leads);
        self.members.clone_from(&report.members);
    }

    fn learn_leader(&mut self, report: &ReplicaReport) {
        if let Some(leader) = &report.leader {
            self.consider_leader(leader.clone(), Some(report.node));
        }
        let leads = report
            .leader
            .as_ref()
            .is_some_and(|leader| leader.node == report.node);
        let denies = self
            .leader()
            .is_some_and(|leader| leader.node == report.node && !leads && report.term >= leader.term);
        if denies {
            self.is_leader_suspect = true;
        }
    }

    fn consider_leader(&mut self, leader: Leader, reporter: Option<NodeId>) {
        let known = self.latest_leader.as_ref().map(Leader::rank);
        let newer = known.is_none_or(|known| leader.rank() > known);
        let is_own_report = reporter == Some(leader.node) && known == Some(leader.rank());
        if newer || (is_own_report && self.is_leader_suspect) {
            self.leader_version += 1;
            self.is_leader_suspect = false;
        }
        self.path.take_if(|(chosen, _)| newer && *chosen != leader.node);
        if newer && self.address_of(leader.node).is_none() {
            self.urgent_redials += 1;
        }
        if newer || is_own_report {
            self.latest_leader = Some(leader);
        }
    }

    fn any_advertised_responds(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|member| self.responder_at(&member.client_address).is_some())
    }

    fn advertised_address(&self, node: NodeId) -> Option<&str> {
        let mut members = self.members.iter();
        members
            .find(|member| member.node_id == node.0)
            .map(|member| member.client_address.as_str())
    }

    /// The advertised address of `node`, if it responds there and that address is not `seed`.
    fn other_responding_address(&self, node: NodeId, seed: &str) -> Option<&str> {
        self.advertised_address(node)
            .filter(|address| *address != seed && self.responder_at(address) == Some(node))
    }

    fn mark_redundant_seeds(&mut self) {
        let known: Vec<String> = self
            .seeds
            .iter()
            .filter(|seed| {
                self.responder_at(seed)
                    .is_some_and(|node| self.other_responding_address(node, seed).is_some())
            })
            .cloned()
            .collect();
        for seed in known {
            self.states.entry(seed).or_default().redundant = true;
        }
    }
}

const _: () = assert!(MEMBERS_MAX >= 5); // Five voters is a common size; the limit is seven.

#[cfg(test)]
#[path = "tracker_tests.rs"]
mod tests;
