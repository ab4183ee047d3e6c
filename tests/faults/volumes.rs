//! Small volumes for the replicas' data directories, which another program's file can fill.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use quorate_testkit::netns::NetnsConfig;
use quorate_testkit::tmpfs::Tmpfs;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::device::{LoopDevice, XFS_AND_BTRFS_MIB_MIN};

pub(crate) enum Volume {
    Tmpfs(Tmpfs),
    Device(LoopDevice),
}

impl Volume {
    pub(crate) fn tmpfs(mib: u32) -> Self {
        Self::Tmpfs(Tmpfs::new(mib).unwrap())
    }

    pub(crate) fn ext4(mib: u32) -> Self {
        Self::Device(LoopDevice::new(mib.into()).unwrap())
    }

    /// It has at least [`XFS_AND_BTRFS_MIB_MIN`].
    pub(crate) fn xfs(mib: u32) -> Self {
        Self::Device(LoopDevice::format("xfs", XFS_AND_BTRFS_MIB_MIN.max(mib.into()), &[]).unwrap())
    }

    /// It has at least [`XFS_AND_BTRFS_MIB_MIN`].
    pub(crate) fn btrfs(mib: u32) -> Self {
        Self::Device(LoopDevice::format("btrfs", XFS_AND_BTRFS_MIB_MIN.max(mib.into()), &[]).unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        match self {
            Self::Tmpfs(tmpfs) => tmpfs.path().join(name),
            Self::Device(device) => device.path().join(name),
        }
    }

    /// Takes all free space but `mib` MiB. It can be repeated, to take what has become free.
    pub(crate) fn fill_except(&self, mib: u64) {
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(self.path("filler"))
            .unwrap();
        // A full XFS cannot create even an empty file.
        if mib > 0 {
            fs::write(self.path("spare"), vec![0; (mib << 20) as usize]).unwrap();
        }
        for block in [vec![0; 1 << 20], vec![0; 1 << 10]] {
            let error = std::iter::repeat_with(|| file.write_all(&block)).find_map(Result::err);
            assert_eq!(error.unwrap().kind(), ErrorKind::StorageFull);
        }
        if mib > 0 {
            self.remove("spare");
        }
    }

    /// Leaves `mib` MiB available. Unlike [`Self::fill_except`], it never takes more, even for a moment.
    pub(crate) fn fill_to(&self, mib: u64) {
        let size = statvfs(self.path("")).unwrap();
        let bytes = size.f_bavail * size.f_frsize - (mib << 20);
        let filler = File::create_new(self.path("filler")).unwrap();
        fallocate(&filler, FallocateFlags::empty(), 0, bytes).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).unwrap();
        if let Self::Device(device) = self {
            device.sync();
        }
    }

    pub(crate) fn free(&self) {
        self.remove("filler");
    }

    /// The size of the replica's log and snapshots.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.bytes_in("data/log") + self.bytes_in("data/snapshots")
    }

    pub(crate) fn bytes_in(&self, directory: &str) -> u64 {
        let files = fs::read_dir(self.path(directory)).unwrap().flatten();
        files
            .filter_map(|file| file.metadata().ok())
            .map(|file| file.len())
            .sum()
    }
}

/// Puts each replica on its volume. The timeouts are the default ones, which outlast the filling of a volume.
pub(crate) fn config_on(volumes: &[Volume]) -> NetnsConfig {
    let config = NetnsConfig::new(env!("CARGO_BIN_EXE_quorate-under-test"));
    let hosts = volumes.iter().enumerate();
    hosts.fold(config, |config, (host, volume)| {
        config.data_dir(host, volume.path("data"))
    })
}
