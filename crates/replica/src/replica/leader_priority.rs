//! What the layers above need of leader priorities. These are not methods, because those of [`Replica`] are stable.

use quorate_types::NodeId;

use super::handle::Replica;
use crate::consensus::health::fitness::Fitness;

/// The leader priority of `replica`, and the last one that each other member has reported to it.
#[must_use]
pub fn leader_priorities(replica: &Replica) -> Vec<(NodeId, i32)> {
    let Some(components) = replica.inner().bootstrap.components() else {
        return Vec::new();
    };
    let consensus = &components.consensus;
    let members = consensus.latest_members().members.into_iter();
    members
        .filter_map(|(member, _)| Some((member.node, consensus.leader_priority(member.node)?)))
        .collect()
}

/// How well `node` would lead in place of `replica`. A greater value is better.
#[must_use]
pub fn successor_fitness(replica: &Replica, node: NodeId) -> Fitness {
    let components = replica.inner().bootstrap.components();
    components.map_or_else(Fitness::default, |components| components.consensus.fitness(node))
}

/// For a replica with a program. While `declines` is set, its priority does not count. It can still be elected.
pub fn decline_leadership(replica: &Replica, declines: bool) {
    replica.inner().program_declines.send_replace(Some(declines));
}
