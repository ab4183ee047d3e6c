//! The newest report of each pool item's owner, in the leader's memory.
//!
//! A reader names the term and the token that it expects. So a former owner's report, or one from an earlier term, is
//! never read, even before its stream has removed it. An owner's last report would be gone within one commit, so each
//! watch gets a copy of it.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prost::bytes::Bytes;
use quorate_api::v1;
use quorate_types::{Revision, Term};
use tokio::sync::watch;
use tokio::time::Instant;

/// The newest report of an item's owner.
#[derive(Debug, Clone)]
pub struct Report {
    /// The owner's token.
    pub token: u64,
    /// What the handler has reported.
    pub data: Bytes,
    received_at: Instant,
}

impl Report {
    fn new(token: u64, data: Vec<u8>) -> Self {
        Self {
            token,
            data: data.into(),
            received_at: Instant::now(),
        }
    }

    /// The time since this leader got the report. A worker sends its reports again when it reconnects, so this starts
    /// from zero after a failover.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.received_at.elapsed()
    }
}

/// The stream that has brought a report. A later one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) term: Term,
    pub(crate) stream: u64,
}

/// The last reports of the handlers that have ended under a prefix, until one watch has read them.
#[derive(Debug)]
pub struct LastReports {
    pool: String,
    prefix: String,
    unread: Mutex<BTreeMap<String, (Revision, Report)>>,
}

impl LastReports {
    /// Takes the newest one of each item, with a revision at which its sender owned the item.
    pub fn take(&self) -> BTreeMap<String, (Revision, Report)> {
        std::mem::take(&mut self.unread.lock())
    }
}

/// The reports of all pools. The streams of the workers add and remove them.
#[derive(Debug, Default)]
pub struct Reports {
    pools: Mutex<BTreeMap<String, HashMap<String, (Source, Report)>>>,
    changes: watch::Sender<()>,
    watches: Mutex<Vec<Weak<LastReports>>>,
}

impl Reports {
    /// The report that the owner with this token has sent in this term.
    #[must_use]
    pub fn get(&self, term: Term, pool: &str, key: &str, token: u64) -> Option<Report> {
        let pools = self.pools.lock();
        let (source, report) = pools.get(pool)?.get(key)?;
        quorate_types::planted_bug!(FormerReportKept => return Some(report.clone()););
        (source.term == term && report.token == token).then(|| report.clone())
    }

    /// Changes whenever a report is added or removed, or gets other data.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Collects the last reports under a prefix, until the result is dropped.
    #[must_use]
    pub fn watch_last(&self, pool: &str, prefix: &str) -> Arc<LastReports> {
        let last = Arc::new(LastReports {
            pool: pool.to_owned(),
            prefix: prefix.to_owned(),
            unread: Mutex::default(),
        });
        let mut watches = self.watches.lock();
        watches.retain(|watch| watch.strong_count() > 0);
        watches.push(Arc::downgrade(&last));
        last
    }

    /// Gives the watches the last report of the run that owns the item at `revision`.
    pub(crate) fn add_last(&self, pool: &str, revision: Revision, last: v1::ItemReport) {
        // An earlier report of the run must not be read after this one.
        if let Some(items) = self.pools.lock().get_mut(pool)
            && items
                .get(&last.key)
                .is_some_and(|(_, kept)| kept.token == last.token)
        {
            items.remove(&last.key);
        }
        let report = Report::new(last.token, last.data);
        for watch in self.watches.lock().iter().filter_map(Weak::upgrade) {
            if watch.pool == pool && last.key.starts_with(&watch.prefix) {
                watch
                    .unread
                    .lock()
                    .insert(last.key.clone(), (revision, report.clone()));
            }
        }
        self.changes.send_replace(());
    }

