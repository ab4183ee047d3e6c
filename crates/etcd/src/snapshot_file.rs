//! Encodes the file of `etcdctl snapshot save`, at the speed of the client and without using the disk.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use quorate_import::CombinedSnapshot;
use quorate_replica::{Backup, Unavailable};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

const CHUNK_BYTES_MAX: usize = 256 * 1024;
const QUEUED_CHUNKS_MAX: usize = 2;

/// A snapshot of the whole state, in chunks.
pub(crate) struct SnapshotFile {
    pub(crate) bytes: u64,
    /// The contents, which end early if the encoder fails. Each chunk can take time to encode, so yield to
    /// other tasks between chunks.
    pub(crate) chunks: BoxStream<'static, Bytes>,
}

impl SnapshotFile {
    /// The backup, followed by the checksum that etcdctl requires.
    pub(crate) async fn backup(backup: Backup) -> Self {
        let sealed = backup.sealed().await;
        Self {
            bytes: sealed.bytes(),
            chunks: stream::iter(sealed).boxed(),
        }
    }

    /// An etcd database, followed by the backup. The encoder's thread stops at its next write after the
    /// future or the file is dropped. It holds `permit` until then, so cancelled calls cannot pile up.
    pub(crate) async fn combined(
        backup: Backup,
        permit: Arc<OwnedSemaphorePermit>,
    ) -> Result<Self, Unavailable> {
        let (size_sender, size) = oneshot::channel();
        let (sender, mut chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = encode(&backup, size_sender, &sender)
                && !sender.is_closed()
            {
                tracing::error!(%error, "cannot encode a snapshot");
            }
            drop(permit);
        });
        let bytes = size.await.map_err(|_| Unavailable::Stopped)?;
        let chunks = stream::poll_fn(move |context| chunks.poll_recv(context)).boxed();
        Ok(Self { bytes, chunks })
    }
}

fn encode(backup: &Backup, size: oneshot::Sender<u64>, chunks: &mpsc::Sender<Bytes>) -> io::Result<()> {
    let mut out = ChunkWriter {
        chunks,
        discards: true,
    };
    let snapshot = CombinedSnapshot::measure(&backup.image, backup.rewound(), &mut out)?;
    if !snapshot.lost_passwords.is_empty() {
        tracing::warn!(
            users = ?snapshot.lost_passwords,
            "etcdutl will restore these users without a password, because its hash is not bcrypt; set one of \
             at most 71 bytes, or use `quorate snapshot restore`"
        );
    }
    // If the client has left, the next write fails.
    let _ = size.send(snapshot.bytes());
    out.discards = false;
    snapshot.write(backup.rewound(), &mut out)
}

/// Fails once the client has left.
struct ChunkWriter<'a> {
    chunks: &'a mpsc::Sender<Bytes>,
    discards: bool,
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES_MAX)];
        let is_closed = if self.discards {
            self.chunks.is_closed()
        } else {
            self.chunks.blocking_send(Bytes::copy_from_slice(chunk)).is_err()
        };
        if is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
