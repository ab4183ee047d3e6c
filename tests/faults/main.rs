//! Network and disk faults on clusters of real processes. The tests need root for namespaces, packet filters
//! and mounts.
//!
//! Without root, every test is ignored and the reason is printed. `QUORATE_REQUIRE_PRIVILEGED=1` makes them
//! fail instead. Tests that need no privileges are in `tests/cluster`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../crates/store/tests/support/device.rs"]
mod device;
mod disk;
mod liveness;
mod partition;
mod proxy;
mod stateful_set;
mod support;
mod virtual_ip;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};

type Test = (&'static str, fn());

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Run one test at a time, because they depend on timing and the machine may be small.
    arguments.test_threads = Some(1);
    let no_netns = quorate_testkit::netns::unavailable();
    let no_loop_devices = no_netns.clone().or_else(device::skip_reason);
    let in_networks = [
        partition::TESTS,
        proxy::TESTS,
        liveness::TESTS,
        disk::TESTS,
        stateful_set::TESTS,
        virtual_ip::TESTS,
    ]
    .concat();
    let mut trials = trials(&in_networks, "root, `ip`, `iptables` and `nsenter`", no_netns);
    trials.extend(self::trials(
        disk::ON_DEVICES,
        "root, network namespaces, and ext4 on loop devices",
        no_loop_devices,
    ));
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Creates trials for `tests`. `needs` lists their prerequisites, and `unavailable` says which is missing.
fn trials(tests: &[Test], needs: &str, unavailable: Option<String>) -> Vec<Trial> {
    let required = std::env::var_os("QUORATE_REQUIRE_PRIVILEGED").is_some_and(|value| value == "1");
    if let Some(reason) = &unavailable {
        eprintln!("skipped: {} tests need {needs}; here {reason}", tests.len());
    }
    let trial = |&(name, test): &Test| match &unavailable {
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
