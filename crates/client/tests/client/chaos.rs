//! Injects random faults while writes, a watch and a session run. Each run is determined by its seed.
//!
//! Checks: an acknowledged write ran once, a write reported as not executed never ran, and any other write
//! ran at most once. A watch sees every change once and in order, and a session keeps its epoch.
//! After the faults stop, everything works again.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Client, Error, OnCompaction, Outcome, SessionState, WatchItem, v1};
use quorate_host::entropy;
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::clock;
use crate::cluster::{Cluster, database};
use crate::model::{address, not_leader, overloaded};
use crate::replica::Fault;

/// `QUORATE_CHAOS_SEEDS=0..24` selects others.
const DEFAULT_SEEDS: Range<u64> = 0..4;
const WRITERS: usize = 12;
const FAULT_PERIOD: Duration = Duration::from_secs(20);

/// A run's request ids (client, sequence, lowest pending sequence) and counts, for comparison between runs.
#[derive(Debug, PartialEq, Eq)]
struct Trace {
    received_ids: Vec<(Vec<u8>, u64, u64)>,
    acknowledged: usize,
    not_executed: usize,
    unknown: usize,
    faults: usize,
}

fn random_below(n: u64) -> u64 {
    entropy::random_u64() % n
}

fn random_ms(least: u64, most: u64) -> Duration {
    Duration::from_millis(least + random_below(most - least))
}

/// Injects faults for `FAULT_PERIOD`, and then heals the cluster. Returns the number of faults.
async fn inject_faults(cluster: &Cluster) -> usize {
    let until = Instant::now() + FAULT_PERIOD;
    let (mut leader, mut term, mut count) = (1, 1, 0);
    while Instant::now() < until {
        sleep(random_ms(20, 800)).await;
        count += 1;
        let other = 1 + (leader + random_below(2)) % 3;
        match random_below(8) {
            0..=2 => {
                cluster.kill(leader);
                let dead = leader;
                for node in (1..=3).filter(|node| *node != dead) {
                    cluster[node].set_leader(term, None);
                }
                sleep(random_ms(1, 1_500)).await;
                (leader, term) = (other, term + 1);
                for node in (1..=3).filter(|node| *node != dead) {
                    cluster[node].set_leader(term, Some(leader));
                }
                sleep(random_ms(1, 2_000)).await;
                cluster[dead].set_leader(term, Some(leader));
                cluster.restart(dead).await;
            }
            3 => {
                (leader, term) = (other, term + 1);
                cluster.elect(leader, term);
            }
            4 => {
                // The leader's host falls silent and the others elect a new leader. The host then returns,
                // still believing that it leads.
                cluster.network.freeze(&address(leader), true);
                sleep(random_ms(300, 1_500)).await;
                let silent = leader;
                (leader, term) = (other, term + 1);
                for node in (1..=3).filter(|node| *node != silent) {
                    cluster[node].set_leader(term, Some(leader));
                }
                sleep(random_ms(1, 4_000)).await;
                cluster.network.freeze(&address(silent), false);
                sleep(random_ms(1, 100)).await;
                cluster[silent].set_leader(term, Some(leader));
            }
            5 => cluster.network.disconnect(&address(1 + random_below(3))),
            6 => cluster.model().evict_clients(),
            _ => cluster[leader].inject((0..random_below(6)).map(|_| match random_below(5) {
                0 => Fault::ExecuteThenHang,
                1 => Fault::ExecuteThenFail(Status::unavailable("lost")),
                2 => Fault::Fail(overloaded(30)),
                3 => Fault::Fail(not_leader(None)),
                _ => Fault::Hang,
            })),
        }
    }
    for node in 1..=3 {
        cluster[node].clear_faults();
    }
    // A scripted hang never ends by itself, so cut its connection.
    for node in 1..=3 {
        cluster.network.disconnect(&address(node));
    }
    count
}

