//! Writes the first entry of a new cluster's log.
//!
//! Every founder (initial member) writes the same entry before Raft starts, so any majority can elect a
//! leader. openraft's `initialize` would give each founder its own entry and make it campaign at once, so
//! that the last one deposes the first leader.

use std::collections::BTreeMap;

use futures_util::future::try_join;
use quorate_format::raft::{Membership, RaftMetadata};
use quorate_store::{Entry, EntryKind, Store, StoreError, Vote};
use quorate_types::{Index, Member, NodeId, Position, Term};

use crate::backup::write_durably;

/// The founder that campaigns at once, so that the founders do not compete: the one with the highest id.
pub(crate) fn first_candidate(members: &BTreeMap<NodeId, Member>) -> NodeId {
    let last = members.last_key_value().map(|(node, _)| *node);
    last.expect("a checked list has replicas")
}

/// Writes the first vote and entry of an empty log. They are durable when it returns.
pub(crate) async fn write_first_entry(
    store: &dyn Store,
    members: &BTreeMap<NodeId, Member>,
) -> Result<(), StoreError> {
    let (vote, entry) = first_vote_and_entry(members);
    // The vote goes first. A vote for term 0 without an entry then means that a power cut interrupted this
    // function.
    let vote = write_durably(|done| store.save_vote(vote, done));
    let entry = write_durably(|done| store.append(vec![entry], done));
    try_join(vote, entry).await.map(|_| ())
}

/// Builds a vote and a membership entry as if the first candidate had led term 0, which has no real leader.
fn first_vote_and_entry(members: &BTreeMap<NodeId, Member>) -> (Vote, Entry) {
    let vote = Vote {
        term: Term(0),
        node: first_candidate(members),
        committed: false,
    };
    let membership = Membership::of_voters(members.values().cloned());
    let entry = Entry {
        position: Position {
            term: vote.term,
            leader: vote.node,
            index: Index(0),
        },
        kind: EntryKind::Membership,
        payload: membership.encode(),
    };
    (vote, entry)
}

#[cfg(test)]
mod tests {
    use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore};

    use super::*;

    fn members() -> BTreeMap<NodeId, Member> {
        let member = |node| Member {
            node: NodeId(node),
            peer_address: format!("host{node}:1"),
            ..Member::default()
        };
        (1..=3).map(|node| (NodeId(node), member(node))).collect()
    }

    #[tokio::test]
    async fn a_log_begins_with_its_members_and_survives_a_power_cut() {
        let disk = MemoryDisk::new();
        let open = || MemoryStore::open(&disk, MemoryLatency::default()).expect("a store");
        let store = open();
        write_first_entry(&store, &members()).await.expect("written");
        drop(store);
        disk.crash();

        let store = open();
        let log = store.log_state();
        let want = Position {
            term: Term(0),
            leader: NodeId(3),
            index: Index(0),
        };
        assert_eq!(log.last, Some(want));
        assert_eq!(
            log.vote.map(|vote| (vote.term, vote.node)),
            Some((Term(0), NodeId(3)))
        );
        let entries = store.read(0, 9, 1 << 20).await.expect("readable");
        let [entry] = &entries[..] else {
            panic!("one entry: {entries:?}")
        };
        let found = Membership::decode(&entry.payload).expect("a membership");
        assert_eq!(found.configs, [members().into_keys().collect()]);
        assert_eq!(found.members, members().into_values().collect::<Vec<_>>());
    }
}
