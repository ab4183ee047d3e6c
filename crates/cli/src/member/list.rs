//! The list of members, built from the leader's status. No I/O.

use quorate_client::v1;
use serde::Serialize;

use crate::exit::Failure;
use crate::member_selector::select;
use crate::output::TableRow;
use crate::output::table::{Column, left, right};

/// A learner at most this many entries behind counts as caught up. The leader makes the final check.
const LAG_ENTRIES_MAX: u64 = 1_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberList(Vec<Member>);

/// A member, as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) node_id: u64,
    pub(crate) voter: bool,
    pub(crate) leader: bool,
    /// The member is the leader, or is connected to it.
    pub(crate) connected: bool,
    /// How many entries of the leader's log the member lacks; `null` if that is unknown.
    pub(crate) behind: Option<u64>,
    pub(crate) client_address: String,
    pub(crate) peer_address: String,
    pub(crate) liveness_address: String,
    /// False for a member that was added and has not joined yet.
    pub(crate) started: bool,
}

impl Member {
    fn raft_role(&self) -> &'static str {
        match (self.leader, self.voter) {
            (true, _) => "leader",
            _ if !self.started => "unstarted",
            (false, true) => "voter",
            (false, false) => "learner",
        }
    }
}

impl TableRow for Member {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("name"), |row| row.name.clone()),
        (right("node"), |row| row.node_id.to_string()),
        (left("role"), |row| row.raft_role().to_owned()),
        (left("connected"), |row| {
            if row.connected { "yes" } else { "no" }.to_owned()
        }),
        (right("behind"), |row| {
            row.behind.map_or("?".to_owned(), |behind| behind.to_string())
        }),
        (left("clients"), |row| row.client_address.clone()),
    ];
}

impl MemberList {
    /// Builds the list from the status response of the leader, whose node id is `leader`.
    pub(super) fn of(leader: u64, status: &v1::StatusResponse) -> Self {
        let members = status
            .topology
            .as_ref()
            .map_or(&[][..], |topology| &topology.members);
        let member = |member: &v1::MemberInfo| {
            let is_leader = member.node_id == leader;
            let peer = status.peers.iter().find(|peer| peer.node_id == member.node_id);
            let matched = peer.map(|peer| peer.matched_index).filter(|index| *index > 0);
            Member {
                name: member.name.clone(),
                node_id: member.node_id,
                voter: member.voter,
                leader: is_leader,
                connected: is_leader || peer.is_some_and(|peer| peer.linked),
                behind: if is_leader {
                    Some(0)
                } else {
                    matched.map(|matched| status.last_log_index.saturating_sub(matched))
                },
                client_address: member.client_address.clone(),
                peer_address: member.peer_address.clone(),
                liveness_address: member.liveness_address.clone(),
                started: true,
            }
        };
        Self(members.iter().map(member).collect())
    }

    /// Appends the members that were added but have not started, unless they have joined in the meantime.
    pub(super) fn with_unstarted(mut self, mut pending: Vec<v1::PendingMember>) -> Self {
        pending.retain(|pending| self.0.iter().all(|member| member.node_id != pending.node_id));
        self.0.extend(pending.into_iter().map(|pending| Member {
            name: pending.name,
            node_id: pending.node_id,
            peer_address: pending.peer_address,
            ..Member::default()
        }));
        self
    }

    pub(super) fn contains(&self, name_or_id: &str) -> Result<bool, Failure> {
        Ok(!self.find(name_or_id)?.is_empty())
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.0
    }

    fn find(&self, text: &str) -> Result<Vec<&Member>, Failure> {
        select(text, &self.0, |member| (member.name.as_str(), member.node_id))
    }

    fn resolve_id(&self, name_or_id: &str) -> Result<u64, Failure> {
        self.resolve(name_or_id).map(|member| member.node_id)
    }

    fn resolve(&self, name_or_id: &str) -> Result<&Member, Failure> {
        let found = self.find(name_or_id)?;
        match found[..] {
            [member] => Ok(member),
            [] => {
                let known: Vec<String> = self
                    .0
                    .iter()
                    .map(|member| format!("{} ({})", member.name, member.node_id))
                    .collect();
                Err(Failure::Usage(format!(
                    "{name_or_id}: no member has this name or node id; the members are {}",
                    known.join(", ")
                )))
            }
            [..] => Err(ambiguous_name_error(name_or_id, &found)),
        }
    }

    pub(super) fn resolve_ids(&self, names: &[String]) -> Result<Vec<u64>, Failure> {
        names.iter().map(|name| self.resolve_id(name)).collect()
    }

    /// The node ids of the voter `old` and of its replacement `new`. A removal is permanent, so other roles are rejected.
    pub(super) fn resolve_replacement(&self, old: &str, new: &str) -> Result<(u64, u64), Failure> {
        let (leaving, staying) = (self.resolve(old)?, self.resolve(new)?);
        let why = match (leaving.voter, staying.voter) {
            _ if leaving == staying => format!("{old} cannot replace itself"),
            (false, true) => format!(
                "{old} is a learner and {new} is a voter; name the voter first: quorate member replace {new} {old}"
            ),
            (false, false) => {
                format!("{old} is not a voter; to remove a learner, use `quorate member remove`")
            }
            (true, true) => format!(
                "{new} is already a voter, so it cannot replace {old}; name a learner, or use `quorate member remove`"
            ),
            (true, false) => return Ok((leaving.node_id, staying.node_id)),
        };
        Err(Failure::Usage(why))
    }

