//! The web console's warnings: each states a problem and its remedy. Backticks in them mark commands.

use quorate_api::v1;
use quorate_kv::{KvAlarm, KvAlarmKind};
use quorate_machine::StateImage;
use serde_json::{Value, json};

use super::collect::ClusterReports;
use super::elected_roles::count_vacant;
use super::pools::Pools;
use super::report::Report;
use crate::cluster_status::{Digests, MemberStatus};

// The thresholds are those of deploy/prometheus/alerts.yaml.
const QUOTA_WARNING_PERCENT: u64 = 80;
const FAILOVERS_MAX: usize = 3;
const FAILOVER_WINDOW_MINUTES: u64 = 30;

const QUOTA_ADVICE: &str = "Delete keys and run `etcdctl compact`, set `auto_compaction_retention`, or raise \
                          `quota_backend_bytes`.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Critical,
    Warning,
    Notice,
}

#[derive(Debug)]
pub(super) struct Warning {
    severity: Severity,
    problem: String,
    action: String,
}

impl Warning {
    pub(super) fn json(&self) -> Value {
        let severity = match self.severity {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Notice => "notice",
        };
        json!({ "severity": severity, "problem": self.problem, "action": self.action })
    }
}

#[derive(Default)]
struct Warnings(Vec<Warning>);

impl Warnings {
    fn add(&mut self, severity: Severity, problem: impl Into<String>, action: impl Into<String>) {
        let (problem, action) = (problem.into(), action.into());
        self.0.push(Warning {
            severity,
            problem,
            action,
        });
    }
}

/// Returns all warnings, the most severe first.
pub(super) fn find(
    collected: &ClusterReports,
    alarms: &[KvAlarm],
    state: Option<(&StateImage, &Pools)>,
    now_ms: u64,
) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    check_leader(&mut warnings, collected, now_ms);
    for replica in &collected.cluster.replicas {
        // `answer` is the replica's status, or the reason why it could not be reached.
        match (&replica.answer, collected.report(replica)) {
            (Err(reason), _) => warn_unreachable(&mut warnings, collected, replica, reason),
            (_, Some(report)) => check_ready(&mut warnings, collected, replica, report),
            _ => {}
        }
    }
    check_liveness_links(&mut warnings, collected);
    check_data(&mut warnings, collected, alarms);
    if let Some((image, pools)) = state {
        check_pools_and_roles(&mut warnings, image, pools);
        check_workers(&mut warnings, image);
    }
    add_self_reported(&mut warnings, collected);
    check_versions(&mut warnings, collected);
    warnings.0.sort_by_key(|warning| warning.severity);
    warnings.0
}

fn reports(collected: &ClusterReports) -> impl Iterator<Item = (&MemberStatus, &Report)> {
    let members = collected.cluster.replicas.iter();
    members.filter_map(|replica| Some((replica, collected.report(replica)?)))
}

fn check_leader(warnings: &mut Warnings, collected: &ClusterReports, now_ms: u64) {
    let cluster = &collected.cluster;
    let voters = cluster.voters().count();
    // A replica that has not joined yet knows no voters; `check_ready` warns about that.
    if voters > 0 && cluster.leader_with_majority().is_none() {
        let advice = if cluster.working_voters() < cluster.majority() {
            "If the other voters are running, this replica is cut off from them: open another replica's \
             console. If they are lost for good, see `quorate recover --help`."
        } else {
            "If this lasts, check that the replicas reach each other's peer and liveness ports."
        };
        let reason = cluster.why_leaderless();
        let reason = reason.strip_prefix("no leader: ").unwrap_or(&reason);
        warnings.add(
            Severity::Critical,
            "There is no working leader, so writes and linearizable reads wait or fail",
            format!("{}. {advice}", capitalized(reason)),
        );
    }
    if voters > 0 && voters.is_multiple_of(2) {
        warnings.add(
            Severity::Notice,
            format!(
                "{voters} voters tolerate the same number of failures as {} voters",
                voters - 1
            ),
            "Promote a learner with `quorate member promote`, or remove a voter.",
        );
    }
    let is_recent_failover = |change: &&v1::LeaderChange| {
        use v1::LeaderChangeReason::{Crash, Timeout};
        let age_ms = now_ms.saturating_sub(change.at_unix_ms);
        matches!(change.reason(), Crash | Timeout) && age_ms < FAILOVER_WINDOW_MINUTES * 60_000
    };
    let failovers = collected.leader_changes.iter().filter(is_recent_failover).count();
    if failovers > FAILOVERS_MAX {
        warnings.add(
            Severity::Warning,
            format!("The leader failed {failovers} times in {FAILOVER_WINDOW_MINUTES} minutes"),
            "Look for restarts, a slow disk, CPU throttling or packet loss. On a slow network, choose a `profile` \
             with longer timeouts.",
        );
    }
}

