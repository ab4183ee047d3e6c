//! Planted bugs, and how many seeds the simulation needs to find each.
//!
//! A bug counts as found only when a run fails with one of that bug's symptoms, within a bounded number of
//! seeds. `QUORATE_SABOTAGE` selects a single bug. This needs `--features quorate-testkit/sabotage`, and
//! `tests/full planted-bugs` runs it.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use quorate_types::sabotage::{BUG_ENV, Bug, IS_BUILT_IN};

use super::{SEED_VAR, addresses, damage, in_parallel, partial, run_in_child};

/// A bug counts as missed after this many seeds.
const SEEDS_MAX: usize = 40;
const MESSAGE_CHARS_MAX: usize = 120;
/// The target of the log lines in which a replica says why it takes no part in the cluster.
pub(crate) const COPY_GATE_LOG: &str = "quorate_replica::replica::bootstrap::copy_gate";

struct Search {
    bug: Bug,
    seeds: u64,
    took: Duration,
    /// The violation that revealed the bug, or `None` if it was not found.
    message: Option<String>,
}

/// Returns the dedicated test for a bug that random faults cannot find, because it needs a misbehaving peer,
/// disk corruption or an exact order of messages. Next to each such test, another with `would_be_noticed` in
/// its name plants the bug and shows that it is found. `Bug::description` explains each bug.
fn directed_test(bug: Bug) -> Option<&'static str> {
    match bug {
        // An election starts without failure reports from a majority.
        Bug::NoCrashQuorum => {
            Some("consensus::failover::failure_reports::tests::a_majority_picks_the_longest_log")
        }
        // A voter ignores the leader's lease merely because the vote request asks it to.
        Bug::LeaseBypassTrusted => Some("consensus::failover::vote_gate::tests::bypass_needs_own_evidence"),
        Bug::UncastVoteAdopted => Some("uncast_votes::a_leader_is_elected_whichever_member_the_vote_names"),
        Bug::OwnVoteNotChecked => Some("reads::a_follower_that_has_voted_for_another_ignores_the_old_leader"),
        Bug::ReportedVoteIgnored => {
            Some("deposed_leader::no_stale_read_when_followers_have_voted_for_another")
        }
        Bug::LogTimeFollowsWallClock => {
            Some("log_clock::tests::a_step_of_the_wall_clock_changes_no_duration")
        }
        Bug::WorkBlamedForWorker | Bug::ZonesStayMixed => Some("histories::random_histories_end_well"),
        Bug::TornTailAccepted => Some("disk::inspect::tests::no_flipped_bit_goes_unnoticed"),
        _ => None,
    }
}

/// Returns the bug's symptoms: a failed run has found this bug only if it prints one of these fragments.
fn symptoms(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::NoReadBarrier => &["stale", "was known before it was called"],
        Bug::AckBeforeFsync => &[
            "which was committed in or before term",
            "diverged",
            "lost",
            "conflicting commits",
            // openraft's own check: a follower no longer has entries that it acknowledged.
            "follower log reversion",
            "is an older copy",
        ],
        // The last symptom is an openraft assertion in debug builds: a replica restarted with a vote older
        // than its log.
        Bug::VoteNotPersisted => &[
            "has two leaders",
            "do not match",
            "was appended after",
            "must be greater than the leader id of last_log_id",
        ],
        Bug::ApplyTwice => &["diverged"],
        Bug::StaleLeaderExpires => &["before its TTL had passed", "although it was alive and reachable"],
        Bug::TermNotChecked => &["wrote after its successor"],
        Bug::RangeNotChecked => &["has lost its parent"],
        Bug::WatchGap => &["a watcher received"],
        Bug::SnapshotOmitsResults => &["diverged"],
        Bug::EpochNotChecked => &["a report under"],
        Bug::DeletedOwnerWrites => &["a former owner's write"],
        Bug::FormerReportKept => &["a former owner's report"],
        Bug::TimestampsNotReserved => &["the cluster returned timestamp"],
        Bug::RepairWithoutMajority => &["without a healthy majority"],
        Bug::TornWriteDroppedEarly => &["has lost the acknowledged key", "diverged"],
        Bug::DegradedLeaderStays => &["a healthy majority does not serve"],
        Bug::WrongConnectionKept => &["every name is right"],
        Bug::CopyAccepted => &["takes part in the cluster"],
        Bug::NoCrashQuorum
        | Bug::LeaseBypassTrusted
        | Bug::OwnVoteNotChecked
        | Bug::ReportedVoteIgnored
        | Bug::UncastVoteAdopted
        | Bug::WorkBlamedForWorker
        | Bug::ZonesStayMixed
        | Bug::LogTimeFollowsWallClock
        | Bug::TornTailAccepted => &[],
    }
}

