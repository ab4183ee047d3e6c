//! The reports and values of a worker's runs: rules 12 to 14 of pool.proto.

use std::collections::BTreeMap;
use std::fmt;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_api::v1;
use quorate_types::limits::{ITEM_REPORT_BYTES_MAX, ITEM_REPORTS_PER_BATCH_MAX};
use tokio::sync::{Notify, watch};

use super::monitor::RunId;
use crate::error::Error;

pub(super) const REPORTS_AND_VALUES_HEADER: &str = "quorate-reports-and-values";

/// The worker's side of all mailboxes. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Mailboxes(Arc<Shared>);

/// A handler's side of its run's mailbox.
#[derive(Clone)]
pub(super) struct Mailbox {
    run: RunId,
    value: watch::Receiver<Vec<u8>>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    became_due: Notify,
}

#[derive(Default)]
struct State {
    runs: BTreeMap<RunId, Contents>,
    /// The runs whose reports are due, by their places in the queue.
    due: BTreeMap<u64, RunId>,
    last_place: u64,
}

struct Contents {
    value: watch::Sender<Vec<u8>>,
    report: Option<Vec<u8>>,
    /// Set while the report is due.
    place: Option<u64>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// A report that is due already keeps its place, so that frequent reports starve no others.
    fn make_due(&mut self, run: &RunId) {
        if let Some(contents) = self.runs.get_mut(run)
            && contents.report.is_some()
            && contents.place.is_none()
        {
            self.last_place += 1;
            contents.place = Some(self.last_place);
            self.due.insert(self.last_place, run.clone());
        }
    }

    fn take_due(&mut self) -> Option<v1::ItemReport> {
        let (_, run) = self.due.pop_first()?;
        let contents = self.runs.get_mut(&run)?;
        contents.place = None;
        Some(v1::ItemReport {
            key: run.0,
            token: run.1,
            data: contents.report.clone()?,
        })
    }
}

impl Mailboxes {
    pub(super) fn open(&self, run: RunId, value: Vec<u8>) -> Mailbox {
        self.close(&run);
        let (sender, value) = watch::channel(value);
        let contents = Contents {
            value: sender,
            report: None,
            place: None,
        };
        self.0.lock().runs.insert(run.clone(), contents);
        Mailbox {
            run,
            value,
            shared: Arc::clone(&self.0),
        }
    }

    /// Returns the run's newest report. Those that its handler still makes are dropped.
    pub(super) fn close(&self, run: &RunId) -> Option<Vec<u8>> {
        let mut state = self.0.lock();
        let contents = state.runs.remove(run)?;
        if let Some(place) = contents.place {
            state.due.remove(&place);
        }
        contents.report
    }

    pub(super) fn close_all(&self) {
        *self.0.lock() = State::default();
    }

    pub(super) fn set_value(&self, run: &RunId, value: Vec<u8>) {
        if let Some(contents) = self.0.lock().runs.get(run) {
            contents.value.send_replace(value);
        }
    }

    /// For a new stream, whose leader has none of the reports.
    pub(super) fn make_all_due(&self) {
        let mut state = self.0.lock();
        for run in Vec::from_iter(state.runs.keys().cloned()) {
            state.make_due(&run);
        }
        self.0.became_due.notify_one();
    }

    /// Waits until a report is due, and takes those that have been due the longest. Cancel-safe.
    pub(super) async fn next_batch(&self) -> Vec<v1::ItemReport> {
        loop {
            let batch = self.take_batch();
            if !batch.is_empty() {
                return batch;
            }
            self.0.became_due.notified().await;
        }
    }

    fn take_batch(&self) -> Vec<v1::ItemReport> {
        let mut state = self.0.lock();
        let due = std::iter::from_fn(|| state.take_due());
        due.take(ITEM_REPORTS_PER_BATCH_MAX).collect()
    }
}

impl Mailbox {
    pub(super) fn token(&self) -> u64 {
        self.run.1
    }

    pub(super) fn report(&self, mut data: Vec<u8>) -> Result<(), Error> {
        let bytes = data.len();
        if bytes > ITEM_REPORT_BYTES_MAX {
            let why = format!("has {bytes} bytes; at most {ITEM_REPORT_BYTES_MAX} are allowed");
            return Err(Error::invalid("report", why));
        }
        data.shrink_to(ITEM_REPORT_BYTES_MAX);
        let mut state = self.shared.lock();
        if let Some(contents) = state.runs.get_mut(&self.run) {
            contents.report = Some(data);
            if contents.place.is_none() {
                state.make_due(&self.run);
                self.shared.became_due.notify_one();
            }
        }
        Ok(())
    }

    pub(super) fn value(&self) -> Vec<u8> {
        self.value.borrow().clone()
    }

    pub(super) async fn next_value(&self, seen: &[u8]) -> Vec<u8> {
        let mut values = self.value.clone();
        let changed = values.wait_for(|value| value != seen).await;
        match changed.map(|value| value.clone()) {
            Ok(value) => value,
            Err(_) => pending().await,
        }
    }
}

impl fmt::Debug for Mailboxes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailboxes").finish_non_exhaustive()
    }
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn open(all: &Mailboxes, token: u64) -> Mailbox {
        all.open(("a".to_owned(), token), Vec::new())
    }

    fn batch(all: &Mailboxes) -> Vec<(u64, Vec<u8>)> {
        let reports = all.next_batch().now_or_never().unwrap_or_default();
        Vec::from_iter(reports.into_iter().map(|report| (report.token, report.data)))
    }

    #[test]
    fn only_the_newest_report_of_a_live_run_is_sent_and_again_on_a_new_stream() {
        let all = Mailboxes::default();
        let [live, ended, _silent] = [1, 2, 3].map(|token| open(&all, token));
        for data in ["old", "new"] {
            live.report(data.into()).unwrap();
            ended.report(data.into()).unwrap();
        }
        all.close(&ended.run);
        ended.report("late".into()).unwrap();
        assert_eq!(batch(&all), [(1, b"new".to_vec())]);
        assert!(batch(&all).is_empty());
        all.make_all_due();
        assert_eq!(batch(&all), [(1, b"new".to_vec())]);
    }

    #[test]
    fn frequent_reports_starve_no_others() {
        let all = Mailboxes::default();
        let last = ITEM_REPORTS_PER_BATCH_MAX as u64;
        let runs = Vec::from_iter((0..=last).map(|token| open(&all, token)));
        for first in [0, last] {
            for run in &runs {
                run.report(Vec::new()).unwrap();
            }
            let sent = batch(&all);
            assert_eq!((sent.len(), sent[0].0), (ITEM_REPORTS_PER_BATCH_MAX, first));
        }
    }

    #[test]
    fn a_report_that_is_too_long_is_refused_and_replaces_nothing() {
        let all = Mailboxes::default();
        let run = open(&all, 1);
        run.report(vec![1; ITEM_REPORT_BYTES_MAX]).unwrap();
        let error = run.report(vec![2; ITEM_REPORT_BYTES_MAX + 1]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "report: has 257 bytes; at most 256 are allowed"
        );
        assert_eq!(batch(&all), [(1, vec![1; ITEM_REPORT_BYTES_MAX])]);
    }
}
