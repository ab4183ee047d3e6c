//! Tests a kernel whose huge pages are too large to use, as on Arm with 64 KiB pages.

use std::ffi::OsString;
use std::fs;

use crate::Test;
use crate::support::{lan_config, with_cluster};

pub(crate) const TESTS: &[Test] = &[("huge_pages_are_used_only_if_they_have_2_mib", only_2_mib)];

/// Runs a command for which the kernel seems to have the size in the file `$0`.
const WITH_SIZE: &str =
    r#"mount --bind "$0" /sys/kernel/mm/transparent_hugepage/hpage_pmd_size && exec "$@""#;

fn only_2_mib() {
    // Each host's size of a huge page, and whether its replica may use them.
    let hosts = [(2 << 20, true), (32 << 20, false), (512 << 20, false)];
    let directory = tempfile::tempdir().unwrap();
    let mut config = lan_config();
    for (host, (bytes, _)) in hosts.iter().enumerate() {
        let size_file = directory.path().join(host.to_string());
        fs::write(&size_file, format!("{bytes}\n")).unwrap();
        let mut command = Vec::from(["unshare", "--mount", "sh", "-c", WITH_SIZE].map(OsString::from));
        command.push(size_file.into());
        config = config.wrapper_command(host, command);
    }
    with_cluster(config, async |cluster| {
        for (process, (bytes, expected)) in cluster.processes().iter().zip(hosts) {
            let status = fs::read_to_string(format!("/proc/{}/status", process.pid().unwrap())).unwrap();
            assert_eq!(status.contains("THP_enabled:\t1"), expected, "with {bytes} bytes");
        }
    });
}
