//! Tests of the memory alarm and of defragmentation, with scripted measurements of the process.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_coordinator::{AllocId, CreateDatabase, DropDatabase};
use quorate_kv::{KvCommand, KvOp, KvPut, KvRange, KvTxn};
use quorate_machine::{Command, RequestId};
use quorate_replica::{ProcessMemory, Profile, Replica};
use quorate_types::ClientId;
use quorate_wait::Wait;

use crate::harness::{TIMEOUT, TestCluster, WAIT, in_30s};

/// The state may take a quarter of this, and counts as a cause of high memory use from an eighth.
const LIMIT: u64 = 800_000;
const LEASE: i64 = 1;
const SLOW_WAIT: Wait = Wait::new(TIMEOUT, Duration::from_millis(20));

#[derive(Default)]
struct Process {
    limit: AtomicU64,
    used: AtomicU64,
    releasable: AtomicU64,
    growth_per_measurement: AtomicU64,
}

impl ProcessMemory for Process {
    fn limit_bytes(&self) -> u64 {
        self.limit.load(SeqCst)
    }

    fn resident_bytes(&self) -> u64 {
        self.used
            .fetch_add(self.growth_per_measurement.load(SeqCst), SeqCst)
            + self.releasable.load(SeqCst)
    }

    fn release(&self) {
        self.releasable.store(0, SeqCst);
    }
}

/// Three replicas, the leader first, with one lease.
async fn start(limit: u64, quota: u64) -> (TestCluster, [(Replica, Arc<Process>); 3]) {
    let mut cluster = TestCluster::new(3);
    cluster.kv_quota_bytes = quota;
    // The longest timeouts, so that the leader stays.
    cluster.profile = Profile::Region;
    for index in 0..3 {
        cluster.start(index).await;
    }
    let leader = cluster.leader().await;
    let hosts = [0, 1, 2].map(|offset| {
        let (replica, process) = (
            cluster.replica((leader + offset) % 3),
            Arc::new(Process::default()),
        );
        process.limit.store(limit, SeqCst);
        replica.monitor_memory(Arc::<Process>::clone(&process));
        (replica.clone(), process)
    });
    write(&hosts[0].0, grant(LEASE)).await;
    (cluster, hosts)
}

fn grant(lease: i64) -> Command {
    KvCommand::GrantLease { lease, ttl_s: 600 }.into()
}

fn put(keys: impl IntoIterator<Item = u32>, bytes: usize) -> Command {
    let put = |key: u32| {
        KvOp::Put(KvPut {
            key: key.to_string().into(),
            value: vec![key as u8; bytes].into(),
            lease: LEASE,
            ..KvPut::default()
        })
    };
    KvTxn {
        success: keys.into_iter().map(put).collect(),
        ..KvTxn::default()
    }
    .into()
}

fn create(name: &str) -> Command {
    CreateDatabase {
        name: name.to_owned(),
        properties: Default::default(),
    }
    .into()
}

async fn write(replica: &Replica, command: Command) {
    replica
        .propose_anywhere(command, in_30s())
        .await
        .unwrap()
        .0
        .unwrap();
}

async fn compact(replica: &Replica) {
    let revision = replica.read_anywhere(in_30s()).await.unwrap().kv_revision().0;
    write(replica, KvCommand::Compact { revision }.into()).await;
}

/// Whether the alarm is raised after a new measurement of the current state.
async fn has_alarm(replica: &Replica) -> bool {
    replica.read_anywhere(in_30s()).await.unwrap();
    replica.defragment().await.unwrap();
    replica.has_memory_alarm()
}