/// Searches for every bug, and returns whether all were found.
pub(crate) fn run() -> bool {
    if !IS_BUILT_IN {
        eprintln!("no bugs are built in; add --features quorate-testkit/sabotage to look for them");
        return true;
    }
    let only = std::env::var(BUG_ENV).ok().filter(|only| !only.is_empty());
    let is_wanted = |bug: &Bug| only.as_deref().is_none_or(|only| only == bug.name());
    let simulated = Bug::ALL.iter().copied();
    let simulated = simulated.filter(|bug| directed_test(*bug).is_none() && is_wanted(bug));
    let found = in_parallel(simulated, look_for);
    let missed: Vec<&str> = found
        .iter()
        .filter(|search| search.message.is_none())
        .map(|search| search.bug.name())
        .collect();
    eprintln!("{}", table(&found));
    if missed.is_empty() {
        return true;
    }
    eprintln!(
        "not found: {}; to look closer: {BUG_ENV}=name {SEED_VAR}=1 and the command of this test",
        missed.join(", ")
    );
    false
}

/// The seeds whose faults can reach the bug.
fn seeds_for(bug: Bug) -> Box<dyn Iterator<Item = u64>> {
    match bug {
        Bug::RepairWithoutMajority => Box::new(damage::seeds_with(damage::DAMAGED_MAJORITY)),
        Bug::TornWriteDroppedEarly => Box::new(damage::seeds_with(damage::TORN_WRITES)),
        Bug::DegradedLeaderStays => Box::new(partial::FIRST_SEED + 1..),
        Bug::WrongConnectionKept => Box::new(addresses::FIRST_SEED..),
        _ => Box::new(1..),
    }
}

fn look_for(bug: Bug) -> Search {
    let began = Instant::now();
    let mut found = Search {
        bug,
        seeds: 0,
        took: Duration::ZERO,
        message: None,
    };
    for seed in seeds_for(bug).take(SEEDS_MAX) {
        found.seeds += 1;
        let run = run_in_child(seed, Some(bug));
        if run.status.success() {
            continue;
        }
        let mut message = String::from_utf8_lossy(&run.stderr).into_owned();
        let trace = String::from_utf8_lossy(&run.stdout);
        let lines = trace.split_inclusive('\n');
        message.extend(lines.filter(|line| line.contains(COPY_GATE_LOG)));
        if symptoms(bug).iter().any(|symptom| message.contains(symptom)) {
            found.message = Some(first_symptom(&message, symptoms(bug)));
            break;
        }
        eprintln!("{}: seed {seed} found something else: {message}", bug.name());
    }
    found.took = began.elapsed();
    eprintln!("{}: {} seeds, {:?}", bug.name(), found.seeds, found.message);
    found
}

/// Returns the first line of the output that has one of the symptoms, shortened.
fn first_symptom(message: &str, symptoms: &[&str]) -> String {
    let has_symptom = |line: &&str| symptoms.iter().any(|symptom| line.contains(symptom));
    let line = message.lines().find(has_symptom).unwrap_or_default();
    let line = line.split_once(": ").map_or(line, |(_, violation)| violation);
    match line.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{} ...", &line[..end]),
        None => line.to_owned(),
    }
}

/// Formats the results as a Markdown table, in the order of `Bug::ALL`.
fn table(found: &[Search]) -> String {
    let mut table =
        "| bug | what is wrong | found by | seeds | seconds | violation |\n|---|---|---|---|---|---|\n"
            .to_owned();
    for bug in Bug::ALL {
        let (name, description) = (bug.name(), bug.description());
        if let Some(test) = directed_test(*bug) {
            _ = writeln!(table, "| `{name}` | {description} | `{test}` | | | |");
        }
        for search in found.iter().filter(|search| search.bug == *bug) {
            let message = search
                .message
                .as_deref()
                .unwrap_or("**nothing**")
                .replace('|', "/");
            let (seeds, took) = (search.seeds, search.took.as_secs_f64());
            _ = writeln!(
                table,
                "| `{name}` | {description} | simulation | {seeds} | {took:.0} | {message} |"
            );
        }
    }
    table
}