/// Creates uniquely named databases during the fault period. Returns each name with its outcome.
async fn writer(client: Client, writer: usize, streamed: bool) -> Vec<(String, Result<(), Outcome>)> {
    let until = Instant::now() + FAULT_PERIOD;
    let writes = streamed.then(|| client.writes());
    let mut done = Vec::new();
    while Instant::now() < until {
        let name = format!("w{writer}-{}", done.len());
        // Some writes time out before the election ends or another replica is tried, so they are never sent.
        let call_timeout = if random_below(8) == 0 {
            random_ms(1, 5)
        } else {
            random_ms(5, 2_000)
        };
        let client = client.with_deadline(call_timeout);
        let created = match &writes {
            Some(writes) => match writes.send(database(&name)).await {
                Ok(pending) => pending.await,
                Err(error) => Err(error),
            },
            None => client.root().create_database(database(&name)).await,
        };
        let outcome = match created {
            Ok(_) => Ok(()),
            Err(Error::Unavailable { outcome, .. }) => Err(outcome),
            Err(error) => panic!("{name}: {error}"),
        };
        done.push((name, outcome));
        sleep(random_ms(1, 60)).await;
    }
    done
}

/// Adds revisions during the faults, and checks that a watch sees each of them once.
async fn watcher(client: Client, cluster: Arc<Cluster>) {
    let mut watch = client.watch(
        v1::WatchRequest {
            from_revision: 1,
            ..Default::default()
        },
        OnCompaction::End,
    );
    let mut seen = 0;
    for revision in 1..=100_u64 {
        cluster.model().history.push(v1::WatchResponse {
            revision,
            events: vec![v1::Event {
                revision,
                ..Default::default()
            }],
            ..Default::default()
        });
        sleep(random_ms(1, 300)).await;
        // The model does not push to open watches, so new revisions appear only on a new stream.
        if let Ok(item) = timeout(random_ms(1, 50), watch.next()).await {
            check_order(item, &mut seen, revision);
        }
    }
    drop(watch);
    let mut watch = client.watch(
        v1::WatchRequest {
            from_revision: 1,
            ..Default::default()
        },
        OnCompaction::End,
    );
    let mut seen = 0;
    while seen < 100 {
        check_order(watch.next().await, &mut seen, 100);
    }
}

fn check_order(item: Option<Result<WatchItem, Error>>, seen: &mut u64, most: u64) {
    match item {
        Some(Ok(WatchItem::Events { events, .. })) => {
            for event in events {
                assert!(event.revision == *seen + 1, "{} after {seen}", event.revision);
                assert!(event.revision <= most);
                *seen = event.revision;
            }
        }
        other => panic!("{other:?}"),
    }
}

async fn run() -> Trace {
    let cluster = Arc::new(Cluster::of_three().await);
    let client = cluster.client();
    let session = client
        .session(v1::Worker::default(), Duration::from_secs(3))
        .open()
        .await
        .expect("opened");
    let epoch = session.epoch();
    let writers = (0..WRITERS).map(|n| tokio::spawn(writer(client.clone(), n, n % 3 == 0)));
    let writers: Vec<_> = writers.collect();
    let watching = tokio::spawn(watcher(client.clone(), Arc::clone(&cluster)));
    let count = inject_faults(&cluster).await;

    let (mut acknowledged, mut not_executed, mut unknown) = (0, 0, 0);
    let mut names = BTreeSet::new();
    for done in join_all(writers).await {
        for (name, outcome) in done.expect("no panic") {
            let times = cluster.model().created.get(&name).copied().unwrap_or(0);
            match outcome {
                Ok(()) => assert_eq!(times, 1, "{name} was acknowledged"),
                Err(Outcome::NotExecuted) => assert_eq!(times, 0, "{name} was reported as not executed"),
                Err(Outcome::Unknown) => assert!(times <= 1, "{name} was executed {times} times"),
            }
            match outcome {
                Ok(()) => acknowledged += 1,
                Err(Outcome::NotExecuted) => not_executed += 1,
                Err(Outcome::Unknown) => unknown += 1,
            }
            assert!(names.insert(name));
        }
    }
    watching.await.expect("the watch saw everything once");

    // Everything recovers. The first write may still find that the cluster has evicted the client.
    let _ = client.ids().allocate(1).await;
    client.ids().allocate(1).await.expect("writes work again");
    let mut states = session.state();
    let ready = states.wait_for(|state| *state == SessionState::Ready);
    timeout(Duration::from_secs(10), ready)
        .await
        .expect("resumed")
        .expect("the keepalive task is running");
    assert_eq!(cluster.model().sessions.values().collect::<Vec<_>>(), [&epoch.0]);
    client.close().await;

    let model = cluster.model();
    let received_ids = model
        .received_ids
        .iter()
        .map(|id| (id.client_id.clone(), id.sequence, id.floor));
    Trace {
        received_ids: received_ids.collect(),
        acknowledged,
        not_executed,
        unknown,
        faults: count,
    }
}

