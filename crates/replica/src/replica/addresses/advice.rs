//! Tells the operator of a replica that is not at its address which command will work. No I/O.

use std::net::SocketAddr;

use quorate_types::Member;
use quorate_types::text::shell_word;

use super::locator::Located;

pub(crate) const IF_COPIED: &str = "If the data directories are copies, turn them into a new, independent cluster \
    with `quorate fork`, or with the Helm chart's values recover.id and recover.from";
const NO_LEADER: &str = "It finds no leader, which a member update needs. Start every replica with the current \
    addresses of all members in `--replicas` or `--initial-cluster`";
const ALL_MOVED: &str = "Every voter has a new address, as copies would, so they must become a new cluster";
const ADD_AGAIN: &str = "add this learner again, on an empty directory";

/// Whether no other host can dial `address`.
pub(crate) fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.starts_with("localhost:"),
    }
}

/// The command that gives `own` the peer address `configured`. It needs a leader, which `endpoint` can reach.
pub(crate) fn update_command(own: &Member, configured: &str, endpoint: &str, members: &[Member]) -> String {
    let update = |member: &Member, address: &str| {
        let id = member.node.0;
        let (endpoint, url) = (shell_word(endpoint), shell_word(&format!("http://{address}")));
        format!("etcdctl --endpoints {endpoint} member update {id:x} --peer-urls {url}")
    };
    // With etcd's flags, a replica that advertises no URL and listens on all interfaces is named localhost.
    let address = match configured.strip_prefix("localhost:") {
        Some(port) => format!("HOST:{port}"),
        None => configured.to_owned(),
    };
    // An address is rejected while another member has it, so that one first gets a placeholder.
    match members
        .iter()
        .find(|other| other.node != own.node && other.peer_address == address)
    {
        Some(other) => {
            let placeholder = format!("moved-{}.invalid:2380", other.node);
            format!("{} && {}", update(other, &placeholder), update(own, &address))
        }
        None => update(own, &address),
    }
}

/// `reached` are the peers that responded at their addresses in the membership. `moved_voters` has all voters,
/// if each waits at a new address. `learners` may include `own`.
pub(crate) fn for_waiting_replica(
    own: &Member,
    configured: &str,
    reached: &[(&Member, Located)],
    moved_voters: Option<&[Located]>,
    learners: &[&Member],
) -> String {
    if let Some((via, found)) = reached.iter().find(|(_, found)| !found.members.is_empty()) {
        let command = update_command(own, configured, &via.client_address, &found.members);
        return format!("If it has moved, run `{command}`. {IF_COPIED}");
    }
    let is_learner = learners.iter().any(|learner| learner.node == own.node);
    match moved_voters {
        Some(_) if is_learner => format!("{ALL_MOVED}. Follow their logs, and then {ADD_AGAIN}"),
        // A learner cannot see a fork if it lacks the voters' addresses, or once the fork is done.
        None if is_learner => format!(
            "{NO_LEADER}. If the voters become a new cluster by `quorate fork`, {ADD_AGAIN}. {IF_COPIED}"
        ),
        voters => voters
            .and_then(|voters| fork_advice(own, voters, learners))
            .unwrap_or_else(|| format!("{NO_LEADER}. {IF_COPIED}")),
    }
}

fn fork_advice(own: &Member, voters: &[Located], learners: &[&Member]) -> Option<String> {
    // The latest log has every committed write. All replicas choose the same one.
    let source = voters
        .iter()
        .max_by_key(|voter| (voter.last, voter.configured.node))?;
    let entries: Option<Vec<_>> = voters.iter().map(|voter| list_entry(&voter.configured)).collect();
    let names: Vec<_> = learners.iter().map(|learner| learner.name.to_string()).collect();
    let then = if names.is_empty() {
        String::new()
    } else {
        format!(
            " Then add these learners again, on empty directories: {}.",
            names.join(", ")
        )
    };
    Some(format!(
        "{ALL_MOVED}. Stop them all, run `quorate fork --from {} --name {} --replicas {} --data-dir DIR --yes` here and \
         the like on the others, and start them again.{then} With the Helm chart, set recover.id and recover.from instead",
        source.configured.name,
        own.name,
        shell_word(&entries?.join(","))
    ))
}

fn list_entry(member: &Member) -> Option<String> {
    let (host, peers) = member.peer_address.rsplit_once(':')?;
    let (_, clients) = member.client_address.rsplit_once(':')?;
    let (_, liveness) = member.liveness_address.rsplit_once(':')?;
    Some(format!("{}={host}:{clients}/{peers}/{liveness}", member.name))
}
