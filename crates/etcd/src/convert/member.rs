//! Converts members to etcd's messages, and etcd's member requests to membership changes. The leader decides
//! whether a change is safe. Every change sets `force`, which allows an even number of voters, as etcd does.
//!
//! A replica may be added before it starts, as in etcd, or may first join as a learner by itself. `MemberAdd`
//! for such a learner promotes it if the request asks for a voter, and otherwise changes nothing.

use std::collections::BTreeSet;

use quorate_api::etcdserverpb as pb;
use quorate_kv::PendingMember;
use quorate_replica::{MemberChange, Relocation};
use quorate_types::{Member, NodeId, check_address};

use crate::rejection::{AdminError, BadRequest};

/// The schemes of the members' client and peer URLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// Ports without TLS.
    Http,
    /// Ports that speak TLS.
    Https,
    /// TLS on the client port only.
    HttpsForClients,
    /// TLS on the peer port only.
    HttpsForPeers,
}

impl Scheme {
    /// The schemes for one caller. A port can serve both, and a caller that has TLS must not be sent to plaintext.
    pub(crate) fn for_caller(self, has_tls: bool) -> Self {
        match self {
            Self::Http if has_tls => Self::HttpsForClients,
            Self::HttpsForPeers if has_tls => Self::Https,
            other => other,
        }
    }

    fn peer_url(self, address: &str) -> String {
        match self {
            Self::Http | Self::HttpsForClients => format!("http://{address}"),
            Self::Https | Self::HttpsForPeers => format!("https://{address}"),
        }
    }

    fn client_url(self, address: &str) -> String {
        match self {
            Self::Http | Self::HttpsForPeers => format!("http://{address}"),
            Self::Https | Self::HttpsForClients => format!("https://{address}"),
        }
    }
}

/// The members of the Raft group, and those that were added and have not started.
pub(crate) struct Members {
    /// Each started member, and whether it is a voter.
    started: Vec<(Member, bool)>,
    pub(crate) unstarted: Vec<PendingMember>,
}

impl Members {
    pub(crate) fn new(started: Vec<(Member, bool)>, mut pending: Vec<PendingMember>) -> Self {
        pending.retain(|pending| !started.iter().any(|(member, _)| pending.started_as(member)));
        Self {
            started,
            unstarted: pending,
        }
    }

    /// As in etcd, an unstarted member has no name and no client URL.
    pub(crate) fn to_proto(&self, scheme: Scheme) -> Vec<pb::Member> {
        let unstarted = self.unstarted.iter().map(|pending| {
            let address = Some(&pending.expected.peer_address).filter(|address| !address.is_empty());
            pb::Member {
                id: pending.node.0,
                peer_ur_ls: Vec::from_iter(address.map(|address| scheme.peer_url(address))),
                is_learner: !pending.expected.promote,
                ..pb::Member::default()
            }
        });
        let mut members = to_proto(&self.started, scheme);
        members.extend(unstarted);
        members
    }

    /// Returns the node id of the member with this id.
    pub(crate) fn find(&self, id: u64) -> Result<NodeId, AdminError> {
        let mut nodes = self.peer_addresses().map(|(node, _)| node);
        nodes.find(|node| node.0 == id).ok_or(AdminError::MemberNotFound)
    }

    pub(crate) fn is_unstarted(&self, node: NodeId) -> bool {
        self.unstarted.iter().any(|pending| pending.node == node)
    }