    /// Why one of `names` cannot be promoted yet, or `None` if all can.
    pub(super) fn reason_to_wait(&self, names: &[String]) -> Result<Option<String>, Failure> {
        for name in names {
            let found = self.find(name)?;
            let why = match found[..] {
                [] => format!("{name} has not joined yet"),
                [member] if member.voter => continue,
                [member] if !member.connected => format!("{name} is not connected to the leader"),
                [member] => match member.behind {
                    None => format!("{name} has not received any log entries yet"),
                    Some(behind) if behind > LAG_ENTRIES_MAX => format!("{name} is {behind} entries behind"),
                    Some(_) => continue,
                },
                [..] => return Err(ambiguous_name_error(name, &found)),
            };
            return Ok(Some(why));
        }
        Ok(None)
    }
}

fn ambiguous_name_error(text: &str, members: &[&Member]) -> Failure {
    let ids: Vec<String> = members.iter().map(|member| member.node_id.to_string()).collect();
    Failure::Usage(format!(
        "{text}: several members have this name (nodes {}); use the node id",
        ids.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> v1::StatusResponse {
        let member = |node_id, name: &str, voter| v1::MemberInfo {
            node_id,
            name: name.to_owned(),
            voter,
            ..Default::default()
        };
        let peer = |node_id, linked, matched_index| v1::PeerStatus {
            node_id,
            linked,
            matched_index,
            ..Default::default()
        };
        v1::StatusResponse {
            topology: Some(v1::Topology {
                members: vec![
                    member(1, "a", true),
                    member(2, "b", true),
                    member(3, "c", true),
                    member(40, "c", false),
                    member(41, "d", false),
                    member(42, "e", false),
                    member(43, "f", false),
                    member(44, "7", false),
                ],
                ..Default::default()
            }),
            last_log_index: 2_000,
            peers: vec![
                peer(2, true, 2_000),
                peer(3, false, 500),
                peer(40, true, 1_990),
                peer(41, true, 999),
                peer(42, true, 0),
                peer(43, false, 2_000),
                peer(44, true, 1_000),
            ],
            ..Default::default()
        }
    }

    #[test]
    fn members_show_their_role_connection_and_lag() {
        let list = MemberList::of(1, &status());
        let rows: Vec<String> = list
            .members()
            .iter()
            .map(|member| member.cells().join(" "))
            .collect();
        assert_eq!(
            rows,
            [
                "a 1 leader yes 0 ",
                "b 2 voter yes 0 ",
                "c 3 voter no 1500 ",
                "c 40 learner yes 10 ",
                "d 41 learner yes 1001 ",
                "e 42 learner yes ? ",
                "f 43 learner no 0 ",
                "7 44 learner yes 1000 "
            ]
        );
        assert_eq!(
            MemberList::of(1, &v1::StatusResponse::default()),
            MemberList(Vec::new())
        );
    }

    #[test]
    fn member_is_found_by_unique_name_or_node_id() {
        let list = MemberList::of(1, &status());
        let cases = [
            ("a", Ok(1)),
            ("40", Ok(40)),
            ("7", Ok(44)),
            ("c", Err("several members have this name (nodes 3 and 40)")),
            (
                "x",
                Err("no member has this name or node id; the members are a (1), b (2)"),
            ),
            ("99", Err("no member has this name")),
            ("-1", Err("no member has this name")),
        ];
        for (text, want) in cases {
            match (list.resolve_id(text), want) {
                (Ok(node), Ok(want)) => assert_eq!(node, want, "{text}"),
                (Err(Failure::Usage(line)), Err(want)) => assert!(line.contains(want), "{text}: {line}"),
                (got, _) => panic!("{text}: {got:?}"),
            }
        }
    }

    #[test]
    fn a_replacement_needs_a_voter_and_a_learner() {
        let mut list = MemberList::of(1, &status());
        let rejection = |list: &MemberList, old, new| match list.resolve_replacement(old, new) {
            Err(Failure::Usage(line)) => line,
            other => panic!("{old} {new}: {other:?}"),
        };
        assert_eq!(list.resolve_replacement("3", "d"), Ok((3, 41)));
        for (old, new, want) in [
            ("d", "3", "quorate member replace 3 d"),
            ("d", "e", "d is not a voter"),
            ("3", "b", "b is already a voter"),
            ("b", "2", "b cannot replace itself"),
            ("x", "d", "no member has this name"),
        ] {
            assert!(rejection(&list, old, new).contains(want), "{old} {new}");
        }
        let promoted = list.0.iter_mut().find(|member| member.name == "d");
        promoted.unwrap().voter = true;
        assert!(rejection(&list, "3", "d").contains("d is already a voter"));
    }

    #[test]
    fn learners_that_have_not_caught_up_are_waited_for() {
        let list = MemberList::of(1, &status());
        let cases = [
            (&["40", "b"][..], None),
            (&["7"], None),
            (&["40", "x"], Some("x has not joined yet")),
            (&["d"], Some("d is 1001 entries behind")),
            (&["e"], Some("e has not received any log entries yet")),
            (&["f"], Some("f is not connected to the leader")),
        ];
        for (names, want) in cases {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(
                list.reason_to_wait(&names),
                Ok(want.map(str::to_owned)),
                "{names:?}"
            );
        }
        assert!(list.reason_to_wait(&["c".to_owned()]).is_err());
    }
}
