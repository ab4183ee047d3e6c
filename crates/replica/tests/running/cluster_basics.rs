//! Whole clusters in one process: forming, proposing, reading, watching and crashing.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_coordinator::{AllocId, CoordinatorRejection, CoordinatorReply, Worker, WorkerKind};
use quorate_machine::{Command, Rejection, Reply, RequestId};
use quorate_replica::{ChangeReason, Replica, SnapshotEvery, Unavailable};
use quorate_types::ClientId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{TIMEOUT, TestCluster, create_database, in_30s};

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn one_replica_alone_forms_and_serves() {
    let cluster = TestCluster::started(1).await;
    assert!(matches!(
        cluster.propose(0, create_database("books")).await,
        Ok(Reply::Coordinator(CoordinatorReply::DatabaseCreated { .. }))
    ));
    let image = cluster.replica(0).read(in_30s()).await.unwrap();
    assert_eq!(image.describe_database("books").unwrap().name, "books");
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn three_replicas_form_in_any_order_and_agree() {
    let mut cluster = TestCluster::new(3);
    for index in [2, 0, 1] {
        cluster.start(index).await;
    }
    let leader = cluster.leader().await;
    cluster.propose(leader, create_database("books")).await.unwrap();
    let want = cluster.replica(leader).read(in_30s()).await.unwrap();
    for index in 0..3 {
        let has_database = async {
            loop {
                if let Ok(stale) = cluster.replica(index).read_stale()
                    && stale.image.applied_index() >= want.applied_index()
                {
                    return stale.image.describe_database("books").is_ok();
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        assert!(timeout(TIMEOUT, has_database).await.unwrap(), "replica {index}");
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_distant_replica_uses_longer_timeouts() {
    let mut cluster = TestCluster::new(3);
    cluster.profile = quorate_replica::Profile::Lan;
    cluster.dial_delay = Duration::from_millis(60);
    // The other replicas have not started, but even a refused connection measures the round-trip time.
    cluster.start(0).await;
    let status = cluster.replica(0).status();
    assert!(
        status.timing.election_min >= cluster.dial_delay * 10,
        "{:?}",
        status.timing
    );
    assert!(
        status
            .warnings
            .iter()
            .any(|warning| warning.contains("were increased")),
        "{:?}",
        status.warnings
    );
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_follower_redirects_to_the_leader() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let view = cluster
        .replica(follower)
        .leadership()
        .wait_for(|l| l.leader.is_some())
        .await
        .map(|l| l.clone());
    assert_eq!(
        view.unwrap().leader.unwrap().client_address,
        cluster.listed[leader].client_address
    );
    let replica = cluster.replica(follower);
    let error = replica
        .propose(&create_database("x"), None, in_30s())
        .await
        .unwrap_err();
    let Unavailable::NotLeader {
        leader: Some(hint), ..
    } = error
    else {
        panic!("{error:?}")
    };
    assert_eq!(hint.client_address, cluster.listed[leader].client_address);
    let error = cluster
        .replica(follower)
        .read(in_30s())
        .await
        .map(|_| ())
        .unwrap_err();
    assert!(
        matches!(error, Unavailable::NotLeader { leader: Some(_), .. }),
        "{error:?}"
    );
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_leader_with_a_stalled_disk_is_replaced() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    cluster.disk(leader).stall(true);
    // The write is acknowledged, because both followers have it on their disks.
    cluster.propose(leader, create_database("books")).await.unwrap();
    let replaced = async {
        loop {
            match cluster.leader().await {
                next if next == leader => sleep(Duration::from_millis(10)).await,
                next => return next,
            }
        }
    };
    let next = timeout(TIMEOUT, replaced)
        .await
        .expect("another replica becomes the leader in time");
    let image = cluster.replica(next).read(in_30s()).await.unwrap();
    assert!(image.describe_database("books").is_ok());
    let change = cluster.replica(next).status().last_change.unwrap();
    assert_eq!(change.reason, ChangeReason::Timeout);
    cluster.disk(leader).stall(false);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_crashed_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut cluster = TestCluster::started(3).await;
    for round in 0..5 {
        let leader = cluster.leader().await;
        let name = format!("d{round}");
        cluster.propose(leader, create_database(&name)).await.unwrap();
        cluster.crash(leader);
        let crashed = Instant::now();
        let next = cluster.leader().await;
        println!("round {round}: took over after {:?}", crashed.elapsed());
        assert_ne!(next, leader);
        let image = cluster.replica(next).read(in_30s()).await.unwrap();
        assert!(image.describe_database(&name).is_ok(), "round {round}");
        let change = cluster.replica(next).status().last_change.unwrap();
        println!("{change:?}");
        let reason = format!("{:?}", change.reason).to_lowercase();
        let counter = format!("quorate_leader_changes_total{{reason=\"{reason}\"}} ");
        let metrics = cluster.replica(next).metrics_text();
        let count = metrics.lines().find_map(|line| line.strip_prefix(&counter));
        assert!(count.is_some_and(|count| count != "0"), "{metrics}");
        cluster.start(leader).await;
        cluster.replica(leader).ready().await.unwrap();
    }
}

/// Either follower is enough to confirm a read.
#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_leader_serves_reads_while_either_follower_is_down() {
    let mut cluster = TestCluster::started(3).await;
    for distance in [1, 2, 1] {
        let leader = cluster.leader().await;
        let follower = (leader + distance) % 3;
        cluster.crash(follower);
        for _ in 0..10 {
            let command = Command::from(AllocId { count: 1 });
            let replica = cluster.replica(leader);
            let written = replica.propose(&command, None, in_30s()).await.unwrap();
            let image = cluster.replica(leader).read(in_30s()).await.unwrap();
            assert!(image.applied_index() >= Some(written.index), "without {follower}");
        }
        cluster.start(follower).await;
        cluster.replica(follower).ready().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_repeated_request_is_executed_once_across_a_crash() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let client = ClientId(7);
    cluster
        .propose(leader, Command::RegisterClient { client })
        .await
        .unwrap();
    let request = RequestId {
        client,
        sequence: 1,
        floor: 1,
    };
    let command = Command::from(AllocId { count: 10 });
    let replica = cluster.replica(leader);
    let first = replica
        .propose(&command, Some(request), in_30s())
        .await
        .unwrap()
        .outcome;
    cluster.crash(leader);
    let next = cluster.leader().await;
    let replica = cluster.replica(next);
    let second = replica
        .propose(&command, Some(request), in_30s())
        .await
        .unwrap()
        .outcome;
    assert_eq!(first, second);
    assert!(matches!(
        first,
        Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated {
            count: 10,
            ..
        }))
    ));
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn proposals_wait_through_an_election() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    cluster.crash(leader);
    // Propose at both survivors at once. The next leader queues the proposal until it is elected. The other
    // replica redirects to it, or to the dead leader if it has not noticed the crash yet.
    let propose_at = |index: usize| {
        let replica = cluster.replica(index).clone();
        tokio::spawn(async move {
            replica
                .propose(&create_database(&format!("held{index}")), None, in_30s())
                .await
        })
    };
    let proposals: Vec<_> = cluster
        .nodes
        .keys()
        .map(|index| (*index, propose_at(*index)))
        .collect();
    let mut decided = 0;
    for (index, outcome) in proposals {
        match outcome.await.unwrap() {
            Ok(_) => decided += 1,
            Err(Unavailable::NotLeader {
                leader: Some(hint), ..
            }) => {
                assert_ne!(hint.client_address, cluster.listed[index].client_address);
            }
            Err(other) => panic!("{other:?}"),
        }
    }
    let next = cluster.leader().await;
    let image = cluster.replica(next).read(in_30s()).await.unwrap();
    let held = cluster
        .nodes
        .keys()
        .filter(|index| image.describe_database(&format!("held{index}")).is_ok());
    assert_eq!(
        held.count(),
        decided,
        "exactly the acknowledged writes were executed"
    );
}

/// A status must report the state hash (digest) of exactly its applied index, even during writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in real time; the gate runs it"]
async fn a_status_has_the_digest_of_the_index_that_it_names() {
    let cluster = TestCluster::started(1).await;
    let replica = cluster.replica(0).clone();
    let (stop, stopped) = watch::channel(false);
    let poller = tokio::spawn(async move {
        let mut digests = BTreeMap::new();
        while !*stopped.borrow() {
            let status = replica.status();
            let first = *digests.entry(status.applied).or_insert(status.digest);
            assert_eq!(first, status.digest, "two states at {:?}", status.applied);
            tokio::task::yield_now().await;
        }
        digests.len()
    });
    for _ in 0..2_000 {
        let command = Command::from(AllocId { count: 1 });
        cluster.propose(0, command).await.unwrap();
    }
    stop.send_replace(true);
    assert!(
        poller.await.unwrap() > 100,
        "the status was read during the writes"
    );
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn leadership_is_transferred_on_request() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let linked = async {
        // Wait for a liveness connection (`linked`) to a follower, which a transfer requires.
        while !cluster
            .replica(leader)
            .status()
            .peers
            .iter()
            .any(|peer| peer.linked)
        {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, linked).await.expect("a follower connects");
    let replica = cluster.replica(leader);
    let new = replica.transfer_leadership(None, in_30s()).await.unwrap();
    assert_ne!(
        new.leader.unwrap().client_address,
        cluster.listed[leader].client_address
    );
    let next = cluster.leader().await;
    cluster.propose(next, create_database("after")).await.unwrap();
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_follower_that_fell_behind_the_log_catches_up_by_snapshot() {
    let mut cluster = TestCluster::new(3);
    cluster.snapshot = SnapshotEvery {
        entries: 200,
        keep: 10,
    };
    for index in 0..3 {
        cluster.start(index).await;
    }
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    cluster.crash(lagging);
    for id in 0..1_000 {
        let command = Command::from(AllocId { count: 1 + id % 3 });
        cluster.propose(leader, command).await.unwrap();
    }
    cluster.start(lagging).await;
    let want = cluster.replica(leader).read(in_30s()).await.unwrap();
    let caught_up = async {
        loop {
            if let Ok(stale) = cluster.replica(lagging).read_stale()
                && stale.image.applied_index() >= want.applied_index()
            {
                return stale.image;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let image = timeout(TIMEOUT, caught_up).await.expect("follower catches up");
    if image.applied_index() == want.applied_index() {
        assert_eq!(image.digest(), want.digest());
    }
    assert!(
        cluster.replica(lagging).status().purged.is_some(),
        "the log was purged, so the follower must have installed a snapshot"
    );
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn watchers_see_every_change_once_also_on_a_follower() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let from = cluster
        .replica(leader)
        .read(in_30s())
        .await
        .unwrap()
        .revision()
        .next();
    let mut watchers = [
        cluster.replica(leader).watch(from).unwrap(),
        cluster.replica(follower).watch(from).unwrap(),
    ];
    for number in 0..50 {
        cluster
            .propose(leader, create_database(&format!("w{number}")))
            .await
            .unwrap();
    }
    for watcher in &mut watchers {
        for number in 0..50 {
            let change_set = timeout(TIMEOUT, watcher.next()).await.unwrap().unwrap();
            assert_eq!(change_set.revision.0, from.0 + number);
        }
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn sessions_survive_a_crash_and_expire_without_their_worker() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let worker = Worker {
        kind: WorkerKind::QueryNode,
        name: "q1".to_owned(),
        address: "10.0.0.1:1".to_owned(),
        zone: String::new(),
        resource_group: String::new(),
        capacity: BTreeMap::new(),
    };
    // Within the test, only a broken stream can end a session.
    let ttl_ms = 2 * TIMEOUT.as_millis() as u64;
    let sessions = cluster.replica(leader).sessions().unwrap();
    let grant = sessions
        .open(worker.clone(), ttl_ms, in_30s())
        .await
        .unwrap()
        .unwrap();
    // A leader starts the timer of a session in the background. Like the gRPC service, this waits for that.
    let renew = async |replica: &Replica| {
        let (sessions, deadline) = (replica.sessions().unwrap(), in_30s());
        loop {
            match sessions.renew(grant.session, grant.epoch, deadline).await {
                Err(Unavailable::NotLeader { term, .. }) if term.0 == 0 && Instant::now() < deadline => {}
                result => return result.unwrap().unwrap(),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert_eq!(renew(cluster.replica(leader)).await, grant);

    cluster.crash(leader);
    let next = cluster.leader().await;
    assert_eq!(
        renew(cluster.replica(next)).await,
        grant,
        "the session is the same at the next leader"
    );

    let sessions = cluster.replica(next).sessions().unwrap();
    let second = sessions.open(worker, ttl_ms, in_30s()).await.unwrap().unwrap();
    assert!(second.epoch > grant.epoch);
    let fenced = sessions
        .renew(grant.session, grant.epoch, in_30s())
        .await
        .unwrap()
        .unwrap_err();
    assert!(
        matches!(
            fenced,
            Rejection::Coordinator(CoordinatorRejection::SessionFenced { .. })
        ),
        "{fenced:?}"
    );

    sessions.suspect(second.session); // Reports that the worker's stream broke.
    let gone = async {
        while cluster
            .replica(next)
            .read(in_30s())
            .await
            .unwrap()
            .session(second.session)
            .is_some()
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, gone)
        .await
        .expect("a session whose stream broke expires unless it is renewed");
}
