//! The text output of `quorate status`. Partitions, watchers, timings and peers are only in the JSON.
//!
//! Lines are at most 80 characters long, unless a single name or number is longer. If the tables would be
//! wider, each replica gets a paragraph instead.

use quorate_client::v1::StatusResponse;
use quorate_server::cluster_status::{ClusterStatus, Digests, MemberStatus};

use crate::leader_priorities::LeaderPriorities;
use crate::output::enum_name;
use crate::output::table::{Table, left, right};
use crate::output::text::{escape_control_chars, wrap_words};
use crate::output::time::{format_ms, format_us, format_utc};

const WIDTH: usize = 80;
/// The column at which the text after a label starts.
const INDENT: usize = 9;

/// Renders the whole status. `now_ms` is the current Unix time, for the age of the last leader change.
pub(super) fn show(
    cluster: &ClusterStatus,
    priorities: &LeaderPriorities,
    secrets: Option<&str>,
    now_ms: u64,
) -> String {
    let mut page = String::new();
    let total = cluster.replicas.len();
    let plural = if total == 1 { "" } else { "s" };
    page += &labelled_line(
        "cluster",
        &format!("{}, {total} replica{plural}", cluster.cluster_id()),
    );
    page += &labelled_line("leader", &describe_leader(cluster));
    if let Some(change) = cluster.last_change() {
        let (name, reason) = (
            cluster.name_of(change.node_id),
            enum_name::change_reason(change.reason),
        );
        let (at, took) = (format_utc(change.at_unix_ms), format_us(change.took_us));
        let ago = format_ms(now_ms.saturating_sub(change.at_unix_ms));
        page += &labelled_line(
            "elected",
            &format!(
                "{name} in term {} (cause: {reason}), in {took}, {ago} ago at {at}",
                change.term
            ),
        );
    }
    if priorities.values().any(|priority| *priority != 0) {
        let entries = priorities
            .iter()
            .map(|(node, priority)| format!("{}={priority}", cluster.name_of(*node)));
        page += &labelled_line("priority", &Vec::from_iter(entries).join(", "));
    }
    page += &labelled_line("digests", &describe_digests(&cluster.digests()));
    if let Some(secrets) = secrets {
        page += &labelled_line("secrets", secrets);
    }
    page.push('\n');
    page += &tables(cluster).unwrap_or_else(|| paragraphs(cluster));
    let problems = problems(cluster);
    if !problems.is_empty() {
        page.push('\n');
        page += &problems;
    }
    page
}

fn describe_leader(cluster: &ClusterStatus) -> String {
    if let Some(leading) = cluster.claimed_leader() {
        let member = &leading.member;
        let majority_note = if cluster.leader_with_majority().is_none() {
            "; WITHOUT A MAJORITY"
        } else {
            ""
        };
        return format!(
            "{} (node {}) at {}, term {}{majority_note}",
            leading.name(),
            member.node_id,
            member.client_address,
            leading.term()
        );
    }
    match cluster.reported_leader() {
        Some(hint) => format!(
            "not responding; last known leader is {}, term {}",
            cluster.name_of(hint.node_id),
            hint.term
        ),
        None => "none".to_owned(),
    }
}

fn describe_digests(digests: &Digests) -> String {
    match digests {
        Digests::Equal { index, replicas } => {
            format!("equal at log index {index} on {}", replicas.join(", "))
        }
        Digests::Different { index, replicas } => format!(
            "DIFFERENT at log index {index} among {}: one replica's state has diverged; stop it and \
             report a bug",
            replicas.join(", ")
        ),
        Digests::Unknown => "not comparable now: no two replicas show the same log index".to_owned(),
    }
}

