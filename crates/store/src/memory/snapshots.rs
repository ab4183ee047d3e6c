//! Snapshots on the simulated disk: the same bytes as in a file, kept in memory. A `Host` is the simulated
//! machine: its disk, its write queue and its flush latency.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_host::BoxFuture;

use super::disk::{DiskState, PATH};
use super::host::Host;
use crate::error::{SnapshotError, StoreError};
use crate::snapshot::{
    Encoder, Frame, FrameReader, ReadError, Snapshot, SnapshotId, SnapshotInbox, SnapshotMeta,
    SnapshotReader, SnapshotRecords, SnapshotWriter, check_chunk, check_received,
};

pub(super) fn writer(host: Host, meta: SnapshotMeta) -> Box<dyn SnapshotWriter> {
    let mut bytes = Vec::new();
    let encoder = Encoder::new(meta, &mut bytes);
    Box::new(Writer { host, encoder, bytes })
}

pub(super) fn reader(host: Host, snapshot: Snapshot, bytes: Bytes) -> Box<dyn SnapshotReader> {
    Box::new(Reader {
        host,
        snapshot,
        frames: FrameReader::new(io::Cursor::new(bytes.clone())),
        bytes,
        at_end: false,
    })
}

struct Writer {
    host: Host,
    encoder: Encoder,
    bytes: Vec<u8>,
}

impl SnapshotWriter for Writer {
    fn write_all(&mut self, mut records: SnapshotRecords) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let mut more = true;
            while more {
                more = self.encoder.push_some(&mut records, &mut self.bytes)?;
                let size = self.bytes.len();
                self.host.flush(|state| state.check_writable(size)).await?;
            }
            Ok(())
        })
    }

    fn finish(self: Box<Self>, digest: Option<u64>) -> BoxFuture<'static, Result<Snapshot, StoreError>> {
        Box::pin(async move {
            let Self {
                host,
                encoder,
                mut bytes,
            } = *self;
            let snapshot = encoder.finish(digest, &mut bytes);
            host.flush(|state| state.install(snapshot, bytes.into())).await
        })
    }
}

struct Reader {
    host: Host,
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
            self.host.log_queue.check_open()?;
            if self.at_end {
                return Ok(None);
            }
            let frames = self.frames.as_mut().expect("the simulated disk damages nothing");
            match frames.next().expect("the simulated disk damages nothing") {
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
            self.host.log_queue.check_open()?;
            let from = usize::try_from(offset)
                .unwrap_or(usize::MAX)
                .min(self.bytes.len());
            let to = from.saturating_add(bytes_max).min(self.bytes.len());
            Ok(self.bytes.slice(from..to))
        })
    }
}

/// A store's single incoming transfer. Received bytes survive dropping its [`Inbox`], but not a crash.
#[derive(Clone, Default)]
pub(super) struct Inboxes {
    current: Arc<Mutex<Transfer>>,
}

#[derive(Default)]
struct Transfer {
    id: Option<SnapshotId>,
    bytes: Vec<u8>,
    /// Incremented for each new [`Inbox`], which supersedes the older inboxes.
    generation: u64,
}

impl Inboxes {
    pub(super) fn open(&self, host: Host, id: SnapshotId) -> Box<dyn SnapshotInbox> {
        let mut current = self.lock();
        if current.id != Some(id) {
            current.id = Some(id);
            current.bytes = Vec::new();
        }
        current.generation += 1;
        Box::new(Inbox {
            host,
            inboxes: self.clone(),
            id,
            generation: current.generation,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Transfer> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Inbox {
    host: Host,
    inboxes: Inboxes,
    id: SnapshotId,
    generation: u64,
}

impl Inbox {
    fn lock(&self) -> Result<MutexGuard<'_, Transfer>, SnapshotError> {
        let current = self.inboxes.lock();
        match current.generation == self.generation {
            true => Ok(current),
            false => Err(SnapshotError::Superseded),
        }
    }
}

impl SnapshotInbox for Inbox {
    fn offset(&self) -> u64 {
        self.lock().map_or(0, |transfer| len(&transfer.bytes))
    }

    fn write(&mut self, offset: u64, chunk: Bytes) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let size = chunk.len();
            self.host.flush(|state| state.check_writable(size)).await?;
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
                let (arrived_bytes, announced) = (len(&transfer.bytes), self.id.bytes);
                if arrived_bytes < announced {
                    return Err(SnapshotError::Incomplete {
                        arrived: arrived_bytes,
                        announced,
                    }
                    .into());
                }
                transfer.id = None;
                Bytes::from(std::mem::take(&mut transfer.bytes))
            };
            let snapshot = match check_received(self.id, bytes.as_ref()) {
                Ok(snapshot) => snapshot,
                Err(ReadError::Bad(bad)) => return Err(bad.into()),
                Err(ReadError::Io(_)) => unreachable!("reading from memory cannot fail"),
            };
            self.host.flush(|state| state.install(snapshot, bytes)).await
        })
    }
}

impl DiskState {
    fn check_writable(&self, bytes: usize) -> Result<(), StoreError> {
        match self.write_error(bytes) {
            None => Ok(()),
            Some(cause) => Err(SnapshotError::io(PATH.as_ref(), cause).into()),
        }
    }

    fn install(&mut self, snapshot: Snapshot, bytes: Bytes) -> Result<Snapshot, StoreError> {
        self.check_writable(bytes.len())?;
        let newest = self.durable.snapshot.as_ref().map(|(newest, _)| newest.id.last);
        if newest.is_some_and(|newest| newest > snapshot.id.last) {
            return Err(SnapshotError::Superseded.into());
        }
        self.durable.snapshot = Some((snapshot.clone(), bytes));
        Ok(snapshot)
    }
}

fn len(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}
