//! The directory's metadata in sled: a copy of `IDENTITY`, the snapshot manifest and the membership history.
//! A database that does not open is set aside. That loses only the history, which Raft does not need.
//!
//! A write is durable when it returns, which takes these precautions:
//!
//! - On Linux, sled's flush waits for writeback but does not flush the disk's cache, and loses acknowledged
//!   writes in a power cut. Each write therefore ends with a `sync_data` of sled's file.
//! - Values stay far below the size at which sled stores them in separate files, which that sync would miss.
//! - sled's flush can hang when the disk fails; see `DurableSled::flush`.
//! - `flush_async` is never used, because it can deadlock.
//!
//! ```text
//! "identity"                     the text of IDENTITY
//! "snapshot"                     last | bytes u64 | crc u32 of the newest snapshot
//! "member" index u64 part u8     position | membership, in parts
//! every value                    version u8 = 1 | the above | crc u32 of everything before it
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, io, thread};

use bytes::{BufMut, Bytes};
use tempfile::TempDir;

use super::directory::sync_directory;
use super::permissions;
use crate::identity::{IdentityFile, IdentityFileError};
use crate::metadata::{MembershipRecord, StoreMetadata};
use crate::snapshot::{SnapshotId, decode_position, encode_position};

const VERSION: u8 = 1;
/// Keeps values below 4 KB, where sled was observed to store them in its main file.
const PART_BYTES: usize = 3 * 1024;
/// A flush takes milliseconds. One that takes this long may have missed its wakeup.
const WAKE_INTERVAL: Duration = Duration::from_secs(1);
/// Every write flushes itself, so sled's background thread only has to clean the file. It syncs the disk at each turn.
const CLEANING_INTERVAL_MS: u64 = 3_600_000;
const IDENTITY_KEY: &[u8] = b"identity";
const SNAPSHOT_KEY: &[u8] = b"snapshot";
const MEMBER_PREFIX: &[u8] = b"member";
/// A key that never has a value.
const UNUSED_KEY: &[u8] = b"nothing";

pub(super) struct DurableSled {
    /// `None` only during drop.
    sled: Option<sled::Db>,
    file: File,
    /// The database's directory, for error messages.
    pub(super) path: PathBuf,
}

