//! `kill -9` at random moments: what was acknowledged is there when the directory is opened again.
//!
//! The writing process is this very program, started again with an environment variable; it tells its acknowledgements
//! through a pipe. (The page cache survives a kill, so this says nothing about flushes: see `power_cut`.)

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use crate::support::small;
use crate::support::workload::{Acknowledged, KINDS, Kind, verify, work};
use crate::trials::Test;
use quorate_store::{DiskOptions, DiskStore, Store};

const DIRECTORY: &str = "QUORATE_TEST_KILL_DIRECTORY";
const ROUNDS: usize = 25;
/// How long a disk may take for one acknowledgement.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) const TESTS: &[Test] = &[("nothing_acknowledged_is_lost_by_kill_9", kill_rounds)];

/// Never returns in the process that the test starts in order to kill it.
pub(crate) fn write_if_child() {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        write_until_killed(Path::new(&directory));
    }
}

/// Small chunks rotate often, the default ones hardly ever.
fn options() -> DiskOptions {
    match quorate_host::entropy::random_u64() % 2 {
        0 => small(),
        _ => DiskOptions::default(),
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build()
        .unwrap()
}

fn write_until_killed(directory: &Path) -> ! {
    let error = runtime().block_on(async {
        let store: Arc<dyn Store> = Arc::new(DiskStore::open(directory, options()).await.unwrap());
        let tell = |kind, number| {
            // One write call for each line, so that a kill cuts none.
            let line = format!("{kind:?} {number}\n");
            std::io::stdout().write_all(line.as_bytes()).unwrap();
        };
        work(&store, tell).await.unwrap_err()
    });
    panic!("the store stopped by itself: {error}");
}

/// How many acknowledgements a round waits for, however slow the disk is; every fifth is killed while it opens its directory.
fn first_of(round: usize) -> u64 {
    match round % 5 {
        0 => 0,
        _ => 30 + quorate_host::entropy::random_u64() % 60,
    }
}

fn kill_rounds() {
    let dir = tempfile::tempdir().unwrap();
    let acknowledged = Acknowledged::default();
    let mut told = 0;
    for round in 1..=ROUNDS {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .env(DIRECTORY, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (tell, told_now) = std::sync::mpsc::channel();
        let reader = std::thread::spawn(move || {
            let lines = lines.map_while(Result::ok);
            lines.inspect(|_| tell.send(()).unwrap()).collect::<Vec<_>>()
        });
        let first = first_of(round);
        for _ in 0..first {
            told_now
                .recv_timeout(PATIENCE)
                .expect("the store acknowledges nothing");
        }
        let moment = quorate_host::entropy::random_u64() % 40;
        std::thread::sleep(Duration::from_millis(moment));
        child.kill().unwrap();
        let status = child.wait().unwrap();
        assert!(!status.success(), "round {round}");
        for line in reader.join().unwrap() {
            let (kind, number) = line.split_once(' ').unwrap();
            let kind: Kind = *KINDS.iter().find(|known| format!("{known:?}") == kind).unwrap();
            acknowledged.note(kind, number.parse().unwrap());
            told += 1;
        }
        runtime().block_on(async {
            let store: Arc<dyn Store> = Arc::new(DiskStore::open(dir.path(), small()).await.unwrap());
            let verified = verify(&store, &acknowledged).await;
            verified.unwrap_or_else(|lost| {
                panic!("round {round}, killed {moment} ms after {first} were told: {lost}")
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
    println!("{ROUNDS} kills, {told} acknowledgements, all there: {acknowledged:?}");
    assert!(told > 500, "only {told} acknowledgements: nothing was tested");
}
