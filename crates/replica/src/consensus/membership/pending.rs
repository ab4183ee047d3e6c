//! Handles pending members (added with `member add`, but not started yet): decides which replicas may join,
//! and when the leader promotes them.

use std::collections::BTreeSet;

use quorate_kv::PendingMember;
use quorate_types::{Member, NodeId};

use super::plan::{self, ChangeStep, ClusterView};
use super::{JoinError, JoiningReplica, MemberChange};

/// Checks that a replica may join, and returns the node id that is reserved for it, if any.
///
/// With authentication on, a replica that lost its data directory needs no approval as long as its name and
/// addresses are the same: the leader then sends data only to an address that is already a member's.
pub(crate) fn authorize(
    view: &ClusterView,
    pending: &[PendingMember],
    applicant: &JoiningReplica,
    auth_is_on: bool,
) -> Result<Option<NodeId>, JoinError> {
    let joiner = applicant.member(NodeId(0)); // It has no node id yet.
    let reserved = pending
        .iter()
        .find(|pending| pending.expected.matches(&joiner) && joined_node(view, pending).is_none());
    let is_same = |member: &Member| {
        member.name == joiner.name
            && member.peer_address == joiner.peer_address
            && member.client_address == joiner.client_address
            && member.liveness_address == joiner.liveness_address
    };
    let has_same_peer =
        |member: &Member| member.name == joiner.name && member.peer_address == joiner.peer_address;
    if applicant.must_be_added && reserved.is_none() && !view.members.values().any(has_same_peer) {
        return Err(JoinError::NeedsMemberAdd);
    }
    if auth_is_on && reserved.is_none() && !view.members.values().any(is_same) {
        return Err(JoinError::NotAdded {
            name: joiner.name,
            peer_address: joiner.peer_address,
        });
    }
    Ok(reserved.map(|pending| pending.node))
}

/// The leader's next step for a pending member that has started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PendingStep {
    Promote(MemberChange),
    /// The member has become a voter or learner, as requested, so delete its pending record.
    Complete(NodeId),
}

pub(crate) fn next_step(view: &ClusterView, pending: &[PendingMember]) -> Option<PendingStep> {
    pending.iter().find_map(|pending| {
        let node = joined_node(view, pending)?;
        if !pending.expected.promote || view.voters.contains(&node) {
            return Some(PendingStep::Complete(pending.node));
        }
        let promotion = MemberChange {
            promote: BTreeSet::from([node]),
            // Allow an even number of voters, because etcd's clients add them one at a time.
            force: true,
            ..MemberChange::default()
        };
        let is_safe = matches!(plan::change(view, &promotion), Ok(ChangeStep::Change { .. }));
        is_safe.then_some(PendingStep::Promote(promotion))
    })
}

/// The pending records to delete before the members in `leaving` are removed. Otherwise another replica could
/// join under the same node id.
pub(crate) fn records_to_delete(
    view: &ClusterView,
    pending: &[PendingMember],
    leaving: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let leaves = |pending: &&PendingMember| {
        leaving.contains(&pending.node)
            || joined_node(view, pending).is_some_and(|node| leaving.contains(&node))
    };
    pending
        .iter()
        .filter(leaves)
        .map(|pending| pending.node)
        .collect()
}

fn joined_node(view: &ClusterView, pending: &PendingMember) -> Option<NodeId> {
    let mut newest_first = view.members.values().rev();
    newest_first
        .find(|member| pending.started_as(member))
        .map(|member| member.node)
}

#[cfg(test)]
mod tests {
    use quorate_kv::NewMember;
    use quorate_types::MemberName;

    use super::*;

    fn member(node: u64, name: &str, peer_address: &str) -> Member {
        Member {
            node: NodeId(node),
            name: MemberName::new(name).expect("a valid name"),
            peer_address: peer_address.to_owned(),
            ..Member::default()
        }
    }