    /// Replaces the reports that `source` has added for the same runs. Returns the rest of `batch`.
    pub(crate) fn update(
        &self,
        source: Source,
        pool: &str,
        batch: Vec<v1::ItemReport>,
    ) -> Vec<v1::ItemReport> {
        let mut pools = self.pools.lock();
        let Some(items) = pools.get_mut(pool) else {
            return batch;
        };
        let (now, mut rest, mut has_changed) = (Instant::now(), Vec::new(), false);
        for new in batch {
            match items.get_mut(&new.key) {
                Some((from, report)) if *from == source && report.token == new.token => {
                    has_changed |= report.data != new.data;
                    (report.data, report.received_at) = (new.data.into(), now);
                }
                _ => rest.push(new),
            }
        }
        drop(pools);
        if has_changed {
            self.changes.send_replace(());
        }
        rest
    }

    /// Adds a report, unless the item has one from a later owner or a later stream.
    pub(crate) fn add(&self, source: Source, pool: &str, new: v1::ItemReport) {
        let mut pools = self.pools.lock();
        let items = pools.entry(pool.to_owned()).or_default();
        let is_later = |(from, old): &(Source, Report)| (old.token, *from) > (new.token, source);
        if items.get(&new.key).is_some_and(is_later) {
            return;
        }
        items.insert(new.key, (source, Report::new(new.token, new.data)));
        drop(pools);
        self.changes.send_replace(());
    }

    /// Removes the report of a run, if `source` has added it.
    pub(crate) fn remove(&self, source: Source, pool: &str, key: &str, token: u64) {
        quorate_types::planted_bug!(FormerReportKept => return;);
        let mut pools = self.pools.lock();
        let Some(items) = pools.get_mut(pool) else {
            return;
        };
        let is_own = items.get(key).map(|(from, report)| (*from, report.token)) == Some((source, token));
        if is_own {
            items.remove(key);
        }
        // `add_last` may have left it empty.
        if items.is_empty() {
            pools.remove(pool);
        }
        drop(pools);
        if is_own {
            self.changes.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: Term = Term(3);
    const OLD: Source = Source {
        term: TERM,
        stream: 1,
    };
    const NEW: Source = Source {
        term: TERM,
        stream: 2,
    };

    fn report(token: u64, data: &str) -> v1::ItemReport {
        v1::ItemReport {
            key: "a".to_owned(),
            token,
            data: data.into(),
        }
    }

    fn data(reports: &Reports, token: u64) -> Option<Bytes> {
        Some(reports.get(TERM, "pool", "a", token)?.data)
    }

    #[test]
    fn a_report_is_read_only_with_its_term_and_its_token() {
        let reports = Reports::default();
        reports.add(OLD, "pool", report(7, "x"));
        assert_eq!(data(&reports, 7).unwrap(), "x");
        assert_eq!(data(&reports, 8), None);
        assert!(reports.get(Term(4), "pool", "a", 7).is_none());
    }

    #[test]
    fn an_earlier_stream_or_owner_neither_replaces_nor_removes_a_report() {
        for (source, token) in [(OLD, 7), (NEW, 6)] {
            let reports = Reports::default();
            reports.add(source, "pool", report(token, "early"));
            reports.add(NEW, "pool", report(7, "current"));
            let late = report(token, "late");
            assert_eq!(reports.update(source, "pool", vec![late.clone()]).len(), 1);
            reports.add(source, "pool", late);
            reports.remove(source, "pool", "a", token);
            assert_eq!(data(&reports, 7).unwrap(), "current");
            reports.remove(NEW, "pool", "a", 7);
            assert!(reports.pools.lock().is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_same_data_renews_the_age_and_wakes_no_reader() {
        let reports = Reports::default();
        reports.add(OLD, "pool", report(7, "x"));
        let changes = reports.changes();
        let age = || reports.get(TERM, "pool", "a", 7).unwrap().age();
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(age(), Duration::from_secs(1));
        reports.update(OLD, "pool", vec![report(7, "x")]);
        assert_eq!((age(), changes.has_changed().unwrap()), (Duration::ZERO, false));
        reports.update(OLD, "pool", vec![report(7, "y")]);
        assert!(changes.has_changed().unwrap());
    }
}
