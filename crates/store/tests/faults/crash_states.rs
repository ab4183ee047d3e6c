//! Records every state in which a crash can leave a directory.
//!
//! This program defines the C library's functions that write, truncate, sync, rename and remove, so the calls of the
//! store and of sled come here first. Before each call, a recording reads the directory, and derives its states from
//! what each file holds now and held at its last sync:
//!
//! - A kill keeps everything.
//! - A power cut keeps some of the unsynced sectors, with the file's old or new length. A lost new sector reads as zeros.
//! - A truncation zeroes the rest of its last page, which can reach the disk before the new length does.
//!
//! Changes of names are taken to be durable in order, as with a journal. `power_cut` tests that they are synced.
#![expect(
    unsafe_code,
    reason = "only a symbol of the same name can intercept the C library"
)]

use std::collections::BTreeMap;
use std::ffi::{c_char, c_int, c_void};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use bytes::Bytes;

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;
/// Which of a file's changed sectors a power cut keeps, by their number.
const KEPT_SECTORS: [fn(usize) -> bool; 7] = [
    |_| true,
    |_| false,
    |number| number == 0,
    |number| number > 0,
    |number| number % 2 == 0,
    |number| number < 8,
    |number| number >= 8,
];

/// The contents of a directory, by relative path. A subdirectory has `None`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct State(pub(crate) BTreeMap<PathBuf, Option<Bytes>>);

impl State {
    pub(crate) fn of(root: &Path) -> Self {
        let read = |(path, file): (PathBuf, Option<Version>)| (path, file.map(|file| file.bytes));
        Self(read_tree(root).into_iter().map(read).collect())
    }

    pub(crate) fn write_to(&self, root: &Path) {
        for (path, bytes) in &self.0 {
            match bytes {
                Some(bytes) => fs::write(root.join(path), bytes).unwrap(),
                None => fs::create_dir(root.join(path)).unwrap(),
            }
        }
    }
}

/// A file's contents at one time.
struct Version {
    inode: u64,
    bytes: Bytes,
    /// It stays open, so that no later file gets its inode.
    _file: File,
}

impl Version {
    fn read(path: &Path) -> Option<Self> {
        let file = File::open(path).ok()?;
        Some(Self {
            inode: file.metadata().ok()?.ino(),
            bytes: fs::read(path).ok()?.into(),
            _file: file,
        })
    }
}

/// Leaves out the lock and the reserve, whose contents do not matter.
fn read_tree(root: &Path) -> BTreeMap<PathBuf, Option<Version>> {
    let (mut tree, mut directories) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            if matches!(entry.file_name().to_str(), Some("LOCK" | "RESERVE" | "RESERVE.d")) {
                continue;
            }
            let path = entry.path();
            let relative = path.strip_prefix(root).unwrap().to_owned();
            if path.is_dir() {
                tree.insert(relative, None);
                directories.push(path);
            } else if let Some(file) = Version::read(&path) {
                tree.insert(relative, Some(file));
            }
        }
    }
    tree
}

fn after_power_cut(synced: &Bytes, now: &Bytes, has_new_length: bool, keeps: fn(usize) -> bool) -> Bytes {
    if synced == now {
        return synced.clone();
    }
    let resized = |bytes: &[u8], length: usize| {
        let mut resized = vec![0; length];
        let common = length.min(bytes.len());
        resized[..common].copy_from_slice(&bytes[..common]);
        resized
    };
    let mut file = resized(synced, if has_new_length { now.len() } else { synced.len() });
    let pages = resized(now, now.len().next_multiple_of(PAGE_BYTES));
    let sectors = file.chunks_mut(SECTOR_BYTES).zip(pages.chunks(SECTOR_BYTES));
    let changed = sectors.filter(|(old, new)| !new.starts_with(old));
    for (_, (old, new)) in changed.enumerate().filter(|(number, _)| keeps(*number)) {
        old.copy_from_slice(&new[..old.len()]);
    }
    file.into()
}

struct Recording {
    root: PathBuf,
    /// By inode.
    synced: BTreeMap<u64, Version>,
    acknowledged: usize,
    states: BTreeMap<State, usize>,
}

static RECORDING: Mutex<Option<Recording>> = Mutex::new(None);

impl Recording {
    fn add_states(&mut self) {
        let (tree, empty) = (read_tree(&self.root), Bytes::new());
        for (keeps, has_new_length) in KEPT_SECTORS
            .into_iter()
            .flat_map(|keeps| [(keeps, true), (keeps, false)])
        {
            let cut = |file: &Version| {
                let synced = self
                    .synced
                    .get(&file.inode)
                    .map_or(&empty, |synced| &synced.bytes);
                after_power_cut(synced, &file.bytes, has_new_length, keeps)
            };
            let state = tree
                .iter()
                .map(|(path, file)| (path.clone(), file.as_ref().map(cut)));
            self.states.insert(State(state.collect()), self.acknowledged);
        }
    }
}

/// Runs `work` on `root`, whose files count as synced. Returns each state that a crash meanwhile can leave, with the
/// last step that was [acknowledged](acknowledge) before such a crash.
pub(crate) async fn record(root: &Path, work: impl Future<Output = ()>) -> BTreeMap<State, usize> {
    let files = read_tree(root).into_values().flatten();
    let recording = Recording {
        root: root.to_owned(),
        synced: files.map(|file| (file.inode, file)).collect(),
        acknowledged: 0,
        states: BTreeMap::new(),
    };
    *RECORDING.lock().unwrap() = Some(recording);
    work.await;
    let mut recording = RECORDING.lock().unwrap().take().unwrap();
    recording.add_states();
    recording.states
}

/// Notes that the store has acknowledged `step`, and all steps with lower numbers.
pub(crate) fn acknowledge(step: usize) {
    RECORDING.lock().unwrap().as_mut().unwrap().acknowledged = step;
}

/// Records the states before `call`, which syncs the descriptor `synced`, if any.
fn intercept<T>(synced: Option<c_int>, call: impl FnOnce() -> T) -> T {
    let mut guard = RECORDING.lock().unwrap();
    match guard.as_mut() {
        Some(recording) => {
            recording.add_states();
            let file = synced.and_then(|file| Version::read(Path::new(&format!("/proc/self/fd/{file}"))));
            recording.synced.extend(file.map(|file| (file.inode, file)));
        }
        // The other tests' calls must not wait for each other.
        None => drop(guard),
    }
    call()
}

// SAFETY, for all of these: each has the signature of the function that it replaces, and passes its arguments on
// unchanged to the system call that this function makes.

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(file: c_int) -> c_int {
    intercept(Some(file), || unsafe {
        libc::syscall(libc::SYS_fsync, file) as c_int
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(file: c_int) -> c_int {
    intercept(Some(file), || unsafe {
        libc::syscall(libc::SYS_fdatasync, file) as c_int
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(file: c_int, bytes: *const c_void, length: usize, offset: i64) -> isize {
    intercept(None, || unsafe {
        libc::syscall(libc::SYS_pwrite64, file, bytes, length, offset) as isize
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ftruncate64(file: c_int, length: i64) -> c_int {
    intercept(None, || unsafe {
        libc::syscall(libc::SYS_ftruncate, file, length) as c_int
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    intercept(None, || unsafe {
        libc::renameat(libc::AT_FDCWD, from, libc::AT_FDCWD, to)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    intercept(None, || unsafe { libc::unlinkat(libc::AT_FDCWD, path, 0) })
}
