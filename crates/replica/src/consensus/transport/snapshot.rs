//! Sends and receives snapshots in chunks, on the bulk connection.
//!
//! A broken transfer resumes after the bytes that the receiver has on disk. Nothing is installed before the
//! whole file is verified.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::stream;
use openraft::storage::Snapshot as RaftSnapshot;
use quorate_store::{SnapshotId, SnapshotReader, SnapshotReceiver, Store, StoreError};
use tokio::sync::Mutex;
use tonic::{Code, Status, Streaming};

use super::peers::Peer;
use super::{convert, wire};
use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::state_machine;
use crate::consensus::raft::types::Vote;
use crate::consensus::raft::workarounds::log_reads::read_ahead;

/// Bytes of one chunk. A broken transfer resumes at a chunk, so one must cross a slow link quickly.
const CHUNK_BYTES: usize = 512 * 1024;

fn to_id(id: &SnapshotId) -> wire::SnapshotId {
    wire::SnapshotId {
        last: id.last.map(convert::to_position),
        bytes: id.bytes,
        crc: id.crc,
    }
}

fn from_id(id: Option<wire::SnapshotId>) -> Result<SnapshotId, Status> {
    let id = convert::required(id, "id")?;
    Ok(SnapshotId {
        last: id.last.map(convert::from_position),
        bytes: id.bytes,
        crc: id.crc,
    })
}

fn to_status(error: StoreError) -> Status {
    let text = quorate_types::format_error_chain(&error);
    match error {
        _ if error.is_snapshot_without_room() => Status::resource_exhausted(text),
        StoreError::Snapshot(_) => Status::aborted(text),
        StoreError::Fault(_)
        | StoreError::Closed
        | StoreError::IdentityTaken { .. }
        | StoreError::OtherDirectory { .. }
        | StoreError::MembershipTooLarge { .. } => Status::unavailable(text),
    }
}

/// A snapshot that is being sent. Dropping it closes the file, even if HTTP/2 still holds a stalled request.
pub(crate) struct OutgoingSnapshot {
    id: wire::SnapshotId,
    source: Arc<Mutex<Source>>,
    has_started: bool,
}

struct Source {
    reader: Box<dyn SnapshotReader>,
    failure: Option<StoreError>,
}

impl OutgoingSnapshot {
    pub(crate) fn new(reader: Box<dyn SnapshotReader>) -> Self {
        Self {
            id: to_id(&reader.snapshot().id),
            source: Arc::new(Mutex::new(Source {
                reader,
                failure: None,
            })),
            has_started: false,
        }
    }

    /// Sends what the receiver lacks, and returns its vote after it has installed the snapshot.
    pub(crate) async fn send(&mut self, peer: &Peer, vote: Vote) -> Result<Vote, Status> {
        let mut client = peer.bulk_client();
        let request = peer.request(wire::SnapshotOffsetRequest { id: Some(self.id) });
        let offset = client.snapshot_offset(request).await?.into_inner().offset;
        tracing::info!(bytes = self.id.bytes, offset, "sending a snapshot");
        self.has_started = true;

        let start = wire::SnapshotStart {
            vote: Some(convert::to_vote(&vote)),
            id: Some(self.id),
        };
        // A read that HTTP/2 stopped polling would keep the source open and locked.
        let chunks = read_ahead(chunks(Arc::downgrade(&self.source), start, offset));
        let response = client.install_snapshot(peer.request(chunks)).await;
        // If a local read error ended the stream early, report that. The receiver saw only the end of the stream.
        if let Some(error) = self.source.lock().await.failure.take() {
            return Err(to_status(error));
        }
        convert::from_vote(response?.into_inner().vote)
    }

    /// Whether the receiver may have a part of the file, and neither side has rejected it.
    pub(crate) fn can_resume_after(&self, error: &Status) -> bool {
        self.has_started && !matches!(error.code(), Code::Aborted | Code::ResourceExhausted)
    }
}

/// Streams the file from `offset`. The first chunk carries `start`, and is sent even if it has no bytes.
fn chunks(
    source: Weak<Mutex<Source>>,
    start: wire::SnapshotStart,
    offset: u64,
) -> impl stream::Stream<Item = wire::SnapshotChunk> + Send + 'static {
    stream::unfold((Some(start), offset), move |(start, offset)| {
        let source = source.upgrade();
        async move {
            let mut source = source?.lock_owned().await;
            let bytes = match source.reader.read_range(offset, CHUNK_BYTES).await {
                Ok(bytes) => bytes,
                Err(error) => {
                    source.failure = Some(error);
                    return None;
                }
            };
            if bytes.is_empty() && start.is_none() {
                return None;
            }
            let next = offset + u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            Some((wire::SnapshotChunk { start, offset, bytes }, (None, next)))
        }
    })
}

/// How much of a snapshot this replica has on disk.
pub(crate) async fn offset(store: &dyn Store, id: Option<wire::SnapshotId>) -> Result<u64, Status> {
    Ok(store
        .receive_snapshot(from_id(id)?)
        .await
        .map_err(to_status)?
        .offset())
}

pub(crate) async fn receive(
    raft: &Raft,
    store: &Arc<dyn Store>,
    installing: &Arc<Mutex<()>>,
    mut chunks: Streaming<wire::SnapshotChunk>,
) -> Result<Vote, Status> {
    let first = chunks
        .message()
        .await?
        .ok_or_else(|| Status::invalid_argument("the snapshot stream has no chunks"))?;
    let start = convert::required(first.start, "start")?;
    let vote = convert::from_vote(start.vote)?;
    let id = from_id(start.id)?;
    let mut inbox = store.receive_snapshot(id).await.map_err(to_status)?;
    write_chunk(&mut *inbox, first.offset, first.bytes).await?;
    while let Some(chunk) = chunks.message().await? {
        write_chunk(&mut *inbox, chunk.offset, chunk.bytes).await?;
    }
    inbox.finish().await.map_err(to_status)?;

    let opened = store.open_snapshot().await.map_err(to_status)?;
    let reader = opened.ok_or_else(|| Status::aborted("the snapshot was superseded during the transfer"))?;
    let meta = state_machine::to_raft_meta(&reader.snapshot().meta);
    let meta = meta.map_err(|error| Status::aborted(error.to_string()))?;
    tracing::info!(
        records = reader.snapshot().records,
        bytes = id.bytes,
        "installing a snapshot"
    );
    let snapshot = RaftSnapshot {
        meta,
        snapshot: reader,
    };
    // Raft keeps the snapshot even if the leader cancels this call, so the lock must outlast the call too.
    let (raft, installing) = (raft.clone(), Arc::clone(installing).lock_owned().await);
    let installed = tokio::spawn(async move {
        let _installing = installing;
        raft.install_full_snapshot(vote, snapshot).await
    });
    let installed = installed
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let response = installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
    Ok(response.vote)
}

async fn write_chunk(inbox: &mut dyn SnapshotReceiver, offset: u64, bytes: Bytes) -> Result<(), Status> {
    if bytes.is_empty() {
        return Ok(());
    }
    inbox.write(offset, bytes).await.map(|_| ()).map_err(to_status)
}
