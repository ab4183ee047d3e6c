//! Lets the leader read what the owners of a pool's items report.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_coordinator_api::{LastReports, Report};
use tokio::time::{Instant, sleep_until};

use crate::leader_guard::LeaderGuard;
use crate::store::error::StoreError;
use crate::store::pool_feed::{Interest, Subscription};
use crate::store::snapshot::Snapshot;
use crate::yielding::yield_before_error;

/// A watch reads all its reports, so it pauses this long between two reads.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// Follows the reports of the items under a prefix. See [`LeaderGuard::watch_reports`].
#[derive(Debug)]
pub struct ReportWatch {
    leader: LeaderGuard,
    pool: String,
    prefix: String,
    reports: BTreeMap<String, Option<Report>>,
    /// The token of each item's owner. It has the same keys as `reports`.
    tokens: BTreeMap<String, Option<u64>>,
    last_reports: Arc<LastReports>,
    items: Subscription,
    has_read: bool,
    next_read: Instant,
}

impl LeaderGuard {
    /// Returns the newest [report](quorate_client::Item::report) of every item whose key starts with `prefix`, by key.
    /// Deleted items are left out.
    ///
    /// `None` means unknown: the item has no owner, its owner has not reported to this leader yet, or it is
    /// disconnected. A former owner's report is never returned.
    ///
    /// This reads the replica's memory, and confirms no leadership. The owner may change at any time, so pass the
    /// report's token to [`require_owner`](crate::Transaction::require_owner) if a write depends on that. To read many
    /// items often, use [`Self::watch_reports`], which costs less.
    ///
    /// It fails with [`StoreError::NotLeader`] once the term is over.
    pub fn reports(&self, pool: &str, prefix: &str) -> Result<BTreeMap<String, Option<Report>>, StoreError> {
        let mut watch = self.watch_reports(pool, prefix);
        watch.read()?;
        Ok(watch.reports)
    }

    /// Watches what [`Self::reports`] returns, until the term is over.
    ///
    /// ```no_run
    /// # async fn example(leader: quorate::LeaderGuard) -> Result<(), quorate::StoreError> {
    /// let is_flushed = |report: &quorate::Report| report.data == "flushed";
    /// let mut watch = leader.watch_reports("tables", "feed-1/");
    /// watch.wait_for(|items| items.values().all(|item| item.as_ref().is_some_and(is_flushed))).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn watch_reports(&self, pool: &str, prefix: &str) -> ReportWatch {
        let interest = Interest {
            prefix: Some(prefix.to_owned()),
            workers: false,
        };
        ReportWatch {
            leader: self.clone(),
            pool: pool.to_owned(),
            prefix: prefix.to_owned(),
            reports: BTreeMap::new(),
            tokens: BTreeMap::new(),
            last_reports: self.kept_reports().watch_last(pool, prefix),
            items: self.store().pool_feeds.subscribe(pool, interest),
            has_read: false,
            next_read: Instant::now(),
        }
    }
}

impl ReportWatch {
    /// Returns all reports: at once the first time, and then when an item has come or gone, or a report has another
    /// token or other data. It returns at most every 100 ms, and skips the states in between. Cancel-safe.
    ///
    /// It does not skip the last report of a handler that has ended since the previous call. That report comes once,
    /// before any of the next owner, and its token may no longer own the item.
    pub async fn next(&mut self) -> Result<&BTreeMap<String, Option<Report>>, StoreError> {
        yield_before_error(pin!(self.changed())).await?;
        Ok(&self.reports)
    }

    /// Returns all reports as soon as `condition` holds for them, which may be at once. The map is empty if the prefix
    /// has no items. Cancel-safe.
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&BTreeMap<String, Option<Report>>) -> bool,
    ) -> Result<&BTreeMap<String, Option<Report>>, StoreError> {
        // The condition must not hold for a report whose owner had ended before this call.
        self.last_reports.take();
        yield_before_error(pin!(self.read_after_pause())).await?;
        while !condition(&self.reports) {
            self.changed().await?;
        }
        Ok(&self.reports)
    }

    async fn changed(&mut self) -> Result<(), StoreError> {
        loop {
            sleep_until(self.next_read).await;
            let mut reported = self.leader.kept_reports().changes();
            if self.read()? {
                return Ok(());
            }
            tokio::select! {
                biased;
                () = self.leader.lost() => return Err(StoreError::NotLeader),
                _ = reported.changed() => {}
                changed = self.items.changed() => changed?,
            }
        }
    }

    async fn read_after_pause(&mut self) -> Result<bool, StoreError> {
        sleep_until(self.next_read).await;
        self.read()
    }

    /// Returns whether anything but the ages has changed.
    fn read(&mut self) -> Result<bool, StoreError> {
        if !self.leader.is_valid() {
            return Err(StoreError::NotLeader);
        }
        let (snapshot, relisted) = self.items.take()?;
        let mut has_changed = !std::mem::replace(&mut self.has_read, true);
        has_changed |= self.update_items(&snapshot, relisted.map(|relisted| relisted.keys));
        let (kept, term) = (self.leader.kept_reports(), self.leader.term());
        // They are taken after the snapshot, so none is missing whose run has released its item by then.
        let (mut last_reports, pool) = (self.last_reports.take(), snapshot.0.pool(&self.pool));
        // An item that was put again since is another item.
        last_reports.retain(|key, (owned_at, _)| {
            let put_at = pool.as_ref().and_then(|pool| pool.item_revision(key));
            put_at.is_some_and(|put_at| put_at <= *owned_at)
        });
        for ((key, old), token) in self.reports.iter_mut().zip(self.tokens.values()) {
            let last = last_reports.remove(key).map(|(_, last)| last);
            // A report that the watch has returned is no change, and must not hide the present state.
            let is_new = |last: &Report| {
                old.as_ref()
                    .is_none_or(|old| old.token <= last.token && content(old) != content(last))
            };
            let new = last
                .filter(is_new)
                .or_else(|| kept.get(term, &self.pool, key, (*token)?));
            has_changed |= old.as_ref().map(content) != new.as_ref().map(content);
            *old = new;
        }
        self.next_read = Instant::now() + READ_PAUSE;
        Ok(has_changed)
    }

    /// Reads the `changed` items, or else all. Returns whether an item has come or gone.
    fn update_items(&mut self, snapshot: &Snapshot, changed: Option<BTreeSet<String>>) -> bool {
        let pool = snapshot.0.pool(&self.pool);
        let keys = changed.unwrap_or_else(|| {
            let listed = pool.iter().flat_map(|pool| pool.items(&self.prefix, None));
            listed
                .map(|item| item.key)
                .chain(self.tokens.keys().cloned())
                .collect()
        });
        let mut has_changed = false;
        for key in keys {
            if let Some(pool) = pool.as_ref().filter(|pool| pool.has_item(&key)) {
                let token = pool.work_of(&key).and_then(|work| pool.owner_token(work));
                has_changed |= self.tokens.insert(key.clone(), token).is_none();
                self.reports.entry(key).or_default();
            } else {
                has_changed |= self.tokens.remove(&key).is_some();
                self.reports.remove(&key);
            }
        }
        has_changed
    }
}

fn content(report: &Report) -> (u64, &[u8]) {
    (report.token, &report.data)
}