impl Drop for DurableSled {
    fn drop(&mut self) {
        let sled = self.sled.take();
        // sled flushes on drop, and panics if that fails.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(sled)));
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StoredMetadata {
    pub(super) identity: Option<IdentityFile>,
    pub(super) snapshot: Option<SnapshotId>,
    pub(super) memberships: Vec<MembershipRecord>,
}

#[derive(Debug)]
pub(super) enum MetadataError {
    NewerFormat(u64),
    /// An operating system error, such as a full disk or missing permissions.
    Io(io::Error),
    /// The database does not open, or its contents are damaged.
    Damaged(String),
}

impl DurableSled {
    /// Opens or creates the database in `path`. Only one thread accesses it at a time.
    pub(super) fn open(path: &Path) -> Result<Self, MetadataError> {
        if !path.exists() {
            permissions::create_directory(path).map_err(MetadataError::Io)?;
        }
        remove_unfinished_checkpoints(path).map_err(MetadataError::Io)?;
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(8 << 20)
            .flush_every_ms(Some(CLEANING_INTERVAL_MS));
        // A damaged sled may panic instead of returning an error.
        let opened = catch_unwind(AssertUnwindSafe(|| config.open()));
        // sled creates files only while it opens.
        for file in fs::read_dir(path).into_iter().flatten().flatten() {
            permissions::inherit_owner(&file.path());
        }
        let sled = match opened {
            Ok(Ok(sled)) => sled,
            Ok(Err(sled::Error::Io(error))) if error.kind() != io::ErrorKind::Other => {
                return Err(MetadataError::Io(error));
            }
            Ok(Err(error)) => return Err(MetadataError::Damaged(error.to_string())),
            Err(_) => return Err(MetadataError::Damaged("sled panicked".to_owned())),
        };
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(path.join("db"))
            .map_err(MetadataError::Io)?;
        let sled = Self {
            sled: Some(sled),
            file,
            path: path.to_owned(),
        };
        sled.sync_new_files(path).map_err(MetadataError::Io)?;
        Ok(sled)
    }

    /// Reads the database in `path` from a temporary copy, because sled writes while it opens. The copy is
    /// beside the database if the temporary directory cannot be written, as in a pod.
    pub(super) fn load_copy(path: &Path) -> Result<StoredMetadata, MetadataError> {
        if !path.exists() {
            return Ok(StoredMetadata::default());
        }
        let copy = copy_into(path, &env::temp_dir())
            .or_else(|_| copy_into(path, path.parent().unwrap_or(Path::new("."))))
            .map_err(MetadataError::Io)?;
        Self::open(copy.path())?.load()
    }

    pub(super) fn write(&self, batch: sled::Batch) -> io::Result<()> {
        self.sled().apply_batch(batch)?;
        self.flush()?;
        self.file.sync_data()
    }

    /// Flushes sled, working around a hang: if a background write fails, sled wakes no waiter
    /// (`exit_reservation` in sled 0.34.7's `pagecache/logger.rs`). Any later write notices the failure and
    /// wakes the waiters, so this periodically removes a key that does not exist.
    fn flush(&self) -> io::Result<()> {
        with_periodic_wake(
            WAKE_INTERVAL,
            || self.sled().flush(),
            || {
                let nothing = None::<&[u8]>;
                // If this fails, so does the flush, which reports the error.
                let _ = self.sled().compare_and_swap(UNUSED_KEY, nothing, nothing);
            },
        )?;
        Ok(())
    }

    pub(super) fn load(&self) -> Result<StoredMetadata, MetadataError> {
        catch_unwind(AssertUnwindSafe(|| self.load_values()))
            .unwrap_or_else(|_| Err(MetadataError::Damaged("sled panicked".to_owned())))
    }

    fn load_values(&self) -> Result<StoredMetadata, MetadataError> {
        let mut stored = StoredMetadata::default();
        let mut members = BTreeMap::<Vec<u8>, Vec<u8>>::new();
        for item in self.sled().iter() {
            let (key, value) = item.map_err(|error| MetadataError::Damaged(error.to_string()))?;
            let body = unframe(&value)?;
            match key.as_ref() {
                IDENTITY_KEY => stored.identity = Some(decode_identity(&body)?),
                SNAPSHOT_KEY => stored.snapshot = Some(decode_snapshot_id(body).ok_or_else(damaged)?),
                key if key.starts_with(MEMBER_PREFIX) && key.len() == MEMBER_PREFIX.len() + 9 => {
                    // The parts of a membership are adjacent; the key's last byte is the part number.
                    let joined = members.entry(key[..key.len() - 1].to_vec()).or_default();
                    joined.extend_from_slice(&body);
                }
                _ => return Err(damaged()),
            }
        }
        for joined in members.into_values() {
            let mut rest = Bytes::from(joined);
            let position = decode_position(&mut rest).flatten().ok_or_else(damaged)?;
            let membership = rest;
            stored.memberships.push(MembershipRecord { position, membership });
        }
        Ok(stored)
    }

    fn sled(&self) -> &sled::Db {
        self.sled.as_ref().expect("sled is taken only on drop")
    }

    /// Syncs sled's files and their directory entries, which sled does not do when it creates them.
    fn sync_new_files(&self, path: &Path) -> io::Result<()> {
        self.flush()?;
        self.file.sync_all()?;
        if let Ok(config) = File::open(path.join("conf")) {
            config.sync_all()?;
        }
        sync_directory(path)?;
        sync_directory(path.parent().unwrap_or(Path::new(".")))
    }
}

/// Copies `database` to a new directory in `parent`.
fn copy_into(database: &Path, parent: &Path) -> io::Result<TempDir> {
    let copy = TempDir::with_prefix_in("facts.sled.copy-", parent)?;
    copy_entries(database, copy.path())?;
    Ok(copy)
}

fn copy_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            permissions::create_directory(&copy)?;
            copy_entries(&entry.path(), &copy)?;
        } else {
            permissions::copy_file(&entry.path(), &copy)?;
        }
    }
    Ok(())
}

/// sled writes a checkpoint under a temporary name while it opens. After a kill at that moment, it would take the
/// file for its newest checkpoint, and fail to open. A complete one stays, because sled may have used it since.
fn remove_unfinished_checkpoints(directory: &Path) -> io::Result<()> {
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "generating")
        {
            // The format is: body | length u64 | crc u32 of the body.
            let is_complete = fs::read(&path)?
                .split_last_chunk::<12>()
                .is_some_and(|(body, trailer)| {
                    !body.is_empty() && trailer[8..] == crc32fast::hash(body).to_le_bytes()
                });
            if !is_complete {
                fs::remove_file(path)?;
            }
        }
    }
    Ok(())
}