/// Renders the tables of log positions and of state. Returns `None` if they would be too wide.
fn tables(cluster: &ClusterStatus) -> Option<String> {
    let mut log = Table::new(&[
        left("REPLICA"),
        left("ROLE"),
        right("TERM"),
        right("LAST"),
        right("COMMITTED"),
        right("APPLIED"),
        right("SNAPSHOT"),
    ]);
    let mut state = Table::new(&[
        left("REPLICA"),
        right("REVISION"),
        right("COLLECTIONS"),
        right("SESSIONS"),
        right("FSYNC P50"),
        right("FSYNC P99"),
        right("UP"),
    ]);
    for replica in &cluster.replicas {
        let Some(status) = replica.status() else {
            log.add_row(vec![replica.name(), "unreachable".to_owned()]);
            continue;
        };
        log.add_row(vec![
            replica.name(),
            enum_name::raft_role(status.role),
            replica.term().to_string(),
            status.last_log_index.to_string(),
            status.committed_index.to_string(),
            status.applied_index.to_string(),
            status.snapshot_index.to_string(),
        ]);
        state.add_row(vec![
            replica.name(),
            status.revision.to_string(),
            status.collections.to_string(),
            status.sessions.to_string(),
            fsync_latency(status.flush_p50_us),
            fsync_latency(status.flush_p99_us),
            format_ms(status.uptime_ms),
        ]);
    }
    let mut text = log.take_text();
    if state.row_count() > 0 {
        text.push('\n');
        text += &state.take_text();
    }
    let fits = text.lines().all(|line| line.chars().count() <= WIDTH);
    fits.then_some(text)
}

fn paragraphs(cluster: &ClusterStatus) -> String {
    let paragraph = |replica: &MemberStatus| {
        let summary = match replica.status() {
            None => "unreachable".to_owned(),
            Some(status) => replica_summary(replica, status),
        };
        let text = escape_control_chars(&format!("{}: {summary}", replica.name()));
        wrap_words(&text, WIDTH, INDENT) + "\n"
    };
    cluster.replicas.iter().map(paragraph).collect()
}

fn replica_summary(replica: &MemberStatus, status: &StatusResponse) -> String {
    format!(
        "{}, term {}; log: last {}, committed {}, applied {}, snapshot {}; revision {}, collections {}, sessions {}; \
         fsync p50 {}, p99 {}; up {}",
        enum_name::raft_role(status.role),
        replica.term(),
        status.last_log_index,
        status.committed_index,
        status.applied_index,
        status.snapshot_index,
        status.revision,
        status.collections,
        status.sessions,
        fsync_latency(status.flush_p50_us),
        fsync_latency(status.flush_p99_us),
        format_ms(status.uptime_ms)
    )
}

/// Zero means that nothing was measured yet.
fn fsync_latency(us: u64) -> String {
    if us == 0 { "-".to_owned() } else { format_us(us) }
}

fn problems(cluster: &ClusterStatus) -> String {
    let mut lines = String::new();
    for replica in &cluster.replicas {
        let name = replica.name();
        match &replica.answer {
            Err(why) => {
                let address = &replica.member.client_address;
                lines += &labelled_line("error", &format!("{name} at {address}: {why}"));
            }
            Ok(status) => {
                if !status.fault.is_empty() {
                    lines += &labelled_line("fault", &format!("{name}: {}", status.fault));
                }
                for warning in &status.warnings {
                    lines += &labelled_line("warning", &format!("{name}: {warning}"));
                }
            }
        }
    }
    lines
}

fn labelled_line(label: &str, text: &str) -> String {
    let text = wrap_words(&escape_control_chars(text), WIDTH - INDENT, 0);
    let text = text.replace('\n', &format!("\n{:INDENT$}", ""));
    format!("{label:<INDENT$}{text}\n")
}

#[cfg(test)]
mod tests {
    use quorate_client::v1::Role;

    use super::super::example::{replica, unreachable_replica};
    use super::*;

    fn show(cluster: &ClusterStatus, now_ms: u64) -> String {
        super::show(cluster, &[(1, 0), (2, 0)].into(), None, now_ms)
    }

    const NOW_MS: u64 = 1_795_244_634_623;

