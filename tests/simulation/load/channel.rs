//! Simulates a data node's work on its channels: it writes the allocated rows, reports them (sometimes
//! twice), and flushes sealed segments. Occasionally it checks that a report under a stale epoch is rejected.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_client::{Client, Error, Fence, v1};
use quorate_host::entropy;
use quorate_testkit::invariant::rows::ReportedRows;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{error_line, now, random_ms};
use crate::oracle::Oracle;

const BINLOG_FIELD_ID: u64 = 100;
const BYTES_PER_ROW: u64 = 64;

/// The channels that a data node consumes. Dropping this stops all consumers.
#[derive(Debug, Default)]
pub(super) struct Consumers(Mutex<BTreeMap<(u64, u32), Consumer>>);

#[derive(Debug)]
struct Consumer(JoinHandle<()>);

impl Drop for Consumer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Consumers {
    pub(super) fn begin(&self, channel: ChannelConsumer) {
        let key = (channel.collection, channel.shard);
        let task = Consumer(tokio::spawn(channel.consume()));
        self.0.lock().insert(key, task);
    }

    pub(super) fn end(&self, collection: u64, shard: u32) {
        self.0.lock().remove(&(collection, shard));
    }

    pub(super) fn end_all(&self) {
        self.0.lock().clear();
    }
}

pub(super) struct ChannelConsumer {
    pub(super) client: Client,
    pub(super) oracle: Oracle,
    pub(super) fence: Fence,
    /// A fence is a session's id and epoch, sent as a fencing token. This one is from the previous session.
    pub(super) previous_fence: Option<Fence>,
    pub(super) collection: u64,
    pub(super) shard: u32,
}

impl ChannelConsumer {
    async fn consume(self) {
        loop {
            sleep(random_ms(100, 600)).await;
            if let Err(error) = self.process_segments().await {
                // The next iteration retries whatever failed.
                let (collection, shard) = (self.collection, self.shard);
                let what = format!("channel {collection}/{shard}: {}", error_line(&error));
                self.oracle.trace(now(), &what);
            }
        }
    }

    async fn process_segments(&self) -> Result<(), Error> {
        let request = v1::GetRecoveryInfoRequest {
            collection_id: self.collection,
            shard: self.shard,
            page: Some(v1::Page {
                rows: 1,
                ..Default::default()
            }),
        };
        let unflushed = self.client.data().get_recovery_info(request).await?.open;
        for segment in &unflushed {
            let rows = segment.rows_assigned.saturating_sub(segment.rows);
            if rows > 0 {
                self.write(segment, rows).await?;
            } else if segment.state() != v1::SegmentState::Growing {
                // The flush is rejected while allocated rows may still arrive.
                let mut report = segment_report(segment, None);
                report.set_state(v1::SegmentState::Flushed);
                self.save(self.fence, report).await?;
            }
            if entropy::random_u64().is_multiple_of(8) {
                self.report_with_stale_epoch(segment).await?;
            }
        }
        Ok(())
    }

    async fn write(&self, segment: &v1::Segment, rows: u64) -> Result<(), Error> {
        let id = self.client.ids().take(1).await?.start;
        self.with_tracker(|tracker| tracker.reported(id, rows));
        let report = segment_report(segment, Some((id, rows)));
        let times = 1 + entropy::random_u64() % 2;
        for _ in 0..times {
            if self.save(self.fence, report.clone()).await? {
                self.with_tracker(|tracker| tracker.accepted(id));
            }
        }
        Ok(())
    }

    /// Reports a row under an ended or wrong epoch. The cluster must never count that row.
    async fn report_with_stale_epoch(&self, segment: &v1::Segment) -> Result<(), Error> {
        let mut fence = self.fence;
        fence.epoch.0 -= 1;
        let fence = match self.previous_fence {
            Some(previous_fence) if entropy::random_u64().is_multiple_of(2) => previous_fence,
            _ => fence,
        };
        let id = self.client.ids().take(1).await?.start;
        self.with_tracker(|tracker| tracker.reported_with_stale_epoch(id));
        if self.save(fence, segment_report(segment, Some((id, 1)))).await? {
            let what = format!(
                "a report under {fence:?} was accepted; the live session is {:?}",
                self.fence
            );
            self.oracle.violation(what);
        }
        Ok(())
    }

    fn with_tracker(&self, update: impl FnOnce(&mut ReportedRows)) {
        self.oracle
            .invariants(|checks| update(checks.rows.entry(self.collection).or_default()));
    }

    /// Sends a report, and returns whether the cluster accepted it.
    async fn save(&self, fence: Fence, report: v1::SavedSegment) -> Result<bool, Error> {
        let segment = report.segment_id;
        let request = v1::SaveBinlogPathsRequest {
            session_id: fence.session_id,
            epoch: fence.epoch.0,
            collection_id: self.collection,
            shard: self.shard,
            segments: vec![report],
            request: None,
        };
        match self.client.data().save_binlog_paths(request).await {
            Ok(response) => Ok(!response.gone_segment_ids.contains(&segment)),
            Err(Error::Refused { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Builds the report for a segment, with at most one binlog, which is given as (id, rows).
fn segment_report(segment: &v1::Segment, binlog: Option<(u64, u64)>) -> v1::SavedSegment {
    let binlogs = binlog.map(|(id, rows)| self::binlog(id, rows));
    v1::SavedSegment {
        segment_id: segment.id,
        checkpoint: segment.checkpoint + 1,
        binlogs: binlogs.into_iter().collect(),
        ..Default::default()
    }
}

pub(super) fn binlog(id: u64, rows: u64) -> v1::Binlog {
    v1::Binlog {
        id,
        kind: v1::BinlogKind::Insert.into(),
        rows,
        files: vec![v1::BinlogFile {
            field_id: BINLOG_FIELD_ID,
            bytes: rows * BYTES_PER_ROW,
            ..Default::default()
        }],
    }
}
