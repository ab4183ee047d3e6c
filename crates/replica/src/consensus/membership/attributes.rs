//! Decides how a member's name, client address and liveness address follow its configuration. No I/O.
//!
//! The peer address never changes this way, because it tells a member from a copy of its data directory. A sole
//! member is the exception: a copy of it has no peer to disturb.
//!
//! A restored member publishes its incarnation in the same way, once.

use quorate_types::{Incarnation, Member};

use super::MemberError;
use super::plan::ClusterView;
use crate::base::config::MemberConfig;

/// Returns the membership record `stored`, updated from the replica's configuration. The client address is
/// updated only if `etcd_membership` (etcd-style member management) is on. The liveness address changes only
/// when the configuration starts or stops sharing the peer port.
pub(crate) fn desired(
    stored: &Member,
    configured: &MemberConfig,
    incarnation: Incarnation,
    etcd_membership: bool,
) -> Member {
    let mut desired = stored.clone();
    if stored.incarnation == Incarnation::UNKNOWN {
        desired.incarnation = incarnation;
    }
    desired.name.clone_from(&configured.name);
    if etcd_membership {
        desired.client_address.clone_from(&configured.client_address);
    }
    if configured.liveness_address == configured.peer_address {
        desired.liveness_address.clone_from(&stored.peer_address);
    } else if stored.liveness_address == stored.peer_address
        && let Some((host, _)) = stored.peer_address.rsplit_once(':')
        && let Some((_, port)) = configured.liveness_address.rsplit_once(':')
    {
        desired.liveness_address = format!("{host}:{port}");
    }
    desired
}

/// The record of a sole member with its configured addresses, if those differ from the stored ones.
pub(crate) fn moved_sole_member(view: &ClusterView, configured: &MemberConfig) -> Option<Member> {
    let stored = view.members.get(&view.me).filter(|_| view.members.len() == 1)?;
    let moved = Member {
        peer_address: configured.peer_address.clone(),
        liveness_address: configured.liveness_address.clone(),
        client_address: configured.client_address.clone(),
        ..stored.clone()
    };
    (moved != *stored).then_some(moved)
}

/// Validates the record `desired`, and returns whether it differs from the one in the membership `view`.
pub(crate) fn needs_write(view: &ClusterView, desired: &Member) -> Result<bool, MemberError> {
    let stored = view.members.get(&desired.node);
    let stored = stored.ok_or(MemberError::NotMember(desired.node))?;
    // A different peer address or incarnation (data directory id) means that the request is outdated.
    if stored.peer_address != desired.peer_address || !stored.incarnation.admits(desired.incarnation) {
        return Err(MemberError::Busy);
    }
    // Reject a duplicate name: the leader would mistake a learner for the same-named voter's replacement.
    if stored.name != desired.name && view.members.values().any(|other| other.name == desired.name) {
        return Err(MemberError::Address(format!(
            "another member is named {}",
            desired.name
        )));
    }
    Ok(stored != desired)
}

#[cfg(test)]
mod tests {
    use quorate_types::{MemberName, NodeId};

    use super::*;

    /// Parses "NAME PEER_ADDRESS LIVENESS_ADDRESS CLIENT_ADDRESS".
    fn member(node: u64, text: &str) -> Member {
        let fields: Vec<_> = text.split(' ').collect();
        Member {
            node: NodeId(node),
            name: MemberName::new(fields[0]).expect("a valid name"),
            incarnation: Incarnation(1),
            peer_address: fields[1].to_owned(),
            liveness_address: fields[2].to_owned(),
            client_address: fields[3].to_owned(),
        }
    }

    #[test]
    fn everything_but_the_peer_address_follows_the_configuration() {
        let cases = [
            ("a h:1 h:2 h:3", "b x:1 x:1 x:9", true, "b h:1 h:1 x:9"),
            ("a h:1 h:2 h:3", "a x:1 x:5 x:9", false, "a h:1 h:2 h:3"),
            ("a h:1 h:1 h:3", "a x:1 x:2 x:3", false, "a h:1 h:2 h:3"),
        ];
        for (stored, configured, etcd_membership, want) in cases {
            let configured = member(1, configured);
            let configured = MemberConfig {
                name: configured.name,
                peer_address: configured.peer_address,
                liveness_address: configured.liveness_address,
                client_address: configured.client_address,
            };
            assert_eq!(
                desired(&member(1, stored), &configured, Incarnation(7), etcd_membership),
                member(1, want)
            );
        }
    }

    #[test]
    fn only_an_unknown_incarnation_is_replaced() {
        let with = |incarnation| Member {
            incarnation,
            ..member(1, "a a:1 a:1 a:2")
        };
        for (stored, want) in [
            (Incarnation::UNKNOWN, Some(true)),
            (Incarnation(7), Some(false)),
            (Incarnation(8), None),
        ] {
            let view = ClusterView {
                members: [(NodeId(1), with(stored))].into(),
                ..ClusterView::default()
            };
            assert_eq!(needs_write(&view, &with(Incarnation(7))).ok(), want, "{stored}");
        }
    }

    #[test]
    fn an_update_needs_an_unchanged_peer_address_and_an_unused_name() {
        let members = [member(1, "a a:1 a:1 a:2"), member(2, "b b:1 b:1 b:2")];
        let view = ClusterView {
            members: members.map(|member| (member.node, member)).into(),
            ..ClusterView::default()
        };
        for (node, text, want) in [
            (1, "a a:1 a:1 a:2", Some(false)),
            (1, "c a:1 a:1 c:2", Some(true)),
            (1, "b a:1 a:1 a:2", None),
            (1, "a c:1 c:1 a:2", None),
            (3, "c c:1 c:1 c:2", None),
        ] {
            assert_eq!(needs_write(&view, &member(node, text)).ok(), want, "{text}");
        }
    }
}