    fn peer_addresses(&self) -> impl Iterator<Item = (NodeId, &String)> {
        let started = self
            .started
            .iter()
            .map(|(member, _)| (member.node, &member.peer_address));
        started.chain(
            self.unstarted
                .iter()
                .map(|pending| (pending.node, &pending.expected.peer_address)),
        )
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AddAction {
    /// Adds an unstarted member with this peer address.
    AddUnstarted(String),
    /// Changes nothing, because the replica has already joined as a learner.
    AlreadyLearner(NodeId),
    /// Promotes a learner that has joined already.
    Promote(NodeId),
}

pub(crate) fn to_proto(membership: &[(Member, bool)], scheme: Scheme) -> Vec<pb::Member> {
    let convert = |(member, is_voter): &(Member, bool)| pb::Member {
        id: member.node.0,
        name: member.name.to_string(),
        peer_ur_ls: vec![scheme.peer_url(&member.peer_address)],
        client_ur_ls: vec![scheme.client_url(&member.client_address)],
        is_learner: !is_voter,
    };
    membership.iter().map(convert).collect()
}

/// The `host:port` of each URL. At least one URL is required. The scheme is ignored, because the cluster's
/// configuration decides whether a port uses TLS.
pub(crate) fn parse_peer_urls(urls: &[String]) -> Result<BTreeSet<String>, BadRequest> {
    if urls.is_empty() {
        return Err(BadRequest::MemberUrls);
    }
    urls.iter().map(|url| address(url)).collect()
}

fn address(url: &str) -> Result<String, BadRequest> {
    let (scheme, address) = url.trim().split_once("://").ok_or(BadRequest::MemberUrls)?;
    // etcd accepts Unix socket URLs too, although no member listens on one here.
    let is_known = ["http", "https", "unix", "unixs"].contains(&scheme);
    if is_known && check_address(address).is_ok() {
        Ok(address.to_owned())
    } else {
        Err(BadRequest::MemberUrls)
    }
}

pub(crate) fn add_action(
    addresses: BTreeSet<String>,
    is_learner: bool,
    members: &Members,
) -> Result<AddAction, AdminError> {
    let is_joined =
        |(member, is_voter): &&(Member, bool)| !is_voter && addresses.iter().eq([&member.peer_address]);
    let joined = members
        .started
        .iter()
        .find(is_joined)
        .map(|(member, _)| member.node);
    let address = unused_address(addresses, joined, members)?;
    Ok(match joined {
        None => AddAction::AddUnstarted(address),
        Some(node) if is_learner => AddAction::AlreadyLearner(node),
        Some(node) => AddAction::Promote(node),
    })
}

pub(crate) fn removal(id: u64, members: &Members) -> Result<MemberChange, AdminError> {
    Ok(MemberChange {
        remove: BTreeSet::from([members.find(id)?]),
        force: true,
        ..MemberChange::default()
    })
}

pub(crate) fn promotion(id: u64, members: &Members) -> Result<MemberChange, AdminError> {
    let node = members.find(id)?;
    let is_voter = members
        .started
        .iter()
        .any(|(member, is_voter)| member.node == node && *is_voter);
    match members.unstarted.iter().find(|pending| pending.node == node) {
        None if !is_voter => Ok(promote_change(node)),
        Some(pending) if !pending.expected.promote => Err(AdminError::LearnerNotReady),
        _ => Err(AdminError::MemberNotLearner),
    }
}

pub(crate) fn promote_change(node: NodeId) -> MemberChange {
    MemberChange {
        promote: BTreeSet::from([node]),
        force: true,
        ..MemberChange::default()
    }
}

/// Returns the only address. Fails if there are several, or if a member other than `owner` uses one.
pub(crate) fn unused_address(
    mut addresses: BTreeSet<String>,
    owner: Option<NodeId>,
    members: &Members,
) -> Result<String, AdminError> {
    if members
        .peer_addresses()
        .any(|(node, address)| Some(node) != owner && addresses.contains(address))
    {
        return Err(AdminError::PeerUrlTaken);
    }
    match (addresses.pop_first(), addresses.first()) {
        (Some(address), None) => Ok(address),
        _ => Err(AdminError::SeveralPeerUrls),
    }
}

/// The change that gives a started member another peer address.
pub(crate) fn relocation(node: NodeId, peer_address: String) -> MemberChange {
    MemberChange {
        relocate: Some(Relocation { node, peer_address }),
        force: true,
        ..MemberChange::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::membership;

    fn urls(urls: &[&str]) -> Vec<String> {
        urls.iter().map(|url| (*url).to_owned()).collect()
    }

    #[test]
    fn a_member_is_listed_with_its_urls() {
        let list_with = |scheme| to_proto(&membership(&[1], &[4]), scheme);
        let member = |id, name: &str, peer: &str, client: &str, is_learner| pb::Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: urls(&[peer]),
            client_ur_ls: urls(&[client]),
            is_learner,
        };
        assert_eq!(
            list_with(Scheme::Http),
            [
                member(1, "r1", "http://r1:2380", "http://r1:2379", false),
                member(4, "r4", "http://r4:2380", "http://r4:2379", true),
            ]
        );
        assert_eq!(
            list_with(Scheme::Https)[0],
            member(1, "r1", "https://r1:2380", "https://r1:2379", false)
        );
    }

    #[test]
    fn urls_are_checked_as_etcd_checks_them() {
        let long = format!("http://{}:1", "a".repeat(300));
        let long = [long.as_str()];
        let bad = Err(BadRequest::MemberUrls);
        let cases: Vec<(&[&str], Result<&[&str], BadRequest>)> = vec![
            (&["http://a:2380"], Ok(&["a:2380"])),
            (&["https://10.0.0.1:2380"], Ok(&["10.0.0.1:2380"])),
            (&["  http://[::1]:2380 "], Ok(&["[::1]:2380"])),
            (&["unix://a:1"], Ok(&["a:1"])),
            (&["http://b:1", "http://a:1", "https://a:1"], Ok(&["a:1", "b:1"])),
            (&[], bad),
            (&[""], bad),
            (&["a:2380"], bad),
            (&["://a:2380"], bad),
            (&["ftp://a:2380"], bad),
            (&["http://a"], bad),
            (&["http://a:port"], bad),
            (&["http://a:2380/"], bad),
            (&["http://a:2380/path"], bad),
            (&["http://"], bad),
            (&["http://a:1", "nothing"], bad),
            (&long, bad),
        ];
        for (peer_urls, want) in cases {
            let want = want.map(|addresses| addresses.iter().map(|text| (*text).to_owned()).collect());
            assert_eq!(parse_peer_urls(&urls(peer_urls)), want, "{peer_urls:?}");
        }
    }

    #[test]
    fn adding_a_member_depends_on_the_owner_of_its_peer_url() {
        let members = Members::new(membership(&[1, 2, 3], &[4, 5]), Vec::new());
        let (joined, promote) = (
            |id| Ok(AddAction::AlreadyLearner(NodeId(id))),
            |id| Ok(AddAction::Promote(NodeId(id))),
        );
        let cases: Vec<(&str, &[&str], bool, Result<AddAction, AdminError>)> = vec![
            ("a learner that has joined", &["http://r4:2380"], true, joined(4)),
            (
                "a learner, added as a voter",
                &["https://r5:2380"],
                false,
                promote(5),
            ),
            (
                "a new address",
                &["http://r9:2380"],
                true,
                Ok(AddAction::AddUnstarted("r9:2380".to_owned())),
            ),
            (
                "a learner's client port",
                &["http://r4:2379"],
                false,
                Ok(AddAction::AddUnstarted("r4:2379".to_owned())),
            ),
            (
                "a voter, added as a learner",
                &["http://r1:2380"],
                true,
                Err(AdminError::PeerUrlTaken),
            ),
            (
                "a voter, added as a voter",
                &["http://r1:2380"],
                false,
                Err(AdminError::PeerUrlTaken),
            ),
            (
                "the addresses of two learners",
                &["http://r4:2380", "http://r5:2380"],
                true,
                Err(AdminError::PeerUrlTaken),
            ),
            (
                "a learner's address and an unused address",
                &["http://r4:2380", "http://r9:2380"],
                true,
                Err(AdminError::PeerUrlTaken),
            ),
        ];
        for (case, peer_urls, is_learner, want) in cases {
            let addresses = parse_peer_urls(&urls(peer_urls)).unwrap();
            assert_eq!(add_action(addresses, is_learner, &members), want, "{case}");
        }
    }

    #[test]
    fn only_members_are_removed_and_only_learners_are_promoted() {
        let members = Members::new(membership(&[1, 2, 3], &[4]), Vec::new());
        let change = |promote: &[u64], remove: &[u64]| MemberChange {
            promote: promote.iter().copied().map(NodeId).collect(),
            remove: remove.iter().copied().map(NodeId).collect(),
            force: true,
            relocate: None,
        };
        let not_found = || Err(AdminError::MemberNotFound);
        let cases = [
            (1, Ok(change(&[], &[1])), Err(AdminError::MemberNotLearner)),
            (4, Ok(change(&[], &[4])), Ok(change(&[4], &[]))),
            (0, not_found(), not_found()),
            (9, not_found(), not_found()),
            (u64::MAX, not_found(), not_found()),
        ];
        for (id, removed, promoted) in cases {
            assert_eq!(removal(id, &members), removed, "{id}");
            assert_eq!(promotion(id, &members), promoted, "{id}");
        }
    }

    #[test]
    fn a_peer_url_update_needs_a_single_address_that_no_other_member_uses() {
        let members = Members::new(membership(&[1, 2, 3], &[4]), Vec::new());
        let cases: Vec<(&str, &[&str], Result<&str, AdminError>)> = vec![
            ("the current address", &["http://r2:2380"], Ok("r2:2380")),
            (
                "the current address, twice",
                &["http://r2:2380", "https://r2:2380"],
                Ok("r2:2380"),
            ),
            ("an unused address", &["http://r9:2380"], Ok("r9:2380")),
            (
                "the current address and an unused address",
                &["http://r2:2380", "http://r9:2380"],
                Err(AdminError::SeveralPeerUrls),
            ),
            (
                "another member's address",
                &["http://r1:2380"],
                Err(AdminError::PeerUrlTaken),
            ),
            (
                "the current address and another member's address",
                &["http://r2:2380", "http://r4:2380"],
                Err(AdminError::PeerUrlTaken),
            ),
        ];
        for (case, peer_urls, want) in cases {
            let addresses = parse_peer_urls(&urls(peer_urls)).unwrap();
            let got = unused_address(addresses, Some(NodeId(2)), &members);
            let want = want.map(str::to_owned);
            assert_eq!(got, want, "{case}");
        }
    }
}