    #[test]
    fn three_replicas_one_of_them_down() {
        let mut slow = replica(1, Role::Follower, 57, 1);
        if let Ok(status) = &mut slow.answer {
            status.warnings = vec![
                "the median fsync takes 40 ms on this replica, and an election can take ten times as \
                 long as it should; use another disk"
                    .to_owned(),
                "node 3\n\u{1b}[2J cannot be reached".to_owned(),
            ];
            status.flush_p50_us = 0;
        }
        let cluster = ClusterStatus {
            replicas: vec![
                slow,
                replica(2, Role::Leader, 57, 1),
                unreachable_replica(3, "connection refused"),
            ],
        };
        let want = "\
cluster  abababababababababababababababab, 3 replicas
leader   b (node 2) at 10.0.0.2:2379, term 7
elected  b in term 7 (cause: crash), in 9.1 ms, 12 s ago at 2026-11-21 07:03:42Z
digests  equal at log index 57 on a, b

REPLICA  ROLE         TERM  LAST  COMMITTED  APPLIED  SNAPSHOT
a        follower        7    58         57       57        40
b        leader          7    58         57       57        40
c        unreachable

REPLICA  REVISION  COLLECTIONS  SESSIONS  FSYNC P50  FSYNC P99     UP
a              21            3         5          -     1.1 ms  2 min
b              21            3         5     120 us     1.1 ms  2 min

warning  a: the median fsync takes 40 ms on this replica, and an election can
         take ten times as long as it should; use another disk
warning  a: node 3\\n\\u{1b}[2J cannot be reached
error    c at 10.0.0.3:2379: connection refused
";
        assert_eq!(show(&cluster, NOW_MS), want);
    }

    #[test]
    fn no_leader_responds() {
        let mut stopped = replica(1, Role::Stopped, 57, 1);
        if let Ok(status) = &mut stopped.answer {
            status.fault = "the log cannot be written: no space left on device".to_owned();
            status.last_leader_change = None;
        }
        let cluster = ClusterStatus {
            replicas: vec![stopped, unreachable_replica(2, "timed out")],
        };
        let want = "\
cluster  abababababababababababababababab, 2 replicas
leader   not responding; last known leader is b, term 7
digests  not comparable now: no two replicas show the same log index

REPLICA  ROLE         TERM  LAST  COMMITTED  APPLIED  SNAPSHOT
a        stopped         7    58         57       57        40
b        unreachable

REPLICA  REVISION  COLLECTIONS  SESSIONS  FSYNC P50  FSYNC P99     UP
a              21            3         5     120 us     1.1 ms  2 min

fault    a: the log cannot be written: no space left on device
error    b at 10.0.0.2:2379: timed out
";
        assert_eq!(show(&cluster, NOW_MS), want);
        let nothing = show(
            &ClusterStatus {
                replicas: vec![unreachable_replica(1, "")],
            },
            0,
        );
        assert!(nothing.contains("\nleader   none\n"), "{nothing}");
    }

    #[test]
    fn leader_without_a_majority_is_marked() {
        let mut alone = replica(2, Role::Leader, 57, 1);
        if let Ok(status) = &mut alone.answer {
            status.peers.clear();
        }
        let replicas = vec![unreachable_replica(1, ""), alone, unreachable_replica(3, "")];
        let page = show(&ClusterStatus { replicas }, NOW_MS);
        let want = "\nleader   b (node 2) at 10.0.0.2:2379, term 7; WITHOUT A MAJORITY\n";
        assert!(page.contains(want), "{page}");
    }

    #[test]
    fn output_fits_in_80_columns_with_the_largest_numbers() {
        let mut replicas: Vec<MemberStatus> =
            (1..=5).map(|node| replica(node, Role::Follower, 57, 1)).collect();
        for replica in &mut replicas {
            replica.member.name =
                "a-rather-long-name-of-a-replica-as-kubernetes-makes-them-up-000".to_owned();
            if let Ok(status) = &mut replica.answer {
                status.last_log_index = u64::MAX;
                status.committed_index = u64::MAX;
                status.applied_index = u64::MAX;
                status.snapshot_index = u64::MAX;
                status.revision = u64::MAX;
                status.collections = u32::MAX;
                status.sessions = u32::MAX;
                status.flush_p50_us = u64::MAX;
                status.uptime_ms = u64::MAX;
                status.topology.as_mut().unwrap().term = u64::MAX;
                status.last_leader_change.as_mut().unwrap().at_unix_ms = u64::MAX;
                status.warnings = vec!["w".repeat(10_000)];
                status.state_digest = vec![replica.member.node_id as u8; 16];
            }
        }
        let page = show(&ClusterStatus { replicas }, u64::MAX);
        let longest = page.lines().map(|line| line.chars().count()).max();
        assert!(longest <= Some(WIDTH), "{page}");
        assert!(
            page.contains("DIFFERENT at log index 18446744073709551615"),
            "{page}"
        );
        // The tables still fit with a billion log entries.
        let large: Vec<MemberStatus> = (1..=3)
            .map(|node| replica(node, Role::Follower, 999_999_998, 1))
            .collect();
        assert!(tables(&ClusterStatus { replicas: large }).is_some());
    }
}
