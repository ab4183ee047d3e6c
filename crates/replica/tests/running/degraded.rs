//! Clusters in which one replica runs, but is far slower than the others. Replica 0 leads, and the clock is paused.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_replica::{ContactState, Profile, Replica, SnapshotEvery};
use quorate_store::MemoryDisk;
use quorate_test_network::{Flow, TestNetwork};
use tokio::time::{Instant, sleep};

use crate::harness::{WAIT, in_30s, put};
use crate::paused;

const SECOND: Duration = Duration::from_secs(1);
const LATE: Duration = Duration::from_millis(120);

fn is_large(flow: Flow) -> bool {
    flow.bytes > 1_400
}

struct Cluster {
    network: TestNetwork,
    disks: Vec<MemoryDisk>,
    replicas: Vec<Replica>,
}

impl Cluster {
    async fn start(size: usize) -> Self {
        let network = TestNetwork::new();
        let disks: Vec<_> = (0..size).map(|_| MemoryDisk::new()).collect();
        let stores: Vec<_> = disks.iter().map(paused::store).collect();
        let profiles = vec![Profile::Zone; size];
        let replicas =
            paused::cluster_with_stores(&network, &profiles, &stores, SnapshotEvery::default()).await;
        sleep(SECOND * 2).await;
        Self {
            network,
            disks,
            replicas,
        }
    }

    /// The highest term, and the replica that serves in it.
    fn leader(&self) -> (u64, Option<usize>) {
        let views = self
            .replicas
            .iter()
            .map(|replica| replica.leadership().borrow().clone());
        let views = views
            .enumerate()
            .map(|(index, view)| (view.term.0, view.serving.then_some(index)));
        views.max().unwrap()
    }

    async fn write(&self, at: usize) -> Duration {
        let began = Instant::now();
        let written = self.replicas[at].propose_anywhere(put(at, 4_000), in_30s()).await;
        written.unwrap().0.unwrap();
        began.elapsed()
    }

    fn warnings(&self, at: usize) -> String {
        self.replicas[at].status().warnings.join("\n")
    }

    /// Delays the large writes of `host`, so that its heartbeats stay punctual.
    fn delay_entries_of(&self, host: usize) {
        let delay = move |flow: Flow| LATE * 2 * u32::from(flow.touches(host) && is_large(flow));
        self.network.delay(delay);
    }
}

#[test]
fn a_leader_whose_large_packets_are_dropped_is_replaced_and_named() {
    let directions: [fn(Flow) -> bool; 3] = [
        |flow| flow.sender() == 0,
        |flow| flow.touches(0) && flow.sender() != 0,
        |flow| flow.touches(0),
    ];
    for (size, is_affected) in [3, 5]
        .into_iter()
        .flat_map(|size| directions.map(|direction| (size, direction)))
    {
        paused::run(async {
            let cluster = Cluster::start(size).await;
            let (term, _) = cluster.leader();
            cluster
                .network
                .block(move |flow| is_large(flow) && is_affected(flow));
            let took = cluster.write(1).await;
            assert!(took < SECOND * 3 / 2, "{took:?} with {size} replicas");
            sleep(SECOND * 5).await;
            assert_eq!(cluster.leader().0, term + 1);
            assert!(
                cluster
                    .warnings(1)
                    .contains("r0 (node 1) is degraded: its probes are")
            );
            let metrics = cluster.replicas[2].metrics_text();
            assert!(
                metrics.contains("quorate_member_degraded{node=\"1\"} 1"),
                "{metrics}"
            );
            assert!(
                metrics.contains("quorate_member_degraded{node=\"2\"} 0"),
                "{metrics}"
            );

            cluster.network.unblock_all();
            sleep(SECOND * 3).await;
            assert_eq!((cluster.warnings(0), cluster.warnings(1)), Default::default());
            cluster.write(0).await;
        });
    }
}

#[test]
fn a_degraded_replica_is_the_last_choice_but_leads_if_no_other_can() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        // Among equals, the highest node id would win.
        cluster.delay_entries_of(2);
        sleep(SECOND * 3).await;
        cluster.replicas[0]
            .transfer_leadership(None, in_30s())
            .await
            .unwrap();
        cluster.write(0).await;
        assert_eq!(cluster.leader().1, Some(1), "after a transfer");
        sleep(SECOND * 3).await;

        cluster.network.crash(1);
        cluster.replicas[1].stop().await;
        cluster.write(0).await;
        assert!(cluster.replicas[0].leadership().borrow().serving, "after a crash");

        cluster.replicas[0]
            .transfer_leadership(None, in_30s())
            .await
            .unwrap();
        sleep(SECOND * 10).await;
        cluster.write(0).await;
        assert_eq!(cluster.leader().1, Some(2), "without a healthy majority");
    });
}

