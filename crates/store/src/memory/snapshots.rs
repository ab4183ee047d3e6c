//! Snapshots on the simulated disk: the same bytes as in a file, kept in memory.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_host::BoxFuture;

use super::disk::{DiskState, FAKE_PATH};
use super::handle::DiskHandle;
use crate::error::{SnapshotError, StoreError};
use crate::snapshot::{
    Encoder, Frame, FrameReader, ReadError, Snapshot, SnapshotId, SnapshotMeta, SnapshotReader,
    SnapshotReceiver, SnapshotRecords, SnapshotWriter, check_chunk, check_received, damaged,
};

pub(super) fn writer(handle: DiskHandle, meta: SnapshotMeta) -> Box<dyn SnapshotWriter> {
    let mut bytes = Vec::new();
    let encoder = Encoder::new(meta, &mut bytes);
    Box::new(Writer {
        handle,
        encoder,
        bytes,
    })
}

pub(super) fn reader(handle: DiskHandle, snapshot: Snapshot, bytes: Bytes) -> Box<dyn SnapshotReader> {
    Box::new(Reader {
        handle,
        snapshot,
        frames: FrameReader::new(io::Cursor::new(bytes.clone())),
        bytes,
        at_end: false,
    })
}

struct Writer {
    handle: DiskHandle,
    encoder: Encoder,
    bytes: Vec<u8>,
}

impl SnapshotWriter for Writer {
    fn write_all(&mut self, mut records: SnapshotRecords) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let mut more = true;
            while more {
                more = self.encoder.push_batch(&mut records, &mut self.bytes)?;
                let size = self.bytes.len();
                self.handle.flush(|state| state.check_writable(size)).await?;
            }
            Ok(())
        })
    }

    fn finish(self: Box<Self>, digest: Option<u64>) -> BoxFuture<'static, Result<Snapshot, StoreError>> {
        Box::pin(async move {
            let Self {
                handle,
                encoder,
                mut bytes,
            } = *self;
            let snapshot = encoder.finish(digest, &mut bytes);
            handle.flush(|state| state.install(snapshot, bytes.into())).await
        })
    }
}

struct Reader {
    handle: DiskHandle,
    snapshot: Snapshot,
    frames: Result<FrameReader<io::Cursor<Bytes>>, ReadError>,
    bytes: Bytes,
    at_end: bool,
}

impl SnapshotReader for Reader {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn next(&mut self) -> BoxFuture<'_, Result<Option<Vec<Bytes>>, StoreError>> {
        Box::pin(async move {
            self.handle.log_queue.check_open()?;
            if self.at_end {
                return Ok(None);
            }
            let frame = self.frames.as_mut().ok().and_then(|frames| frames.next().ok());
            match frame.ok_or_else(|| damaged(0, "a bit has flipped"))? {
                Frame::Records(records) => Ok(Some(records)),
                Frame::End(_) => {
                    self.at_end = true;
                    Ok(None)
                }
            }
        })
    }

    fn read_range(&mut self, offset: u64, bytes_max: usize) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        Box::pin(async move {
            self.handle.log_queue.check_open()?;
            let from = usize::try_from(offset)
                .unwrap_or(usize::MAX)
                .min(self.bytes.len());
            let to = from.saturating_add(bytes_max).min(self.bytes.len());
            Ok(self.bytes.slice(from..to))
        })
    }
}

/// A store's single incoming transfer. Received bytes survive dropping its [`Receiver`], but not a crash.
#[derive(Clone, Default)]
pub(super) struct TransferSlot {
    current: Arc<Mutex<Transfer>>,
}

#[derive(Default)]
struct Transfer {
    id: Option<SnapshotId>,
    bytes: Vec<u8>,
    /// Incremented for each new [`Receiver`], which supersedes the older receivers.
    generation: u64,
}

impl TransferSlot {
    pub(super) fn open(&self, handle: DiskHandle, id: SnapshotId) -> Box<dyn SnapshotReceiver> {
        let mut current = self.lock();
        if current.id != Some(id) {
            current.id = Some(id);
            current.bytes = Vec::new();
        }
        current.generation += 1;
        Box::new(Receiver {
            handle,
            transfer_slot: self.clone(),
            id,
            generation: current.generation,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Transfer> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Receiver {
    handle: DiskHandle,
    transfer_slot: TransferSlot,
    id: SnapshotId,
    generation: u64,
}

impl Receiver {
    fn lock(&self) -> Result<MutexGuard<'_, Transfer>, SnapshotError> {
        let current = self.transfer_slot.lock();
        match current.generation == self.generation {
            true => Ok(current),
            false => Err(SnapshotError::Superseded),
        }
    }
}

impl SnapshotReceiver for Receiver {
    fn offset(&self) -> u64 {
        self.lock().map_or(0, |transfer| len(&transfer.bytes))
    }

    fn write(&mut self, offset: u64, chunk: Bytes) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let size = chunk.len();
            self.handle.flush(|state| state.check_writable(size)).await?;
            let mut transfer = self.lock()?;
            check_chunk(self.id, len(&transfer.bytes), offset, len(&chunk))?;
            transfer.bytes.extend_from_slice(&chunk);
            Ok(len(&transfer.bytes))
        })
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<Snapshot, StoreError>> {
        Box::pin(async move {
            let bytes = {
                let mut transfer = self.lock()?;
                let (arrived, announced) = (len(&transfer.bytes), self.id.bytes);
                if arrived < announced {
                    return Err(SnapshotError::Incomplete { arrived, announced }.into());
                }
                transfer.id = None;
                Bytes::from(std::mem::take(&mut transfer.bytes))
            };
            let snapshot = match check_received(self.id, bytes.as_ref()) {
                Ok(snapshot) => snapshot,
                Err(ReadError::Invalid(error)) => return Err(error.into()),
                Err(ReadError::Io(_)) => unreachable!("reading from memory cannot fail"),
            };
            self.handle.flush(|state| state.install(snapshot, bytes)).await
        })
    }
}

impl DiskState {
    fn check_writable(&self, bytes: usize) -> Result<(), StoreError> {
        match self.write_error(bytes) {
            None => Ok(()),
            Some(cause) => Err(SnapshotError::io(FAKE_PATH.as_ref(), cause).into()),
        }
    }

    fn install(&mut self, snapshot: Snapshot, bytes: Bytes) -> Result<Snapshot, StoreError> {
        self.check_writable(bytes.len())?;
        let newest = self.durable.snapshot.as_ref().map(|(newest, _)| newest.id.last);
        if newest.is_some_and(|newest| newest > snapshot.id.last) {
            return Err(SnapshotError::Superseded.into());
        }
        self.durable.snapshot = Some((snapshot.clone(), bytes));
        self.durable.damaged.snapshot = false;
        Ok(snapshot)
    }
}

fn len(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}
