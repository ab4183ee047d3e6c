//! Planted bugs, and how many seeds the simulation needs to find each.
//!
//! A bug counts as found only when a run fails in the way that this bug must cause, within a bounded number of seeds.
//! `QUORATE_SABOTAGE` names one bug to look for alone. Needs `--features quorate-testkit/sabotage`; `tests/full planted-bugs` runs it.

use std::fmt::Write as _;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_types::sabotage::{BUG, Bug, IS_BUILT_IN};

use super::{SEED, THREADS, spawn};

/// A bug that so many seeds do not find is not found.
const SEEDS_MAX: u64 = 40;
/// Characters of what a run said that are kept.
const SAID_MAX: usize = 120;

/// How a bug was found.
struct Found {
    bug: Bug,
    by: &'static str,
    seeds: u64,
    took: Duration,
    /// `None`: it was not.
    said: Option<String>,
}

/// The tests that find what random faults do not: bugs without an effect on honest replicas, damage that the simulated disk cannot do,
/// and stale reads that need an exact order of messages (`deposed`, a whole cluster). Beside each, a test with `would_be_noticed` in its
/// name plants the bug and shows that it is found.
fn directed_test(bug: Bug) -> Option<&'static str> {
    match bug {
        Bug::NoWitnesses => Some("consensus::failover::witness::tests::who_may_act_and_who_runs"),
        Bug::BypassFromWire => Some("consensus::failover::vote_gate::tests::whose_word_counts"),
        Bug::AnswerForLater => Some("deposed::no_stale_read_when_old_acknowledgements_arrive_late"),
        Bug::VoteNotLookedAt => Some("reads::a_follower_that_has_voted_for_another_ignores_the_old_leader"),
        Bug::TornTailAccepted => Some("disk::inspect::tests::no_flipped_bit_goes_unnoticed"),
        _ => None,
    }
}

/// What a run says that found this bug, and not something else: one of these.
fn signs(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::NoReadBarrier => &["stale", "was known before it was called"],
        Bug::AckBeforeFsync => &[
            "which was committed by term",
            "diverged",
            "lost",
            "for committed, and",
            // openraft's own check: a follower no longer has entries that it acknowledged.
            "follower log reversion",
        ],
        // The last is openraft's, in debug builds: it woke up with an older vote than its log's.
        Bug::VoteNotPersisted => &[
            "has two leaders",
            "do not match",
            "was appended after",
            "must GE last_leader_log_ids",
        ],
        Bug::ApplyTwice => &["diverged"],
        Bug::StaleLeaderExpires => &["before its time was over", "although it lived and could be heard"],
        Bug::WatchGap => &["a watcher was told"],
        Bug::SnapshotForgets => &["diverged"],
        Bug::EpochNotChecked => &["a report under"],
        Bug::WindowNotCommitted => &["the cluster returned timestamp"],
        Bug::NoWitnesses
        | Bug::BypassFromWire
        | Bug::VoteNotLookedAt
        | Bug::AnswerForLater
        | Bug::TornTailAccepted => &[],
    }
}

/// Looks for every bug; whether all were found.
pub(crate) fn run() -> bool {
    if !IS_BUILT_IN {
        eprintln!("no bugs are built in; add --features quorate-testkit/sabotage to look for them");
        return true;
    }
    let only = std::env::var(BUG).ok().filter(|only| !only.is_empty());
    let is_wanted = |bug: &Bug| only.as_deref().is_none_or(|only| only == bug.name());
    let simulated = Bug::ALL.iter().copied();
    let simulated = simulated.filter(|bug| directed_test(*bug).is_none() && is_wanted(bug));
    let queue = Mutex::new(simulated);
    let found = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                loop {
                    let next = queue.lock().expect("no panic holds it").next();
                    let Some(bug) = next else { return };
                    let one = look_for(bug);
                    eprintln!("{}: {} seeds, {:?}", bug.name(), one.seeds, one.said);
                    found.lock().expect("no panic holds it").push(one);
                }
            });
        }
    });
    let found = found.into_inner().expect("no panic holds it");
    let missed: Vec<&str> = found
        .iter()
        .filter(|one| one.said.is_none())
        .map(|one| one.bug.name())
        .collect();
    eprintln!("{}", table(&found));
    if missed.is_empty() {
        return true;
    }
    eprintln!(
        "not found: {}; to look closer: {BUG}=name {SEED}=1 and the command of this test",
        missed.join(", ")
    );
    false
}

fn look_for(bug: Bug) -> Found {
    let began = Instant::now();
    let mut found = Found {
        bug,
        by: "simulation",
        seeds: 0,
        took: Duration::ZERO,
        said: None,
    };
    while found.said.is_none() && found.seeds < SEEDS_MAX {
        found.seeds += 1;
        let run = spawn(found.seeds, Some(bug));
        if run.status.success() {
            continue;
        }
        let said = String::from_utf8_lossy(&run.stderr);
        match signs(bug).iter().any(|sign| said.contains(sign)) {
            true => found.said = Some(essence(&said, signs(bug))),
            false => eprintln!(
                "{}: seed {} found something else: {said}",
                bug.name(),
                found.seeds
            ),
        }
    }
    found.took = began.elapsed();
    found
}

/// The first thing that a run said with one of these signs, shortened.
fn essence(said: &str, signs: &[&str]) -> String {
    let tells = |line: &&str| signs.iter().any(|sign| line.contains(sign));
    let line = said.lines().find(tells).unwrap_or_default();
    let line = line.split_once(": ").map_or(line, |(_, wrong)| wrong);
    match line.char_indices().nth(SAID_MAX) {
        Some((end, _)) => format!("{} ...", &line[..end]),
        None => line.to_owned(),
    }
}

/// The table for people, in the order of the list.
fn table(found: &[Found]) -> String {
    let mut table =
        "| bug | what is wrong | found by | seeds | seconds | what was said |\n|---|---|---|---|---|---|\n"
            .to_owned();
    for bug in Bug::ALL {
        let (name, says) = (bug.name(), bug.says());
        if let Some(test) = directed_test(*bug) {
            _ = writeln!(table, "| `{name}` | {says} | `{test}` | | | |");
        }
        for one in found.iter().filter(|one| one.bug == *bug) {
            let said = one.said.as_deref().unwrap_or("**nothing**").replace('|', "/");
            let (by, seeds, took) = (one.by, one.seeds, one.took.as_secs_f64());
            _ = writeln!(
                table,
                "| `{name}` | {says} | {by} | {seeds} | {took:.0} | {said} |"
            );
        }
    }
    table
}
