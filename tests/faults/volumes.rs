//! Small volumes for the replicas' data directories, which another program's file can fill.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use quorate_testkit::netns::NetnsConfig;
use quorate_testkit::tmpfs::Tmpfs;

use crate::device::LoopDevice;

pub(crate) enum Volume {
    Tmpfs(Tmpfs),
    Ext4(LoopDevice),
}

impl Volume {
    pub(crate) fn tmpfs(mib: u32) -> Self {
        Self::Tmpfs(Tmpfs::new(mib).unwrap())
    }

    pub(crate) fn ext4(mib: u32) -> Self {
        Self::Ext4(LoopDevice::new(mib.into()).unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        match self {
            Self::Tmpfs(tmpfs) => tmpfs.path().join(name),
            Self::Ext4(device) => device.path().join(name),
        }
    }

    /// Takes all free space but `mib` MiB. It can be repeated, to take what has become free.
    pub(crate) fn fill_except(&self, mib: u64) {
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(self.path("filler"))
            .unwrap();
        let mut space_to_leave = File::create(self.path("spare")).unwrap();
        space_to_leave.write_all(&vec![0; (mib << 20) as usize]).unwrap();
        for block in [vec![0; 1 << 20], vec![0; 1 << 10]] {
            let error = std::iter::repeat_with(|| file.write_all(&block)).find_map(Result::err);
            assert_eq!(error.unwrap().kind(), ErrorKind::StorageFull);
        }
        fs::remove_file(self.path("spare")).unwrap();
    }

    pub(crate) fn free(&self) {
        fs::remove_file(self.path("filler")).unwrap();
    }

    /// The size of the replica's log and snapshots.
    pub(crate) fn data_bytes(&self) -> u64 {
        let directories = ["data/log", "data/snapshots"].map(|name| fs::read_dir(self.path(name)).unwrap());
        let files = directories.into_iter().flatten().flatten();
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