fn check_pools_and_roles(warnings: &mut Warnings, image: &StateImage, pools: &Pools) {
    let counts = [
        (
            count_vacant(&image.roles()) as u64,
            ["role is vacant", "roles are vacant"],
            "No candidate is eligible, or the last holder's TTL has yet to pass. `quorate role list` shows the candidates.",
        ),
        (
            pools.sum(|pool| pool.waiting),
            ["item has no worker", "items have no worker"],
            "Open the pool below to see why, or run `quorate pool pending`.",
        ),
        (
            pools.sum(|pool| pool.set_aside),
            [
                "item is set aside because it keeps failing",
                "items are set aside because they keep failing",
            ],
            "Open the pool below to see the errors. Fix the cause, and run `quorate pool retry POOL`.",
        ),
        (
            pools.sum(|pool| pool.sick_workers),
            ["worker of a pool is sick", "workers of pools are sick"],
            "Such a worker fails items that others can run. Open the pool below to see its error.",
        ),
    ];
    for (count, [one, several], action) in counts.into_iter().filter(|(count, ..)| *count > 0) {
        let problem = if count == 1 { one } else { several };
        warnings.add(Severity::Warning, format!("{count} {problem}"), action);
    }
}

fn check_workers(warnings: &mut Warnings, image: &StateImage) {
    if image.sick_workers().next().is_some() {
        warnings.add(
            Severity::Warning,
            "A worker is sick: it fails work that others can do",
            "`quorate workers list` shows each sick worker's error. A repaired worker returns by itself.",
        );
    }
    if image.set_aside_work().next().is_some() {
        warnings.add(
            Severity::Warning,
            "Work is set aside because it keeps failing",
            "`quorate workers retry --dry-run` shows the errors. Fix the cause, and run `quorate workers retry`.",
        );
    }
}

fn warn_unreachable(
    warnings: &mut Warnings,
    collected: &ClusterReports,
    replica: &MemberStatus,
    reason: &str,
) {
    let (name, address) = (replica.name(), &replica.member.peer_address);
    let mut action = format!("Start it, or check the network to {address}.");
    // Rejoining and removing a member both need a leader.
    if collected.cluster.leader_with_majority().is_some() {
        action += &if replica.member.voter {
            " If its data is lost, start it with an empty directory, and it rejoins.".to_owned()
        } else {
            format!(" If it is no longer needed, run `quorate member remove {name}`.")
        };
    }
    warnings.add(
        Severity::Warning,
        format!("Replica {name} is unreachable: {reason}"),
        action,
    );
}

fn check_ready(warnings: &mut Warnings, collected: &ClusterReports, replica: &MemberStatus, report: &Report) {
    let name = replica.name();
    let Some(reason) = &report.not_ready_because else {
        return;
    };
    match report.status.role() {
        v1::Role::Stopped => warnings.add(
            Severity::Critical,
            format!("Replica {name} is not running: {reason}"),
            "Read its log. After a disk fault, keep a copy of its data directory, fix the disk, and start it with an \
             empty directory.",
        ),
        v1::Role::Forming => warnings.add(
            Severity::Critical,
            format!("Replica {name} is not part of a cluster yet: {reason}"),
            "Start all replicas named in `--replicas`, each with the same `--replicas` value. Check their \
             names and peer ports.",
        ),
        v1::Role::Learner => warnings.add(
            Severity::Notice,
            format!("Replica {name} is a learner and does not vote"),
            format!("Once it has caught up, run `quorate member promote {name}`. Keep the number of voters odd."),
        ),
        // Without a leader no replica is ready, and `check_leader` has already warned.
        _ if collected.cluster.leader_with_majority().is_some() => warnings.add(
            Severity::Warning,
            format!("Replica {name} is not ready: {reason}"),
            "This is normal while it starts or stops. If it lasts, check its disk and its network to the leader.",
        ),
        _ => {}
    }
}