/// Runs `wait` on this thread. Until it returns, calls `wake` on another thread after each `interval`.
fn with_periodic_wake<T>(interval: Duration, wait: impl FnOnce() -> T, wake: impl Fn() + Send) -> T {
    thread::scope(|scope| {
        let (waiting, ended) = mpsc::channel::<()>();
        // Only a failing disk needs the thread, so a process that cannot start one goes on without it.
        let _ = thread::Builder::new()
            .name("quorate-waker".to_owned())
            .spawn_scoped(scope, move || {
                while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    wake();
                }
            });
        let result = wait();
        drop(waiting);
        result
    })
}

pub(super) fn encode_metadata(metadata: &StoreMetadata) -> sled::Batch {
    let mut batch = sled::Batch::default();
    let file = IdentityFile {
        incarnation: metadata.incarnation,
        identity: metadata.identity.clone(),
        boots: metadata.boots,
    };
    batch.insert(IDENTITY_KEY, frame(file.encode().as_bytes()));
    batch
}

pub(super) fn encode_snapshot(id: SnapshotId) -> sled::Batch {
    let mut body = Vec::new();
    encode_position(id.last, &mut body);
    body.put_u64(id.bytes);
    body.put_u32(id.crc);
    let mut batch = sled::Batch::default();
    batch.insert(SNAPSHOT_KEY, frame(&body));
    batch
}

/// The batch that changes the stored memberships from `before` to `after`.
pub(super) fn encode_memberships(before: &[MembershipRecord], after: &[MembershipRecord]) -> sled::Batch {
    let mut batch = sled::Batch::default();
    for record in before.iter().filter(|record| !after.contains(record)) {
        for (key, _) in membership_parts(record) {
            batch.remove(key);
        }
    }
    for record in after.iter().filter(|record| !before.contains(record)) {
        for (key, value) in membership_parts(record) {
            batch.insert(key, value);
        }
    }
    batch
}

fn membership_parts(record: &MembershipRecord) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut body = Vec::new();
    encode_position(Some(record.position), &mut body);
    body.put_slice(&record.membership);
    let parts = body.chunks(PART_BYTES).enumerate();
    parts
        .map(|(number, part)| {
            let mut key = MEMBER_PREFIX.to_vec();
            key.put_u64(record.position.index.0);
            key.put_u8(u8::try_from(number).expect("a membership has fewer than 256 parts"));
            (key, frame(part))
        })
        .collect()
}

fn frame(body: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(body.len() + 5);
    value.put_u8(VERSION);
    value.put_slice(body);
    value.put_u32(crc32fast::hash(&value));
    value
}

fn unframe(value: &[u8]) -> Result<Bytes, MetadataError> {
    let (body, crc) = value
        .split_at_checked(value.len().wrapping_sub(4))
        .ok_or_else(damaged)?;
    if crc != crc32fast::hash(body).to_be_bytes() {
        return Err(damaged());
    }
    match body.split_first() {
        Some((&VERSION, body)) => Ok(Bytes::copy_from_slice(body)),
        Some((&version, _)) if version > VERSION => Err(MetadataError::NewerFormat(version.into())),
        _ => Err(damaged()),
    }
}

fn decode_identity(body: &[u8]) -> Result<IdentityFile, MetadataError> {
    IdentityFile::decode(body).map_err(|error| match error {
        IdentityFileError::Newer { found } => MetadataError::NewerFormat(found),
        IdentityFileError::Damaged(what) => MetadataError::Damaged(format!("in its identity {what}")),
    })
}

fn decode_snapshot_id(mut body: Bytes) -> Option<SnapshotId> {
    let last = decode_position(&mut body)?;
    let (bytes, crc) = body.split_at_checked(8)?;
    Some(SnapshotId {
        last,
        bytes: u64::from_be_bytes(bytes.try_into().ok()?),
        crc: u32::from_be_bytes(crc.try_into().ok()?),
    })
}

fn damaged() -> MetadataError {
    MetadataError::Damaged("a value is damaged".to_owned())
}

