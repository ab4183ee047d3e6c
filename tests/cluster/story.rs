//! The whole story: rows come in, are flushed, indexed and served in two replicas, while everybody is killed in turn.
//!
//! After each death everything is served again in bounded time. In the end the workers' own words are judged: nobody had what
//! another one had, and what the data nodes reported counts once.

mod seen;

use std::collections::BTreeMap;

use quorate_local::Process;

use crate::support::{Running, ended, until};
use crate::worker_process::{Life, Worker, now_ns};
use crate::worker_words::held_twice;
use seen::Story;

/// How fast workers are. Loading a segment takes a millisecond,
const BRISK: &str = "20";
/// or more than a second.
const SLOW: &str = "0.02";

/// The workers that live, by name, and all that the dead ones have said.
struct Crew<'a> {
    cluster: &'a Running,
    living: BTreeMap<&'static str, Worker>,
    dead: Vec<Life>,
}

impl<'a> Crew<'a> {
    fn new(cluster: &'a Running) -> Self {
        Self {
            cluster,
            living: BTreeMap::new(),
            dead: Vec::new(),
        }
    }

    /// Starts a worker, for example `query-1`, and waits for its session.
    async fn start(&mut self, name: &'static str, speed: &str) {
        let (kind, number) = name.split_once('-').unwrap();
        let arguments = ["--kind", kind, "--first", number, "--speed", speed];
        let mut worker = Worker::start(self.cluster, &arguments);
        worker.says("ready").await;
        self.living.insert(name, worker);
    }

    /// Ends it with kill -9; gives the moment.
    async fn kill(&mut self, name: &str) -> u64 {
        let life = self.living.remove(name).unwrap().killed().await;
        let killed_ns = life.killed_ns;
        self.dead.push(life);
        killed_ns
    }

    /// Ends all; gives what each has said, also those that were killed before.
    async fn end(self) -> Vec<Life> {
        let mut lives = self.dead;
        for worker in self.living.into_values() {
            lives.push(worker.killed().await);
        }
        lives
    }
}

/// Kills a replica, and starts it again; gives the moment of its death.
async fn kill(replica: &Process) -> u64 {
    replica.kill().unwrap();
    let killed_ns = now_ns();
    ended(replica).await;
    replica.start().unwrap();
    killed_ns
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn everybody_dies_in_turn_and_all_is_served_again() {
    let cluster = Running::start(3).await;
    let mut crew = Crew::new(&cluster);
    for name in [
        "proxy-1", "proxy-2", "query-1", "query-2", "query-3", "data-1", "data-2", "index-1", "index-2",
    ] {
        crew.start(name, BRISK).await;
    }
    let mut story = Story::begin(&cluster).await;
    story.whole("at first", now_ns()).await;

    story.insert().await;
    let killed_ns = kill(cluster.leader().await).await;
    story.whole("the leader was killed", killed_ns).await;

    let killed_ns = crew.kill("query-1").await;
    story.lost("query-1").await;
    story.whole("a query node was killed", killed_ns).await;
    crew.start("query-4", BRISK).await;

    story.insert().await;
    let killed_ns = crew.kill("data-1").await;
    story.lost("data-1").await;
    story.whole("a data node was killed", killed_ns).await;
    crew.start("data-3", BRISK).await;

    story.insert().await;
    let killed_ns = crew.kill("index-1").await;
    story.lost("index-1").await;
    story.whole("an index node was killed", killed_ns).await;

    // A new node makes the balancer move things, and takes its time with them.
    let leader = cluster.leader().await;
    crew.start("query-5", SLOW).await;
    story.moves_to("query-5").await;
    let killed_ns = kill(leader).await;
    // What was on its way arrives under the next leader, which goes on until there is nothing more to move.
    while crew.living.get_mut("query-5").unwrap().says("took").await < killed_ns {}
    until(async || story.is_even().await).await;
    story
        .whole("the leader was killed during a balance", killed_ns)
        .await;

    story.drain_without_a_gap("query-2").await;
    story.whole("a query node was emptied", now_ns()).await;

    let lives = crew.end().await;
    assert_eq!(held_twice(&lives), Vec::<String>::new());
    story.rows_count_once(&lives).await;
    story.client.close().await;
}