/// Warns about broken liveness links. Skips unreachable members, which have their own warning.
fn check_liveness_links(warnings: &mut Warnings, collected: &ClusterReports) {
    for (replica, report) in reports(collected) {
        for peer in report.status.peers.iter().filter(|peer| !peer.linked) {
            let mut members = collected.cluster.replicas.iter();
            if let Some(other) =
                members.find(|other| other.member.node_id == peer.node_id && other.answer.is_ok())
            {
                let (name, address) = (other.name(), &other.member.liveness_address);
                warnings.add(
                    Severity::Warning,
                    format!("Replica {} has no liveness link to {name}", replica.name()),
                    format!("Check that it can connect to {address}. Until then, it detects a crash of {name} only by timeout."),
                );
            }
        }
    }
}

fn check_data(warnings: &mut Warnings, collected: &ClusterReports, alarms: &[KvAlarm]) {
    if let Digests::Different { index, replicas } = collected.cluster.digests() {
        warnings.add(
            Severity::Critical,
            format!("The states of {} differ at log index {index}", replicas.join(", ")),
            "Compare the digests in `quorate status --output json`. Stop the replica that differs, keep its data \
             directory, and report a bug.",
        );
    }
    let percent = |report: &Report| report.kv_bytes.saturating_mul(100) / report.kv_quota_bytes.max(1);
    let fullest = reports(collected)
        .map(|(replica, report)| (percent(report), replica.name()))
        .max();
    match fullest {
        Some((100.., name)) => {
            let problem = format!(
                "Keys and their history have reached the quota of replica {name}, which rejects puts"
            );
            warnings.add(Severity::Critical, problem, QUOTA_ADVICE);
        }
        Some((percent @ QUOTA_WARNING_PERCENT.., name)) => {
            let problem = format!("Keys and their history use {percent}% of the quota of replica {name}");
            warnings.add(Severity::Warning, problem, QUOTA_ADVICE);
        }
        _ => {}
    }
    for (kind, name) in [
        (KvAlarmKind::NoSpace, "NOSPACE"),
        (KvAlarmKind::Corrupt, "CORRUPT"),
    ] {
        if alarms.iter().any(|alarm| alarm.kind == kind) {
            let action = "Fix its cause, and then run `etcdctl alarm disarm`.";
            warnings.add(Severity::Critical, format!("The {name} alarm is raised"), action);
        }
    }
}

/// Adds the replicas' own warnings, which `quorate status` also prints. Each has the form "problem; remedy".
fn add_self_reported(warnings: &mut Warnings, collected: &ClusterReports) {
    let mut texts: Vec<(&str, Vec<String>)> = Vec::new();
    for (replica, report) in reports(collected) {
        // Skip the warnings that `warn_unreachable`, `check_data` and `check_ready` already produce.
        let is_new = |text: &&String| {
            !text.contains(" cannot be reached")
                && !text.starts_with("puts are rejected, because")
                && Some(*text) != report.not_ready_because.as_ref()
        };
        for text in report.status.warnings.iter().filter(is_new) {
            match texts.iter_mut().find(|(known, _)| *known == text.as_str()) {
                Some((_, names)) => names.push(replica.name()),
                None => texts.push((text.as_str(), vec![replica.name()])),
            }
        }
    }
    for (text, names) in texts {
        let names = names.join(", ");
        match text.split_once("; ") {
            Some((problem, action)) => {
                warnings.add(
                    Severity::Warning,
                    format!("On {names}: {problem}"),
                    capitalized(action) + ".",
                );
            }
            None => warnings.add(Severity::Notice, format!("On {names}: {text}"), ""),
        }
    }
}

fn check_versions(warnings: &mut Warnings, collected: &ClusterReports) {
    let reports = collected.reports.values().flatten();
    let mut versions: Vec<String> = reports.map(|report| report.status.version.clone()).collect();
    versions.sort();
    versions.dedup();
    if versions.len() > 1 {
        warnings.add(
            Severity::Notice,
            format!("The replicas run different versions: {}", versions.join(", ")),
            "Finish the upgrade, one replica at a time. New features work once all replicas are upgraded.",
        );
    }
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(chars).collect()
}

#[cfg(test)]
mod tests {
    use super::super::collect::example::{Reports, cluster_with, report_of};
    use quorate_replica::ReportError;

    use super::*;

    fn lines(collected: &ClusterReports, alarms: &[KvAlarm]) -> Vec<String> {
        let line = |warning: &Warning| {
            format!(
                "{:?}: {} -> {}",
                warning.severity, warning.problem, warning.action
            )
        };
        find(collected, alarms, None, 10_000_000)
            .iter()
            .map(line)
            .collect()
    }

