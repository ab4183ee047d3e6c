//! Tests that need something of the machine: skipped with the reason where it is missing, unless
//! `QUORATE_REQUIRE_PRIVILEGED=1` says that a skip is a failure.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use libtest_mimic::{Failed, Trial};

/// They take seconds.
const LONGEST: Duration = Duration::from_secs(300);

/// A test's name and body.
pub(crate) type Test = (&'static str, fn());

/// The tests as trials; ignored when something that they need is `unavailable`.
pub(crate) fn trials(tests: &[Test], unavailable: Option<String>) -> Vec<Trial> {
    let required = std::env::var_os("QUORATE_REQUIRE_PRIVILEGED").is_some_and(|value| value == "1");
    if let Some(reason) = &unavailable {
        eprintln!("ignored, because they need root, ext4 and loop devices: {reason}");
    }
    let trials = tests.iter().map(|&(name, test)| match &unavailable {
        Some(reason) if required => {
            let failure = format!("required, but there is no way to run it here: {reason}");
            Trial::test(name, move || Err(Failed::from(failure)))
        }
        other => Trial::test(name, move || {
            bounded(test);
            Ok(())
        })
        .with_ignored_flag(other.is_some()),
    });
    trials.collect()
}

/// A trial that waits for ever ends the program, under its name, and not the whole gate without one.
fn bounded(test: fn()) {
    let (running, ended) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        if ended.recv_timeout(LONGEST) == Err(RecvTimeoutError::Timeout) {
            eprintln!("it has not ended after {} s", LONGEST.as_secs());
            std::process::exit(101);
        }
    });
    test();
    drop(running);
}
