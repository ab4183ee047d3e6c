//! Runs tests that need privileges. Without the privileges, a test is skipped with the reason, or fails if
//! `QUORATE_REQUIRE_PRIVILEGED=1`.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use libtest_mimic::{Failed, Trial};

const TEST_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) type Test = (&'static str, fn());

/// Converts the tests to `libtest_mimic` trials, which are ignored if there is a `skip_reason`.
pub(crate) fn trials(tests: &[Test], skip_reason: Option<String>) -> Vec<Trial> {
    let required = std::env::var_os("QUORATE_REQUIRE_PRIVILEGED").is_some_and(|value| value == "1");
    if let Some(reason) = &skip_reason {
        eprintln!("ignoring tests that need root, mkfs and loop devices: {reason}");
    }
    let trials = tests.iter().map(|&(name, test)| match &skip_reason {
        Some(reason) if required => {
            let failure = format!("the test is required, but cannot run here: {reason}");
            Trial::test(name, move || Err(Failed::from(failure)))
        }
        other => Trial::test(name, move || {
            run_with_timeout(test);
            Ok(())
        })
        .with_ignored_flag(other.is_some()),
    });
    trials.collect()
}

/// Exits the program if the test hangs, so that the failure names the test instead of stalling the whole run.
fn run_with_timeout(test: fn()) {
    let (running, ended) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        if ended.recv_timeout(TEST_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            eprintln!("the test has not ended after {} s", TEST_TIMEOUT.as_secs());
            std::process::exit(101);
        }
    });
    test();
    drop(running);
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build()
        .unwrap()
}
