//! The runs of pools' items that have ended lately, so that an operator can see where an item was, and why it left.
//!
//! Every replica derives the history from the changes that it applies, and so has it after a failover. It is not stored.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use quorate_api::v1;
use quorate_coordinator::{EndedRun, PoolView, WorkItemId, WorkerId};
use quorate_state::Change;
use quorate_types::LogTime;

/// For all pools together. A run takes 70 bytes, and up to 300 more if its cause has an error or a target.
const RUNS_MAX: usize = 50_000;
const RUNS_PER_ITEM_MAX: usize = 10;
const DEPARTED_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct RunHistory(Mutex<State>);

#[derive(Default)]
struct State {
    /// No run that has ended after this time is missing.
    complete_from: Option<LogTime>,
    /// Each run with the time of its end, the oldest first.
    runs: VecDeque<(LogTime, EndedRun)>,
    /// The names of the youngest workers that have left.
    departed: BTreeMap<WorkerId, String>,
}

impl RunHistory {
    /// Notes that the replica may have missed changes until `now`, as at its start, or if it has installed a snapshot.
    pub(crate) fn begin(&self, now: LogTime) {
        self.0.lock().complete_from = Some(now);
    }

    /// Records the changes of one revision.
    pub(crate) fn record(&self, changes: &[Change], now: LogTime) {
        let runs = EndedRun::all_in(changes);
        let mut state = self.0.lock();
        state.departed.extend(EndedRun::departures_in(changes));
        while state.departed.len() > DEPARTED_MAX {
            state.departed.pop_first();
        }
        for run in runs {
            state.add(now, run);
        }
    }

    pub(crate) fn of(&self, pool: &PoolView, work: WorkItemId, now: LogTime) -> v1::PoolItemHistory {
        let state = self.0.lock();
        let name = |id: WorkerId| {
            let live = || Some(pool.session(pool.worker(id)?.session?)?.worker.name);
            let known = live().or_else(|| state.departed.get(&id).cloned());
            known.unwrap_or_else(|| format!("worker {id}"))
        };
        let runs = state.runs_of(work).map(|(ended_at, run)| v1::EndedRun {
            worker: name(run.worker),
            ended_ms_ago: now.0.saturating_sub(ended_at.0),
            ready_for_ms: run.ready_at.map(|ready_at| ended_at.0.saturating_sub(ready_at.0)),
            cause: run.cause.to_string(),
        });
        v1::PoolItemHistory {
            age_ms: now.0.saturating_sub(state.complete_from.unwrap_or(now).0),
            runs: runs.collect(),
        }
    }
}

impl State {
    fn add(&mut self, now: LogTime, run: EndedRun) {
        if self.runs.len() == RUNS_MAX {
            let dropped_at = self.runs.pop_front().map(|(ended_at, _)| ended_at);
            self.complete_from = self.complete_from.max(dropped_at);
        }
        self.runs.push_back((now, run));
    }

    fn runs_of(&self, work: WorkItemId) -> impl Iterator<Item = &(LogTime, EndedRun)> {
        let newest_first = self.runs.iter().rev().filter(move |(_, run)| run.work == work);
        newest_first.take(RUNS_PER_ITEM_MAX)
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::CollectionId;

    use super::*;

    #[test]
    fn the_history_is_bounded_and_knows_from_when_it_is_complete() {
        let work = WorkItemId::DataChannel {
            collection: CollectionId(1),
            shard: 0,
        };
        let run = EndedRun {
            work,
            worker: WorkerId(2),
            ready_at: None,
            cause: "".into(),
        };
        let mut state = State::default();
        for time in 1..=RUNS_MAX as u64 + 7 {
            state.add(LogTime(time), run.clone());
        }
        assert_eq!(
            (state.runs.len(), state.complete_from),
            (RUNS_MAX, Some(LogTime(7)))
        );
        let ends = Vec::from_iter(state.runs_of(work).map(|(ended_at, _)| ended_at.0));
        assert_eq!((ends.len(), ends[0]), (RUNS_PER_ITEM_MAX, RUNS_MAX as u64 + 7));
    }
}
