//! A file system on a loop device, which can be full. ext4 can also lose power and fail. Needs root.
#![allow(dead_code, unreachable_pub, clippy::unwrap_used)]

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use quorate_wait::Wait;

const WAIT: Wait = Wait::new(Duration::from_secs(10), Duration::from_millis(10));

/// The file system; unmounted when dropped.
pub struct LoopDevice {
    dir: tempfile::TempDir,
    file_system: &'static str,
    mounted: bool,
}

/// Reruns this program in its own mount namespace, and returns its exit code. Returns `None` if it already
/// runs in one, or if none can be created.
///
/// Without a private namespace, a process that creates a namespace meanwhile (a container, `ip netns exec`)
/// would copy the test's mounts, and keep the file system alive after it is unmounted.
pub fn rerun_in_mount_namespace() -> Option<ExitCode> {
    const IN_NAMESPACE_VARIABLE: &str = "QUORATE_TEST_OWN_NAMESPACE";
    let unshare = || {
        let mut unshare = Command::new("unshare");
        unshare
            .args(["--mount", "--propagation", "private"])
            .env(IN_NAMESPACE_VARIABLE, "1");
        unshare
    };
    let is_possible = || {
        unshare()
            .arg("true")
            .output()
            .is_ok_and(|output| output.status.success())
    };
    if std::env::var_os(IN_NAMESPACE_VARIABLE).is_some() || !is_possible() {
        return None;
    }
    let program = std::env::current_exe().ok()?;
    let status = unshare()
        .arg(program)
        .args(std::env::args_os().skip(1))
        .status()
        .ok()?;
    Some(match status.success() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}

pub fn skip_reason() -> Option<String> {
    LoopDevice::new(16).map(drop).err()
}

/// XFS takes no smaller volume, and btrfs leaves little of one for data.
pub const XFS_AND_BTRFS_MIB_MIN: u64 = 320;

pub fn xfs_and_btrfs_skip_reason() -> Option<String> {
    let failure = |file_system| LoopDevice::format(file_system, XFS_AND_BTRFS_MIB_MIN, &[]).err();
    ["xfs", "btrfs"].into_iter().find_map(failure)
}

impl LoopDevice {
    pub fn new(mib: u64) -> Result<Self, String> {
        Self::format(
            "ext4",
            mib,
            &["-F", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
        )
    }

    /// `options` are those of `mkfs`.
    pub fn format(file_system: &'static str, mib: u64, options: &[&str]) -> Result<Self, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let image = dir.path().join("image");
        let made = File::create(&image).and_then(|file| file.set_len(mib << 20));
        made.map_err(|error| format!("cannot create the image: {error}"))?;
        fs::create_dir(dir.path().join("mounted")).map_err(|error| error.to_string())?;
        command(
            &format!("mkfs.{file_system}"),
            &[["-q"].as_slice(), options].concat(),
            &[&image],
        )?;
        let mut device = Self {
            dir,
            file_system,
            mounted: false,
        };
        device.mount("rw")?;
        Ok(device)
    }

    pub fn reserve_no_blocks_for_root(&mut self) {
        self.unmount().unwrap();
        command("tune2fs", &["-m", "0"], &[&self.image()]).unwrap();
        self.mount("rw").unwrap();
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }

    /// Makes the space of deleted files available, which btrfs otherwise does later.
    pub fn sync(&self) {
        command("sync", &["--file-system"], &[&self.path()]).unwrap();
    }

    pub fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    pub fn mount(&mut self, mode: &str) -> Result<(), String> {
        // Only explicit flushes reach the disk: the journal's timer and the kernel's writeback are too slow
        // to matter.
        let options = match self.file_system {
            "ext4" => format!("loop,{mode},commit=300"),
            _ => format!("loop,{mode}"),
        };
        command(
            "mount",
            &["-t", self.file_system, "-o", &options],
            &[&self.image(), &self.path()],
        )?;
        self.mounted = true;
        Ok(())
    }

    pub fn unmount(&mut self) -> Result<(), String> {
        self.mounted = false;
        // A killed replica keeps its files open until the kernel has freed its memory.
        let unmounted = || match command("umount", &[], &[&self.path()]) {
            Err(error) if error.contains("target is busy") => None,
            outcome => Some(outcome),
        };
        WAIT.try_block_until(unmounted)
            .ok_or_else(|| "the file system is used by another process".to_owned())??;
        // The loop device is released a little later. Until then the file system may still exist, and a new
        // mount would reuse it.
        let losetup = || Command::new("losetup").arg("-j").arg(self.image()).output();
        let gone = || losetup().is_ok_and(|output| output.status.success() && output.stdout.is_empty());
        WAIT.try_block_until(gone)
            .ok_or_else(|| "the loop device is still attached".to_owned())
    }

    /// From now on every write and flush fails, and what the device has not received is lost: the journal is
    /// aborted without being written.
    pub fn cut_power(&self) {
        const EXT4_IOC_SHUTDOWN: u32 = 0x8004_587d;
        let no_log_flush: u32 = 2;
        let directory = File::open(self.path()).unwrap();
        #[expect(unsafe_code, reason = "only an ioctl can shut down ext4")]
        // SAFETY: the descriptor is open for the call, and the argument is the u32 that this request reads.
        let result = unsafe {
            libc::ioctl(
                directory.as_raw_fd(),
                EXT4_IOC_SHUTDOWN as _,
                &raw const no_log_flush,
            )
        };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
    }

    /// Until the guard is dropped, every writer blocks, and cannot even be killed.
    pub fn freeze(&self) -> FreezeGuard<'_> {
        command("fsfreeze", &["--freeze"], &[&self.path()]).unwrap();
        FreezeGuard(self)
    }

    /// Does what the kernel does when it detects a damaged file system: open files stay open, and every write
    /// fails.
    pub fn turn_read_only(&self) {
        command("mount", &["-o", "remount,abort"], &[&self.path()]).unwrap();
    }

    /// Remounts the file system, as after a power cut, which replays the journal.
    pub fn power_on(&mut self) {
        self.unmount().unwrap();
        self.mount("rw").unwrap();
    }
}

pub struct FreezeGuard<'a>(&'a LoopDevice);

impl Drop for FreezeGuard<'_> {
    fn drop(&mut self) {
        command("fsfreeze", &["--unfreeze"], &[&self.0.path()]).unwrap();
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        if self.mounted {
            // The image is removed with its directory either way.
            let _ = self.unmount();
        }
    }
}

fn command(name: &str, options: &[&str], paths: &[&Path]) -> Result<(), String> {
    let output = Command::new(name)
        .args(options)
        .args(paths)
        .output()
        .map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!(
            "{name}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        ))
    }
}
