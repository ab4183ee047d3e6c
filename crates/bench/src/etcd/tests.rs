//! Rounds against a real etcd. Its binary is not part of the project: `QUORATE_ETCD_BIN` names the directory where one is, or this is skipped;
//! `QUORATE_REQUIRE_ETCD=1` turns that into a failure.

use std::io::{Write, stderr};
use std::path::PathBuf;
use std::time::Duration;

use super::{Group, Timing};
use crate::fault::Fault;
use crate::pauses::Meter;
use crate::round;
use crate::system::System;

fn program() -> Option<PathBuf> {
    let Some(directory) = std::env::var_os("QUORATE_ETCD_BIN").map(PathBuf::from) else {
        let is_required = std::env::var_os("QUORATE_REQUIRE_ETCD").is_some_and(|value| value == "1");
        assert!(!is_required, "QUORATE_ETCD_BIN names no directory with an etcd");
        // What `eprintln!` says in a test that passes is not shown.
        writeln!(
            stderr(),
            "skipped: QUORATE_ETCD_BIN names no directory with an etcd"
        )
        .unwrap();
        return None;
    };
    Some(directory.join("etcd"))
}

/// With etcd's own timing: a busy machine stalls for longer than the election timeout of the fast one, and a leader that
/// changes between the look at it and the fault refuses the transfer.
#[tokio::test(flavor = "multi_thread")]
async fn a_round_of_each_fault() {
    let Some(program) = program() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let group = Group::start(&program, Timing::Default, 3, directory.path())
        .await
        .expect("etcd starts");
    let meter = Meter::start(directory.path()).expect("starts");
    for fault in Fault::ALL {
        let round = round::run(&group, fault, Duration::from_secs(60), &meter)
            .await
            .expect("a round");
        eprintln!("{fault}: {round:?}");
        assert!(round.gap.is_some(), "{fault}: {round:?}");
        assert_eq!((round.failed, round.tally.lost), (0, 0), "{fault}: {round:?}");
    }
    Box::new(group).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_takes_the_flags_of_the_fast_timing() {
    let Some(program) = program() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let group = Group::start(&program, Timing::Fast, 3, directory.path())
        .await
        .expect("etcd starts and elects a leader");
    Box::new(group).stop().await;
}