/// Renames a database that does not open. Returns its new path.
pub(super) fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let aside = (1_u32..)
        .map(|number| path.with_extension(format!("sled.damaged-{number}")))
        .find(|candidate| !candidate.exists())
        .expect("four billion damaged databases do not fit on a disk");
    fs::rename(path, &aside)?;
    sync_directory(path.parent().unwrap_or(Path::new(".")))?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::log_view::sample::pos;

    fn record(index: u64, bytes: usize) -> MembershipRecord {
        MembershipRecord {
            position: pos(1, index),
            membership: vec![u8::try_from(index).unwrap(); bytes].into(),
        }
    }

    #[test]
    fn metadata_survives_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("facts.sled");
        let sled = DurableSled::open(&path).unwrap();
        assert_eq!(sled.load().unwrap(), StoredMetadata::default());
        let metadata = StoreMetadata {
            boots: 7,
            ..StoreMetadata::default()
        };
        let id = SnapshotId {
            last: Some(pos(2, 3)),
            bytes: 99,
            crc: 5,
        };
        let (before, after) = (
            [record(1, 10), record(2, 7000)],
            [record(2, 7000), record(3, 3 * 3072)],
        );
        sled.write(encode_metadata(&metadata)).unwrap();
        sled.write(encode_snapshot(id)).unwrap();
        sled.write(encode_memberships(&[], &before)).unwrap();
        sled.write(encode_memberships(&before, &after)).unwrap();
        drop(sled);
        let stored = DurableSled::open(&path).unwrap().load().unwrap();
        assert_eq!(stored.identity.unwrap().boots, 7);
        assert_eq!(stored.snapshot, Some(id));
        assert_eq!(stored.memberships, after);
    }

    #[test]
    fn a_kill_while_sled_writes_its_checkpoint_loses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let open = || DurableSled::open(dir.path()).unwrap();
        let history = [record(1, 10)];
        open().write(encode_memberships(&[], &history)).unwrap();
        drop(open());
        let mut files = fs::read_dir(dir.path()).unwrap().map(Result::unwrap);
        let checkpoint = files.find(|file| file.file_name().to_string_lossy().starts_with("snap."));
        let bytes = fs::read(checkpoint.unwrap().path()).unwrap();
        let temporary = dir.path().join("snap.7FFFFFFFFFFFFFFF.generating");
        for length in [0, bytes.len() - 12, bytes.len() - 4] {
            fs::write(&temporary, &bytes[..length]).unwrap();
            assert_eq!(open().load().unwrap().memberships, history, "{length} bytes");
        }
        fs::write(&temporary, &bytes).unwrap();
        remove_unfinished_checkpoints(dir.path()).unwrap();
        assert!(temporary.exists());
    }

    /// Waking sled itself cannot be tested deterministically: the disk must fail between two writes a few
    /// microseconds apart. `crates/store/tests/faults/power_cut.rs` hits that case rarely.
    #[test]
    fn wake_is_called_until_the_wait_ends() {
        let (sender, receiver) = mpsc::channel();
        let wait = || receiver.iter().take(3).count();
        let wake = move || sender.send(()).unwrap_or(());
        assert_eq!(with_periodic_wake(Duration::from_millis(1), wait, wake), 3);
        let never = || panic!("the wait had already ended");
        assert_eq!(with_periodic_wake(Duration::from_secs(600), || 7, never), 7);
    }

    #[test]
    fn damaged_and_newer_values_are_distinguished() {
        let value = frame(b"body");
        assert_eq!(unframe(&value).unwrap(), &b"body"[..]);
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                matches!(unframe(&flipped), Err(MetadataError::Damaged(_))),
                "bit {bit}"
            );
        }
        for short in 0..value.len() {
            assert!(unframe(&value[..short]).is_err());
        }
        let newer = [2, b'x'];
        let newer = [&newer[..], &crc32fast::hash(&newer).to_be_bytes()].concat();
        assert!(matches!(unframe(&newer), Err(MetadataError::NewerFormat(2))));
    }

    #[test]
    fn garbage_instead_of_a_database_is_damage_and_can_be_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("facts.sled");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("conf"), b"garbage: no settings").unwrap();
        fs::write(path.join("db"), vec![7; 10_000]).unwrap();
        let opened = DurableSled::open(&path).map(drop);
        assert!(matches!(opened, Err(MetadataError::Damaged(_))), "{opened:?}");
        let aside = set_aside(&path).unwrap();
        assert_eq!(fs::read(aside.join("conf")).unwrap(), b"garbage: no settings");
        assert!(DurableSled::open(&path).is_ok());
    }
}