#[test]
fn a_delay_that_follows_the_leadership_does_not_rotate_it() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let ((term, _), began) = (cluster.leader(), Instant::now());
        // The first successor stays for 8 s, and the second for 32 s, also on an idle cluster.
        while began.elapsed() < SECOND * 25 {
            if let (_, Some(leader)) = cluster.leader() {
                cluster.delay_entries_of(leader);
            }
            sleep(SECOND / 10).await;
        }
        assert_eq!(cluster.leader().0, term + 2);
        assert!(
            cluster
                .warnings(0)
                .contains("replacing the previous one did not help")
        );
    });
}

#[test]
fn the_leaders_neighbour_behind_the_same_bad_link_does_not_take_over() {
    paused::run(async {
        let cluster = Cluster::start(5).await;
        let (term, _) = cluster.leader();
        let is_behind_link = |host: usize| host == 0 || host == 4;
        let crosses_link = move |flow: Flow| is_behind_link(flow.caller) != is_behind_link(flow.callee);
        cluster
            .network
            .block(move |flow| is_large(flow) && crosses_link(flow));
        assert!(cluster.write(1).await < SECOND * 3);
        let (now, leader) = cluster.leader();
        assert_eq!((now, leader.map(is_behind_link)), (term + 1, Some(false)));
    });
}

#[test]
fn no_false_alarm_replaces_the_leader() {
    let faults: [(&str, fn(&Cluster)); 3] = [
        ("every link is slow", |cluster| {
            cluster.network.delay(|flow| LATE * 2 * u32::from(is_large(flow)))
        }),
        ("a follower is slow", |cluster| cluster.delay_entries_of(1)),
        ("one link is stuck", |cluster| {
            cluster.network.block(|flow| is_large(flow) && !flow.touches(2))
        }),
    ];
    for (name, inject) in faults {
        paused::run(async {
            let cluster = Cluster::start(3).await;
            let before = cluster.leader();
            inject(&cluster);
            for _ in 0..8 {
                assert!(cluster.write(2).await < SECOND, "{name}");
                sleep(SECOND).await;
            }
            assert_eq!(cluster.leader(), before, "{name}");
        });
    }
}

#[test]
fn a_distant_replica_is_not_degraded() {
    paused::run(async {
        let network = TestNetwork::new();
        network.delay(|flow| LATE / 2 * u32::from(flow.touches(1)));
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        sleep(SECOND * 10).await;
        assert!(replicas[0].leadership().borrow().serving);
        assert!(!replicas[0].status().warnings.join("").contains("degraded"));
    });
}

#[test]
fn a_stalled_follower_sends_its_clients_away_only_beside_a_healthy_majority() {
    let faults: [(&str, fn(&Cluster)); 2] = [
        ("is degraded: writes wait", |cluster| cluster.disks[1].stall(true)),
        ("the link to r0 (node 1) is slow", |cluster| {
            cluster
                .network
                .block(|flow| is_large(flow) && flow.sender() == 0 && flow.touches(1));
        }),
    ];
    for (warning, inject) in faults {
        paused::run(async {
            let cluster = Cluster::start(3).await;
            let contact = cluster.replicas[1].contact();
            inject(&cluster);
            cluster.write(0).await;
            sleep(SECOND * 2).await;
            assert_eq!(*contact.borrow(), ContactState::Good, "{warning}");
            sleep(SECOND * 3).await;
            assert_eq!(*contact.borrow(), ContactState::CutOff, "{warning}");
            assert!(cluster.warnings(1).contains(warning), "{}", cluster.warnings(1));

            // No other replica could serve these clients now.
            cluster.replicas[2].stop().await;
            WAIT.until(warning, async || *contact.borrow() == ContactState::Good)
                .await;
        });
    }
}

/// An overloaded host responds late but steadily. The leader's lease ends meanwhile, which must not silence it.
#[test]
fn late_responses_cause_no_election() {
    paused::run(async {
        let cluster = Cluster::start(3).await;
        let (before, began) = (cluster.leader(), Instant::now());
        // The round trip rises to 800 ms and falls again, within 5 s.
        cluster.network.delay(move |_| {
            let from_peak = began.elapsed().abs_diff(SECOND * 5 / 2);
            Duration::from_millis(400).saturating_sub(from_peak * 4 / 25)
        });
        let write = async |round: u32| {
            sleep(SECOND / 50 * round).await;
            let written = cluster.replicas[0].propose_anywhere(put(0, 10), in_30s());
            written.await.unwrap().0.unwrap();
        };
        join_all((0..250).map(write)).await;
        sleep(SECOND * 2).await;
        assert_eq!(cluster.leader(), before);
    });
}
