//! Network and disk faults on clusters of real processes. The tests need root for namespaces, packet filters
//! and mounts.
//!
//! Without root, every test is ignored and the reason is printed. `QUORATE_REQUIRE_PRIVILEGED=1` makes them
//! fail instead. Tests that need no privileges are in `tests/cluster`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../crates/store/tests/support/device.rs"]
mod device;
mod disk;
mod disk_space;
mod huge_pages;
mod liveness;
mod own_user;
mod partition;
mod proxy;
mod smallest_volume;
mod stateful_set;
mod support;
mod virtual_ip;
mod volumes;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};

type Test = (&'static str, fn());

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Run one test at a time, because they depend on timing and the machine may be small.
    arguments.test_threads = Some(1);
    let netns_skip_reason = quorate_testkit::netns::unavailable();
    let loop_device_skip_reason = netns_skip_reason.clone().or_else(device::skip_reason);
    let xfs_and_btrfs_skip_reason = netns_skip_reason
        .clone()
        .or_else(device::xfs_and_btrfs_skip_reason);
    let netns_tests = [
        partition::TESTS,
        proxy::TESTS,
        liveness::TESTS,
        disk_space::TESTS,
        huge_pages::TESTS,
        own_user::TESTS,
        stateful_set::TESTS,
        virtual_ip::TESTS,
    ]
    .concat();
    let mut trials = trials(&netns_tests, "root, ip, iptables and nsenter", netns_skip_reason);
    trials.extend(self::trials(
        &[
            disk::LOOP_DEVICE_TESTS,
            disk_space::LOOP_DEVICE_TESTS,
            smallest_volume::LOOP_DEVICE_TESTS,
        ]
        .concat(),
        "root, network namespaces, and ext4 on loop devices",
        loop_device_skip_reason,
    ));
    trials.extend(self::trials(
        &[
            disk_space::XFS_AND_BTRFS_TESTS,
            smallest_volume::XFS_AND_BTRFS_TESTS,
        ]
        .concat(),
        "root, network namespaces, and XFS and btrfs on loop devices",
        xfs_and_btrfs_skip_reason,
    ));
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Creates trials for `tests`. `needs` lists their prerequisites, and `skip_reason` says which is missing.
fn trials(tests: &[Test], needs: &str, skip_reason: Option<String>) -> Vec<Trial> {
    let required = std::env::var_os("QUORATE_REQUIRE_PRIVILEGED").is_some_and(|value| value == "1");
    if let Some(reason) = &skip_reason {
        eprintln!("skipped: {} tests need {needs}, but {reason}", tests.len());
    }
    let trial = |&(name, test): &Test| match &skip_reason {
        Some(reason) if required => {
            let failure = format!("required, but it cannot run here: {reason}");
            Trial::test(name, move || Err(Failed::from(failure)))
        }
        other => Trial::test(name, move || {
            test();
            Ok(())
        })
        .with_ignored_flag(other.is_some()),
    };
    tests.iter().map(trial).collect()
}
