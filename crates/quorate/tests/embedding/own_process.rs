//! What protects a replica in a program with its own `main`: readiness, table watches and the log.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::{Builder, Command, Readiness, StoreError, Table};

use crate::cluster::{Cluster, LONG, NUMBERS, WAIT, soon};

#[tokio::test]
async fn a_leader_whose_thread_is_blocked_is_not_ready() {
    let cluster = Cluster::start(1, |_, builder| builder.own_threads(false)).await;
    let (handle, began) = (cluster.at(0).handle(), Instant::now());
    while handle.readiness() == Readiness::Ready && began.elapsed() < LONG {
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(matches!(handle.readiness(), Readiness::NotReady { why } if why.contains("consensus thread")));
    WAIT.until("readiness", async || handle.readiness() == Readiness::Ready)
        .await;
}

#[tokio::test]
async fn only_a_watch_that_requires_a_leader_fails_without_one() {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let leader = cluster.leader().await;
    let (next, watching) = ((leader + 1) % 3, (leader + 2) % 3);
    let store = cluster.at(watching).store();
    let mut strict = store.watch(NUMBERS, 0).require_leader();
    let (changes, revision) = tokio::join!(strict.next(), async {
        cluster.transfer_to(next).await;
        cluster.etcd_put_number("a", 1).await
    });
    assert_eq!(changes.unwrap().len(), 1);

    (cluster.running[leader], cluster.running[next]) = (None, None);
    assert!(matches!(
        soon(strict.next()).await,
        Err(StoreError::Unavailable(_))
    ));
    assert!(store.watch(NUMBERS, revision).next().now_or_never().is_none());
}

#[tokio::test]
async fn the_beginning_of_a_shutdown_ends_feeds_and_lets_calls_finish() {
    const PUT: Command<u64, ()> = Command::new("put");
    let cluster = Cluster::start(1, |_, builder| {
        builder.command(PUT, |tx, value| Ok(tx.insert(NUMBERS, "a", value)?))
    })
    .await;
    let handle = cluster.at(0).handle().with_timeout(LONG);
    let feed = || handle.store().watch(NUMBERS, 0).require_leader();
    let mut waiting = feed();
    let (ended, ()) = tokio::join!(biased; soon(waiting.next()), async { cluster.at(0).begin_shutdown() });
    assert!(matches!(ended, Err(StoreError::Unavailable(_))));
    assert!(matches!(handle.readiness(), Readiness::NotReady { why } if why == "stopping"));

    handle.call(PUT, &1).await.unwrap();
    assert!(matches!(feed().next().await, Err(StoreError::Unavailable(_))));
    assert_eq!(handle.store().watch(NUMBERS, 0).next().await.unwrap().len(), 1);
}

#[derive(Default)]
struct Wakeups(AtomicUsize);

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[tokio::test]
async fn a_watch_sleeps_through_the_writes_and_the_compaction_of_other_tables() {
    const QUIET: Table<u64> = Table::new("quiet");
    let cluster = Cluster::start(1, |_, builder| builder).await;
    let (store, wakeups) = (cluster.at(0).store(), Arc::new(Wakeups::default()));
    let mut revision = cluster.etcd_put_number("a", 0).await;
    let [mut watch, mut other] = [(); 2].map(|()| store.watch(QUIET, revision));
    let (mut next, waker) = (pin!(watch.next()), Waker::from(Arc::clone(&wakeups)));
    assert!(next.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    assert!(other.next().now_or_never().is_none());
    for value in 1..10 {
        revision = cluster.etcd_put_number("a", value).await;
    }
    WAIT.until("the revision", async || other.revision() == revision)
        .await;
    cluster.compact(revision).await;
    assert_eq!(wakeups.0.load(SeqCst), 0);
    cluster.etcd_put("/tables/quiet/b", "1").await;
    assert_eq!(other.next().await.unwrap().len(), 1);
    assert_eq!(soon(next).await.unwrap().len(), 1);
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_slow_command_is_logged_after_many_calls_that_only_waited() {
    const THRESHOLD: Duration = Duration::from_millis(200);
    const SLOW: Command<(), ()> = Command::new("slow");
    const QUICK: Command<(), ()> = Command::new("quick");
    // While there is only one subscriber, tracing turns a line off for good if another test's thread reaches it first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_env_filter("quorate::slow=warn");
    let _default = tracing::subscriber::set_default(subscriber.with_writer(move || writer.clone()).finish());
    let cluster = Cluster::start(1, |_, builder| {
        let builder = builder.own_threads(false).slow_request_threshold(THRESHOLD);
        builder.command(QUICK, |_, ()| Ok(())).command(SLOW, |_, ()| {
            std::thread::sleep(THRESHOLD);
            Ok(())
        })
    })
    .await;
    let handle = cluster.at(0).handle().with_timeout(LONG);
    for _ in 0..2 {
        let commands = [SLOW].into_iter().chain([QUICK; 70]);
        let results = join_all(commands.map(|command| handle.call(command, &()))).await;
        assert!(results.iter().all(Result::is_ok));
    }
    let log = log.0.lock().unwrap();
    assert_eq!(log.matches("Commands/slow").count(), 2, "{log}");
    assert!(log.matches("Commands/quick").count() >= 50, "{log}");
}

#[tokio::test]
async fn only_tables_that_are_open_to_the_network_cause_a_warning() {
    const NOTHING: Command<(), ()> = Command::new("nothing");
    let cases: [(fn(Builder) -> Builder, usize); 4] = [
        (|builder| builder.bind("0.0.0.0"), 1),
        (|builder| builder, 0),
        (
            |builder| builder.bind("0.0.0.0").operator_address("127.0.0.1:0"),
            0,
        ),
        (|builder| builder.bind("0.0.0.0").client_port(false), 0),
    ];
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    for (number, (configure, want)) in cases.into_iter().enumerate() {
        let log = Log::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_env_filter("quorate::auth=warn");
        let _default =
            tracing::subscriber::set_default(subscriber.with_writer(move || writer.clone()).finish());
        let cluster = Cluster::start(1, |_, builder| {
            configure(
                builder
                    .open_client_port(true)
                    .open_peer_port(true)
                    .own_threads(false)
                    .command(NOTHING, |_, ()| Ok(())),
            )
        })
        .await;
        // The warning's task shares this thread, and has been ready since before the call.
        cluster
            .at(0)
            .handle()
            .with_timeout(LONG)
            .call(NOTHING, &())
            .await
            .unwrap();
        let log = log.0.lock().unwrap();
        assert_eq!(
            log.matches("set operator_address").count(),
            want,
            "case {number}: {log}"
        );
    }
}
