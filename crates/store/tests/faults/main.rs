//! Tests the disk store under `kill -9`, with a crash at each write, and without file descriptors. With root, ext4 and
//! loop devices, it also tests power cuts and failing disks.
#![allow(clippy::unwrap_used, missing_docs)]

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod crash_points;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod crash_states;
mod descriptors;
mod disk_faults;
mod kill;
mod power_cut;
mod reserve;
#[path = "../support/mod.rs"]
mod support;
mod trials;

use std::process::ExitCode;

use libtest_mimic::Arguments;

use support::device;

fn main() -> ExitCode {
    kill::run_writer_if_child_process();
    if let Some(outcome) = device::rerun_in_mount_namespace() {
        return outcome;
    }
    let mut arguments = Arguments::from_args();
    // The tests measure time, change limits and use loop devices, so they run one at a time.
    arguments.test_threads = Some(1);
    let mut tests = trials::trials(&[kill::TESTS, descriptors::TESTS].concat(), None);
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    tests.extend(trials::trials(crash_points::TESTS, None));
    let loop_device_tests = [power_cut::TESTS, disk_faults::TESTS, reserve::TESTS].concat();
    tests.extend(trials::trials(&loop_device_tests, device::skip_reason()));
    tests.extend(trials::trials(
        reserve::XFS_AND_BTRFS_TESTS,
        device::xfs_and_btrfs_skip_reason(),
    ));
    libtest_mimic::run(&arguments, tests).exit_code()
}
