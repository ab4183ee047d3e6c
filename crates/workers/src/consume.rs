//! Simulates a data node consuming a channel. For each sealed segment, it pretends to write the rows that
//! proxies reserved, and then flushes the segment.
//!
//! A consumer stops when its channel is revoked or the worker is dropped. A channel without sealed segments
//! costs nothing. There is no message queue, and no actual rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{Client, Error, Fence, v1};
use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::event::{Activity, Event, WrittenBinlog};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The size of a row with a vector and a few other fields.
const BYTES_PER_ROW: u64 = 3_200;
const BINLOG_FIELD_ID: u64 = 100;

/// The channels that a worker consumes. Dropping this stops all consumers.
#[derive(Debug, Default)]
pub(crate) struct Consumers(Mutex<BTreeMap<(u64, u32), AbortOnDrop>>);

#[derive(Debug)]
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn channel_id_of(assignment: &v1::Assignment) -> Option<(u64, u32)> {
    let work = assignment.work.as_ref()?;
    (work.kind() == v1::WorkKind::DataChannel).then_some((work.collection_id, work.shard))
}

impl Consumers {
    /// Starts consuming a data channel, and reports written rows to `on_event`. Ignores other assignments.
    pub(crate) fn start<H>(
        &self,
        client: &Client,
        fence: Fence,
        assignment: &v1::Assignment,
        on_event: &Arc<H>,
    ) where
        H: Fn(Event<'_>) + Send + Sync + 'static,
    {
        if let Some(channel_id) = channel_id_of(assignment) {
            let channel = ChannelConsumer {
                client: client.clone(),
                fence,
                assignment: assignment.clone(),
                channel_id,
                on_event: Arc::clone(on_event),
            };
            let task = tokio::spawn(channel.consume());
            let mut running = self.0.lock();
            running.insert(channel_id, AbortOnDrop(task.abort_handle()));
        }
    }

    pub(crate) fn stop(&self, assignment: &v1::Assignment) {
        if let Some(channel_id) = channel_id_of(assignment) {
            let mut running = self.0.lock();
            running.remove(&channel_id);
        }
    }
}

struct ChannelConsumer<H> {
    client: Client,
    /// The worker's session id and epoch, by which the cluster rejects a stale worker.
    fence: Fence,
    assignment: v1::Assignment,
    /// The collection id and shard.
    channel_id: (u64, u32),
    on_event: Arc<H>,
}

impl<H: Fn(Event<'_>)> ChannelConsumer<H> {
    async fn consume(self) {
        // Stop once no sealed segments remain. Sealing a segment changes the assignment, which starts a new
        // consumer. Errors are retried by the next pass.
        while !matches!(self.flush_sealed().await, Ok(0)) {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Writes the remaining rows of each sealed segment, or flushes it. Returns how many were sealed.
    async fn flush_sealed(&self) -> Result<usize, Error> {
        let (collection_id, shard) = self.channel_id;
        let page = Some(v1::Page {
            rows: 1,
            ..Default::default()
        });
        let request = v1::GetRecoveryInfoRequest {
            collection_id,
            shard,
            page,
        };
        // `open` lists the unflushed segments, which are growing or sealed.
        let mut sealed = self.client.data().get_recovery_info(request).await?.open;
        sealed.retain(|segment| segment.state() != v1::SegmentState::Growing);
        for segment in &sealed {
            let rows = segment.rows_assigned.saturating_sub(segment.rows);
            if rows > 0 {
                self.write(segment, rows).await?;
            } else {
                // The cluster rejects the flush while reserved rows may still arrive.
                let mut report = next_report(segment);
                report.set_state(v1::SegmentState::Flushed);
                self.save(report).await?;
            }
        }
        Ok(sealed.len())
    }

    async fn write(&self, segment: &v1::Segment, rows: u64) -> Result<(), Error> {
        let written = WrittenBinlog {
            segment_id: segment.id,
            binlog_id: self.client.ids().allocate(1).await?.start,
            rows,
        };
        let mut report = next_report(segment);
        report.binlogs.push(v1::Binlog {
            id: written.binlog_id,
            kind: v1::BinlogKind::Insert.into(),
            rows,
            files: vec![v1::BinlogFile {
                field_id: BINLOG_FIELD_ID,
                bytes: rows * BYTES_PER_ROW,
                ..Default::default()
            }],
        });
        if self.save(report).await? {
            (self.on_event)((Activity::Wrote(written), &self.assignment));
        }
        Ok(())
    }

    /// Reports a segment's binlogs and state. Returns whether the cluster accepted them.
    async fn save(&self, report: v1::SavedSegment) -> Result<bool, Error> {
        let (collection_id, shard) = self.channel_id;
        let segment = report.segment_id;
        let request = v1::SaveBinlogPathsRequest {
            session_id: self.fence.session_id,
            epoch: self.fence.epoch.0,
            collection_id,
            shard,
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

fn next_report(segment: &v1::Segment) -> v1::SavedSegment {
    v1::SavedSegment {
        segment_id: segment.id,
        checkpoint: segment.checkpoint + 1,
        ..Default::default()
    }
}