fn warns(replica: &Replica, text: &str) -> bool {
    replica
        .status()
        .warnings
        .iter()
        .any(|warning| warning.contains(text))
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_full_state_rejects_only_growth_until_leases_are_revoked() {
    let (_cluster, hosts) = start(LIMIT, 0).await;
    let leader = &hosts[0].0;
    let client = ClientId(7);
    let id = |sequence| {
        Some(RequestId {
            client,
            sequence,
            floor: 0,
        })
    };
    write(leader, Command::RegisterClient { client }).await;
    let first = leader.propose(&create("a"), id(1), in_30s()).await.unwrap();
    join_all((2..100).map(|lease| write(leader, grant(lease)))).await;
    write(leader, put([0], 120_000)).await;
    for (replica, _) in &hosts {
        SLOW_WAIT
            .until("the warning", async || warns(replica, "memory is short"))
            .await;
        assert!(replica.metrics_text().contains("quorate_memory_alarm 1"));
        for command in [put([1], 1), grant(100), create("b")] {
            assert!(
                leader
                    .propose(&command, id(2), in_30s())
                    .await
                    .unwrap_err()
                    .is_out_of_memory()
            );
            assert!(
                replica
                    .propose_anywhere(command, in_30s())
                    .await
                    .unwrap_err()
                    .is_out_of_memory()
            );
        }
        assert!(
            replica
                .renew_kv_lease_by(0, LEASE, in_30s())
                .await
                .unwrap()
                .is_some()
        );
        write(replica, AllocId { count: 1 }.into()).await;
    }
    let retried = leader.propose(&create("a"), id(1), in_30s()).await.unwrap();
    assert_eq!(retried.outcome, first.outcome);
    write(leader, DropDatabase { name: "a".to_owned() }.into()).await;
    join_all((2..100).map(|lease| write(leader, KvCommand::RevokeLease { lease }.into()))).await;
    for (replica, _) in &hosts {
        SLOW_WAIT
            .until("the alarm ends", async || !replica.has_memory_alarm())
            .await;
        write(replica, put([1], 1)).await;
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn memory_that_is_not_the_states_raises_no_alarm_on_any_host() {
    let (_cluster, hosts) = start(LIMIT, 0).await;
    // An embedding program fills the memory.
    hosts
        .iter()
        .for_each(|(_, process)| process.used.store(LIMIT, SeqCst));
    for (replica, _) in &hosts {
        assert!(!has_alarm(replica).await);
    }
    // The allocator keeps what a backup has freed.
    hosts
        .iter()
        .for_each(|(_, process)| process.used.store(LIMIT / 2, SeqCst));
    write(&hosts[0].0, put([0], 120_000)).await;
    for (replica, process) in &hosts {
        process.releasable.store(LIMIT / 2, SeqCst);
        SLOW_WAIT
            .until("the release", async || {
                assert!(!replica.has_memory_alarm());
                process.releasable.load(SeqCst) == 0
            })
            .await;
        assert!(!has_alarm(replica).await);
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_leader_near_its_limit_rejects_forwarded_growth_and_each_advice_helps() {
    let (_cluster, [(leader, process), (follower, _), _]) = start(LIMIT, 4 << 30).await;
    write(&leader, put([0], 120_000)).await;
    for (percent, want) in [(84, false), (86, true), (81, true), (79, false), (95, true)] {
        process.used.store(LIMIT / 100 * percent, SeqCst);
        assert_eq!(has_alarm(&leader).await, want, "{percent}%");
    }
    assert!(
        follower
            .propose_anywhere(put([1], 1), in_30s())
            .await
            .unwrap_err()
            .is_out_of_memory()
    );
    write(&follower, KvCommand::RevokeLease { lease: LEASE }.into()).await;
    compact(&follower).await;
    SLOW_WAIT
        .until("the alarm ends", async || !leader.has_memory_alarm())
        .await;

    write(&follower, grant(LEASE)).await;
    write(&follower, put([0], 120_000)).await;
    assert!(has_alarm(&leader).await && warns(&leader, "raise the limit to 12544 MiB"));
    process.limit.store(12_544 << 20, SeqCst);
    SLOW_WAIT
        .until("the warning ends", async || !warns(&leader, "memory"))
        .await;
    write(&follower, put([1], 1)).await;
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn many_small_keys_raise_the_alarm_while_their_deletion_still_fits() {
    let (_cluster, [(leader, process), ..]) = start(LIMIT, 4 << 30).await;
    process.used.store(LIMIT / 100 * 70, SeqCst);
    write(&leader, put([0], 300_000)).await;
    assert!(!has_alarm(&leader).await);
    process.used.store(0, SeqCst);
    for batch in 0..10 {
        write(&leader, put(batch * 100..(batch + 1) * 100, 1)).await;
    }
    process.used.store(LIMIT / 100 * 70, SeqCst);
    assert!(has_alarm(&leader).await);
    write(&leader, KvCommand::RevokeLease { lease: LEASE }.into()).await;
    compact(&leader).await;
    assert!(!has_alarm(&leader).await);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn defragmentation_moves_rows_and_changes_nothing_even_if_it_is_interrupted() {
    let (_cluster, [(leader, process), ..]) = start(1 << 30, 0).await;
    for batch in 0..6 {
        write(&leader, put(batch * 100..(batch + 1) * 100, 10)).await;
    }
    // These push the rows above out of the history that is kept after a compaction.
    for _ in 0..7 {
        write(&leader, put([0], 800_000)).await;
    }
    compact(&leader).await;
    write(&leader, put([1], 20)).await;
    let before = leader.read_anywhere(in_30s()).await.unwrap();

    process.growth_per_measurement.store(1 << 30, SeqCst);
    leader.defragment().await.unwrap_err();
    process.growth_per_measurement.store(0, SeqCst);
    leader.defragment().await.unwrap();

    let after = leader.read_anywhere(in_30s()).await.unwrap();
    after.audit().unwrap();
    let all = KvRange {
        key: "\0".into(),
        range_end: "\0".into(),
        ..KvRange::default()
    };
    let [old, new] = [&before, &after].map(|image| image.kv_range(&all).unwrap().rows);
    assert!(old == new);
    let moved = old
        .iter()
        .zip(&new)
        .filter(|(old, new)| old.row.value.as_ptr() != new.row.value.as_ptr());
    assert_eq!(
        moved.count(),
        598,
        "the two rows that the history shares must stay"
    );
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_replica_with_an_alarm_is_not_chosen_as_the_successor() {
    let (_cluster, hosts) = start(100 * LIMIT, u64::MAX).await;
    // With equal logs, the higher node id would win.
    let [(leader, _), mut full, mut other] = hosts;
    if full.0.status().node < other.0.status().node {
        std::mem::swap(&mut full, &mut other);
    }
    write(&leader, put(0..3, 100_000)).await;
    full.1.limit.store(LIMIT, SeqCst);
    full.1.used.store(LIMIT, SeqCst);
    let fitness = |replica: &Replica| leader.successor_fitness(replica.status().node.unwrap());
    WAIT.until("the alarm", async || full.0.has_memory_alarm()).await;
    // This outlasts the next report, and any lag from the put.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    WAIT.until("its report", async || fitness(&full.0) < fitness(&other.0))
        .await;
    let leadership = leader.transfer_leadership(None, in_30s()).await.unwrap();
    assert_eq!(leadership.leader.map(|member| member.node), other.0.status().node);
}