    fn take_down(reports: &mut Reports, node: u64) {
        reports.insert(
            node,
            Err(ReportError::Unreachable("the connection failed".to_owned())),
        );
        for report in reports.values_mut().flatten() {
            for peer in report.status.peers.iter_mut().filter(|peer| peer.node_id == node) {
                peer.linked = false;
                report
                    .status
                    .warnings
                    .push(format!("node {node} cannot be reached"));
            }
        }
    }

    #[test]
    fn each_problem_is_reported_once_with_its_remedy() {
        let cases: &[(fn(&mut Reports), &[&str])] = &[
            (|_| (), &[]),
            (
                |reports| take_down(reports, 3),
                &[
                    "Warning: Replica c is unreachable: the connection failed -> Start it, or check the network to 10.0.0.3:2380. If its",
                ],
            ),
            (
                |reports| {
                    take_down(reports, 2);
                    take_down(reports, 3);
                    report_of(reports, 1).not_ready_because = Some("no leader is known".to_owned());
                },
                &[
                    "fail -> 1 of 3 voters are responding, and 2 are needed",
                    "b is unreachable",
                    "c is unreachable",
                ],
            ),
            (
                |reports| report_of(reports, 3).not_ready_because = Some("9 entries behind".to_owned()),
                &["Warning: Replica c is not ready: 9 entries behind"],
            ),
            (
                |reports| {
                    report_of(reports, 3).status.set_role(v1::Role::Learner);
                    report_of(reports, 3).not_ready_because = Some("a learner".to_owned());
                },
                &["`quorate member promote c`"],
            ),
            (
                |reports| {
                    report_of(reports, 3).status.set_role(v1::Role::Stopped);
                    report_of(reports, 3).not_ready_because = Some("stopped by a fault".to_owned());
                },
                &["Critical: Replica c is not running: stopped by a fault"],
            ),
            (
                |reports| report_of(reports, 1).status.peers[1].linked = false,
                &["a has no liveness link to c -> Check that it can connect to 10.0.0.3:2382"],
            ),
            (
                |reports| report_of(reports, 3).status.state_digest = vec![7; 16],
                &["Critical: The states of a, b, c differ at log index 9"],
            ),
            (|reports| report_of(reports, 2).kv_bytes = 79, &[]),
            (
                |reports| report_of(reports, 2).kv_bytes = 80,
                &["Warning: Keys and their history use 80% of the quota of replica b"],
            ),
            (
                |reports| report_of(reports, 2).kv_bytes = 100,
                &["Critical: Keys and their history have reached the quota of replica b"],
            ),
            (
                |reports| {
                    (1..=2).for_each(|node| {
                        report_of(reports, node).status.warnings = vec!["it is slow; fix it".to_owned()]
                    })
                },
                &["Warning: On a, b: it is slow -> Fix it."],
            ),
            (
                |reports| reports.get_mut(&2).unwrap().as_mut().unwrap().status.version = "0.1.0".to_owned(),
                &["Notice: The replicas run different versions: 0.1.0, 0.2.0"],
            ),
        ];
        for (change, want) in cases {
            let got = lines(&cluster_with(change), &[]);
            let matches = got.iter().zip(*want).all(|(got, want)| got.contains(want));
            assert!(matches && got.len() == want.len(), "{got:#?} is not {want:#?}");
        }
    }

    #[test]
    fn only_recent_failures_count_as_frequent_leader_changes() {
        let change = |reason: v1::LeaderChangeReason, at_unix_ms| v1::LeaderChange {
            reason: reason.into(),
            at_unix_ms,
            ..Default::default()
        };
        let mut collected = cluster_with(|_| ());
        collected.leader_changes = vec![change(v1::LeaderChangeReason::Crash, 9_999_000); 3];
        collected
            .leader_changes
            .push(change(v1::LeaderChangeReason::Crash, 1));
        collected
            .leader_changes
            .push(change(v1::LeaderChangeReason::Transfer, 9_999_000));
        assert!(lines(&collected, &[]).is_empty());
        collected
            .leader_changes
            .push(change(v1::LeaderChangeReason::Timeout, 9_999_000));
        assert!(lines(&collected, &[])[0].contains("The leader failed 4 times"));
    }

    #[test]
    fn an_alarm_of_several_members_is_one_warning() {
        let alarms = [1, 2].map(|member| KvAlarm {
            kind: KvAlarmKind::NoSpace,
            member,
        });
        let got = lines(&cluster_with(|_| ()), &alarms);
        assert!(
            got.len() == 1 && got[0].starts_with("Critical: The NOSPACE alarm"),
            "{got:?}"
        );
    }
}
