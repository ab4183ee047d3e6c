//! Sends and receives snapshots in chunks, on the bulk connection.
//!
//! A broken transfer resumes after the bytes that the receiver has on disk. Nothing is installed before the
//! whole file is verified.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use openraft::storage::Snapshot as RaftSnapshot;
use quorate_store::{SnapshotId, SnapshotReader, SnapshotReceiver, Store, StoreError};
use tokio::sync::Mutex;
use tonic::{Status, Streaming};

use super::peers::Peer;
use super::{convert, wire};
use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::state_machine;
use crate::consensus::raft::types::Vote;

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
        StoreError::Snapshot(_) => Status::aborted(text),
        StoreError::Fault(_)
        | StoreError::Closed
        | StoreError::IdentityTaken { .. }
        | StoreError::OtherDirectory { .. }
        | StoreError::MembershipTooLarge { .. } => Status::unavailable(text),
    }
}

/// Sends a snapshot, and returns the receiver's vote after it has installed it.
pub(crate) async fn send(peer: &Peer, vote: Vote, reader: Box<dyn SnapshotReader>) -> Result<Vote, Status> {
    let id = to_id(&reader.snapshot().id);
    let mut client = peer.bulk_client();
    let request = peer.request(wire::SnapshotOffsetRequest { id: Some(id) });
    let offset = client.snapshot_offset(request).await?.into_inner().offset;
    tracing::info!(bytes = id.bytes, offset, "sending a snapshot");

    let start = wire::SnapshotStart {
        vote: Some(convert::to_vote(&vote)),
        id: Some(id),
    };
    let failure = Arc::new(Mutex::new(None));
    let chunks = chunks(reader, start, offset, Arc::clone(&failure));
    let response = client.install_snapshot(peer.request(chunks)).await;
    // If a local read error ended the stream early, report that. The receiver saw only the end of the stream.
    if let Some(error) = failure.lock().await.take() {
        return Err(to_status(error));
    }
    convert::from_vote(response?.into_inner().vote)
}

/// Streams the file from `offset`. The first chunk carries `start`, and is sent even if it has no bytes.
fn chunks(
    reader: Box<dyn SnapshotReader>,
    start: wire::SnapshotStart,
    offset: u64,
    failure: Arc<Mutex<Option<StoreError>>>,
) -> impl stream::Stream<Item = wire::SnapshotChunk> + Send + 'static {
    stream::unfold(
        (reader, Some(start), offset),
        move |(mut reader, start, offset)| {
            let failure = Arc::clone(&failure);
            async move {
                let bytes = match reader.read_range(offset, CHUNK_BYTES).await {
                    Ok(bytes) => bytes,
                    Err(error) => {
                        *failure.lock().await = Some(error);
                        return None;
                    }
                };
                if bytes.is_empty() && start.is_none() {
                    return None;
                }
                let next = offset + u64::try_from(bytes.len()).unwrap_or(u64::MAX);
                Some((wire::SnapshotChunk { start, offset, bytes }, (reader, None, next)))
            }
        },
    )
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
    let installed = raft.install_full_snapshot(vote, snapshot).await;
    let response = installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
    Ok(response.vote)
}

async fn write_chunk(inbox: &mut dyn SnapshotReceiver, offset: u64, bytes: Bytes) -> Result<(), Status> {
    if bytes.is_empty() {
        return Ok(());
    }
    inbox.write(offset, bytes).await.map(|_| ()).map_err(to_status)
}
