//! Every acknowledged write must survive `kill -9` at a random time.
//!
//! The writer is a child process that runs this test binary and reports acknowledged writes through a pipe.
//! The page cache survives a kill, so this does not test flushes; `power_cut` does.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use crate::support::small_chunks;
use crate::support::workload::{Acknowledged, KINDS, WriteKind, run_workload, verify};
use crate::trials::{Test, runtime};
use quorate_store::{DiskOptions, DiskStore, Store};

const DIRECTORY_VARIABLE: &str = "QUORATE_TEST_KILL_DIRECTORY";
const ROUNDS: usize = 25;
const ACK_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const TESTS: &[Test] = &[("nothing_acknowledged_is_lost_by_kill_9", kill_rounds)];

pub(crate) fn run_writer_if_child_process() {
    if let Some(directory) = std::env::var_os(DIRECTORY_VARIABLE) {
        write_until_killed(Path::new(&directory));
    }
}

/// Picks small log chunk files, which rotate often, or the default size, which hardly ever rotates.
fn options() -> DiskOptions {
    match quorate_host::entropy::random_u64() % 2 {
        0 => small_chunks(),
        _ => DiskOptions::default(),
    }
}

fn write_until_killed(directory: &Path) -> ! {
    let error = runtime().block_on(async {
        let store: Arc<dyn Store> = Arc::new(DiskStore::open(directory, options()).await.unwrap());
        let report_ack = |kind, number| {
            // One write call per line, so that a kill cannot leave a partial line.
            let line = format!("{kind:?} {number}\n");
            std::io::stdout().write_all(line.as_bytes()).unwrap();
        };
        run_workload(&store, report_ack).await.unwrap_err()
    });
    panic!("the store stopped by itself: {error}");
}

/// How many acknowledgements a round waits for before the kill. Every fifth round waits for none, to kill the
/// child while it opens the directory.
fn acks_before_kill(round: usize) -> u64 {
    match round % 5 {
        0 => 0,
        _ => 30 + quorate_host::entropy::random_u64() % 60,
    }
}

fn kill_rounds() {
    let dir = tempfile::tempdir().unwrap();
    let acknowledged = Acknowledged::default();
    let mut ack_count = 0;
    for round in 1..=ROUNDS {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .env(DIRECTORY_VARIABLE, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (ack_sender, acks) = std::sync::mpsc::channel();
        let reader = std::thread::spawn(move || {
            let lines = lines.map_while(Result::ok);
            lines
                .inspect(|_| ack_sender.send(()).unwrap())
                .collect::<Vec<_>>()
        });
        let awaited = acks_before_kill(round);
        for _ in 0..awaited {
            acks.recv_timeout(ACK_TIMEOUT)
                .expect("the store acknowledges writes");
        }
        let delay_ms = quorate_host::entropy::random_u64() % 40;
        std::thread::sleep(Duration::from_millis(delay_ms));
        child.kill().unwrap();
        let status = child.wait().unwrap();
        assert!(!status.success(), "round {round}");
        for line in reader.join().unwrap() {
            let (kind, number) = line.split_once(' ').unwrap();
            let kind: WriteKind = *KINDS.iter().find(|known| format!("{known:?}") == kind).unwrap();
            acknowledged.record(kind, number.parse().unwrap());
            ack_count += 1;
        }
        runtime().block_on(async {
            let store: Arc<dyn Store> = Arc::new(DiskStore::open(dir.path(), small_chunks()).await.unwrap());
            let verified = verify(&store, &acknowledged).await;
            verified.unwrap_or_else(|lost| {
                panic!("round {round}, killed {delay_ms} ms after {awaited} acknowledgements: {lost}")
            });
            store.close().await;
        });
    }
    for kind in KINDS {
        assert!(
            acknowledged.get(kind).is_some(),
            "no {kind:?} was ever acknowledged"
        );
    }
    println!("{ROUNDS} kills, {ack_count} acknowledgements, none lost: {acknowledged:?}");
    assert!(
        ack_count > 500,
        "only {ack_count} acknowledgements: nothing was tested"
    );
}