    fn pending(node: u64, name: &str, peer_address: &str, promote: bool) -> PendingMember {
        let new = NewMember {
            name: name.to_owned(),
            peer_address: peer_address.to_owned(),
            promote,
        };
        PendingMember::new(NodeId(node), new)
    }

    /// The voter `a`, and the learner `b`, which is node 6 and has caught up.
    fn view() -> ClusterView {
        let members = [member(1, "a", "a:1"), member(6, "b", "b:1")];
        ClusterView {
            fitness: std::collections::BTreeMap::new(),
            me: NodeId(1),
            voters: [NodeId(1)].into(),
            members: members.map(|member| (member.node, member)).into(),
            last_log_index: 9,
            matched: [(NodeId(6), 9)].into(),
            connected: [NodeId(6)].into(),
        }
    }

    #[test]
    fn with_authentication_only_members_and_added_replicas_join() {
        let added = [
            pending(6, "", "b:1", true),
            pending(7, "", "c:1", true),
            pending(8, "d", "", false),
            pending(9, "e", "e:1", false),
        ];
        let cases = [
            // Name, peer address, result: `None` is rejected, `Some(None)` joins with no reserved node id.
            ("a", "a:1", Some(None)),
            ("a", "x:1", None),
            ("x", "a:1", None),
            // Node 6 has started, so its reservation is used up.
            ("x", "b:1", None),
            ("x", "c:1", Some(Some(7))),
            ("d", "x:1", Some(Some(8))),
            ("e", "e:1", Some(Some(9))),
            ("e", "x:1", None),
            ("x", "e:1", None),
        ];
        for (name, address, want) in cases {
            let applicant = JoiningReplica::new(member(0, name, address));
            let got = |auth_is_on| {
                let reserved = authorize(&view(), &added, &applicant, auth_is_on).ok()?;
                Some(reserved.map(|node| node.0))
            };
            assert_eq!(got(true), want, "{name} at {address}");
            assert_eq!(
                got(false),
                Some(want.flatten()),
                "{name} at {address}, without authentication"
            );
            let mut strict = applicant.clone();
            strict.must_be_added = true;
            assert_eq!(
                authorize(&view(), &added, &strict, false),
                want.map(|node| node.map(NodeId)).ok_or(JoinError::NeedsMemberAdd),
                "{name} at {address}, with etcd's rules"
            );
        }
    }

    #[test]
    fn a_rejoining_replica_cannot_publish_another_address() {
        let mut moved = member(0, "a", "a:1");
        moved.client_address = "x:2".to_owned();
        assert!(authorize(&view(), &[], &JoiningReplica::new(moved), true).is_err());
    }

    #[test]
    fn a_started_member_is_promoted_once_it_has_caught_up() {
        let voter = [pending(6, "", "b:1", true)];
        let promotes_b = |step| matches!(step, Some(PendingStep::Promote(change)) if change.promote == BTreeSet::from([NodeId(6)]));
        assert!(promotes_b(next_step(&view(), &voter)));
        assert!(
            promotes_b(next_step(&view(), &[pending(7, "", "b:1", true)])),
            "b joined under another node id"
        );
        assert_eq!(next_step(&view(), &[pending(7, "", "c:1", true)]), None);

        let mut changed = view();
        changed.matched.clear();
        assert_eq!(next_step(&changed, &voter), None);
        let complete = Some(PendingStep::Complete(NodeId(6)));
        assert_eq!(next_step(&changed, &[pending(6, "", "b:1", false)]), complete);
        changed.voters.insert(NodeId(6));
        assert_eq!(next_step(&changed, &voter), complete);
    }

    #[test]
    fn removing_a_member_deletes_its_pending_records() {
        let added = [
            pending(6, "", "old:1", true),
            pending(7, "b", "", true),
            pending(8, "c", "", true),
        ];
        let after_removing = |node| records_to_delete(&view(), &added, &[NodeId(node)].into());
        assert_eq!(after_removing(6), [NodeId(6), NodeId(7)]);
        assert_eq!(after_removing(8), [NodeId(8)]);
        assert!(after_removing(1).is_empty());
    }
}