fn run_with(seed: u64) -> Trace {
    // Each run gets its own thread, because the seed is per thread.
    let run = move || {
        entropy::seed(seed);
        let mut builder = Builder::new_current_thread();
        // `RUSTFLAGS` replaces the flag in .cargo/config.toml. The order within a `select!` is then random.
        #[cfg(tokio_unstable)]
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_be_bytes()));
        let runtime = builder
            .enable_all()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(Box::pin(run()))
    };
    let thread = std::thread::Builder::new()
        .name(format!("seed-{seed}"))
        .spawn(run)
        .expect("a thread");
    thread.join().unwrap_or_else(|_| panic!("seed {seed} failed"))
}

#[test]
fn random_faults_violate_no_guarantee() {
    let (mut acknowledged, mut not_executed, mut unknown, mut faults) = (0, 0, 0, 0);
    let seeds = std::env::var("QUORATE_CHAOS_SEEDS").map_or(DEFAULT_SEEDS, |text| {
        let (first, end) = text.split_once("..").expect("a range of seeds");
        first.parse().expect("a seed")..end.parse().expect("a seed")
    });
    let runs = seeds.clone().count();
    for seed in seeds {
        let trace = run_with(seed);
        acknowledged += trace.acknowledged;
        not_executed += trace.not_executed;
        unknown += trace.unknown;
        faults += trace.faults;
    }
    println!("{faults} faults: {acknowledged} acknowledged, {not_executed} not executed, {unknown} unknown");
    // The runs prove nothing unless they caused every kind of outcome.
    assert!(faults > 5 * runs && acknowledged > 50 * runs);
    assert!(not_executed > runs / 2 && unknown > runs / 2);
}

/// The variable that passes the seed to the child process; see [`trace_in_child`].
const SEED_VARIABLE: &str = "QUORATE_TRACED_SEED";

/// Returns the trace of a run in a child process whose clocks are frozen. HTTP/2 discards a reset stream
/// after one second of system time, so on a slow machine two runs would otherwise differ.
fn trace_in_child(seed: u64) -> String {
    let output = Command::new(std::env::current_exe().expect("this program has a path"))
        .args(["--exact", "chaos::a_run_is_a_function_of_its_seed", "--nocapture"])
        .env(SEED_VARIABLE, seed.to_string())
        .output()
        .expect("this program starts again");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let printed = String::from_utf8(output.stdout).expect("text");
    let trace = printed
        .lines()
        .find_map(|line| line.find("Trace {").map(|at| &line[at..]));
    trace.expect("a trace").to_owned()
}

#[test]
#[cfg_attr(
    not(all(tokio_unstable, target_os = "linux")),
    ignore = "needs --cfg tokio_unstable in RUSTFLAGS, and Linux to freeze the clocks"
)]
fn a_run_is_a_function_of_its_seed() {
    if let Ok(seed) = std::env::var(SEED_VARIABLE) {
        clock::set(Duration::from_secs(1));
        println!("{:?}", run_with(seed.parse().expect("a number")));
        return;
    }
    assert_eq!(trace_in_child(7), trace_in_child(7));
    assert_ne!(run_with(7).received_ids, run_with(8).received_ids);
}
