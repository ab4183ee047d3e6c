//! The background check of a running store. It opens each file by its name, as a restart would.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use quorate_host::BoxFuture;
use tokio::sync::oneshot;

use super::chunks::{Chunk, SharedChunks};
use super::directory::replace_file;
use super::files::FilesThread;
use super::lock::DirectoryLock;
use super::record::Record;
use super::snapshot_dir::READ_BUFFER_BYTES;
use super::space::Space;
use super::threads::on_own_thread;
use super::usage::SnapshotUse;
use crate::error::is_device_error;
use crate::identity::IdentityFile;
use crate::log_queue::LogQueue;
use crate::repair::{Findings, Scrub};
use crate::snapshot::{ReadError, verify};

const INTERVAL: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND: u32 = 32 * 1024 * 1024;

pub(super) struct DiskScrub {
    /// Weak, because a closed store must release the lock.
    pub(super) lock: Weak<DirectoryLock>,
    pub(super) chunks: Arc<SharedChunks>,
    pub(super) files: FilesThread,
    pub(super) log_queue: Arc<LogQueue>,
}

impl DiskScrub {
    /// Rewrites a lost `IDENTITY`, without which a restart may not open the other files. Returns why it could not.
    async fn restore_identity(&self) -> Option<String> {
        let restored = self.files.run(|state| {
            let (path, want) = (&state.identity_path, IdentityFile::from(&state.metadata).encode());
            let verified = fs::read(path).and_then(|found| match found == want.as_bytes() {
                true => Ok(()),
                false => Err(io::ErrorKind::InvalidData.into()),
            });
            Ok(finding(path, verified).filter(|what| {
                tracing::warn!("{what}; writing it again");
                replace_file(path, want.as_bytes()).is_err()
            }))
        });
        restored.await.ok()?
    }

    async fn check_snapshot(&self) -> Option<String> {
        let newest = || self.files.run(|state| Ok(state.snapshots.newest.clone()));
        let path = newest().await.ok()??;
        let (checked, space) = (path.clone(), self.files.space.clone());
        let found = on_own_thread(move |is_abandoned| {
            finding(&checked, verify_snapshot(&checked, &space, is_abandoned))
        });
        let found = found.await.ok()??;
        // A newer snapshot may have replaced the file meanwhile.
        (newest().await.ok()?? == path).then_some(found)
    }

    async fn check_log(&self) -> Option<String> {
        let shared = Arc::clone(&self.chunks);
        let found = on_own_thread(move |is_abandoned| {
            let chunks = shared.durable().clone();
            chunks.iter().find_map(|chunk| {
                let found = finding(&chunk.path, verify_chunk(chunk, is_abandoned))?;
                // A purge may have removed the file meanwhile.
                shared
                    .durable()
                    .iter()
                    .any(|kept| kept.start == chunk.start)
                    .then_some(found)
            })
        });
        found.await.ok()?
    }
}

impl Scrub for DiskScrub {
    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn check(&self) -> BoxFuture<'_, Findings> {
        Box::pin(async {
            Findings {
                snapshot: self.check_snapshot().await.or(self.restore_identity().await),
                log: self.check_log().await,
            }
        })
    }

    fn is_displaced(&self) -> bool {
        self.lock.upgrade().is_some_and(|lock| lock.was_displaced())
    }

    fn begin_chunk(&self) -> BoxFuture<'_, ()> {
        self.chunks.wants_new_chunk.store(true, Ordering::Relaxed);
        // An empty write causes a flush. The store reports its own fault.
        let (done, flushed) = oneshot::channel();
        self.log_queue
            .submit(Box::new(|result| drop(done.send(result))), |_, _| Ok(None));
        Box::pin(async { drop(flushed.await) })
    }
}

/// Other errors, such as a lack of file descriptors, show nothing about the file.
fn finding(path: &Path, verified: io::Result<()>) -> Option<String> {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    let error = verified.err()?;
    let is_damage = matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) || is_device_error(&error);
    is_damage.then(|| format!("{} is damaged ({error})", path.display()))
}

fn verify_snapshot(path: &Path, space: &Space, is_abandoned: &dyn Fn() -> bool) -> io::Result<()> {
    let file = space.track_snapshot(SnapshotUse::Read, File::open(path)?);
    match verify(SlowFile::buffered(file, is_abandoned)) {
        Ok(_) => Ok(()),
        Err(ReadError::Invalid(error)) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        Err(ReadError::Io(error)) => Err(error),
    }
}

fn verify_chunk(chunk: &Chunk, is_abandoned: &dyn Fn() -> bool) -> io::Result<()> {
    let file = Arc::new(File::open(&chunk.path)?);
    let mut input = SlowFile::buffered(file, is_abandoned).take(chunk.bytes);
    while input.limit() > 0 {
        drop(Record::decode(&mut input)?);
    }
    Ok(())
}

/// A file that is read at a limited rate, so that the log's syncs do not wait behind it.
struct SlowFile<'a> {
    file: Arc<File>,
    is_abandoned: &'a dyn Fn() -> bool,
}

impl<'a> SlowFile<'a> {
    fn buffered(file: Arc<File>, is_abandoned: &'a dyn Fn() -> bool) -> impl BufRead {
        // Cached pages would hide what is on the disk.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&*file, 0, None, rustix::fs::Advice::DontNeed);
        BufReader::with_capacity(READ_BUFFER_BYTES, Self { file, is_abandoned })
    }
}

impl Read for SlowFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A file that a snapshot or a purge has deleted keeps its space for as long as it is open.
        if (self.is_abandoned)() || self.file.metadata()?.nlink() == 0 {
            return Err(io::Error::other("the check was abandoned"));
        }
        let read = self.file.read(buffer)?;
        thread::sleep(Duration::from_secs(read as u64) / BYTES_PER_SECOND);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_check_of_a_deleted_file_ends_without_a_finding() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, vec![0; 2 * READ_BUFFER_BYTES]).unwrap();
        let is_abandoned = || false;
        let mut input = SlowFile::buffered(Arc::new(File::open(&path).unwrap()), &is_abandoned);
        input.read_exact(&mut [0]).unwrap();
        fs::remove_file(&path).unwrap();
        let error = input.read_to_end(&mut Vec::new()).unwrap_err();
        assert_eq!(finding(&path, Err(error)), None);
    }
}
