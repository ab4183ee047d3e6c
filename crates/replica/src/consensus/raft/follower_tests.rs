//! Tests of snapshots, purges and failures, on one follower that gets its messages in an exact order.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use openraft::alias::SnapshotOf;
use openraft::entry::RaftEntry;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{RaftLogReader, RaftNetworkV2, RaftSnapshotBuilder};
use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore, SnapshotReader, Store};
use quorate_types::{ClusterId, Member, NodeId, Term};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::config::config;
use super::instance::{Raft, wait_for_failure};
use super::suite::{log, state_machine};
use super::types::{self, Entry, LeaderId, LogId, RpcError, TypeConfig, Vote};
use crate::base::config::SnapshotEvery;
use crate::base::profile::Profile;

type Snapshot = SnapshotOf<TypeConfig, Box<dyn SnapshotReader>>;

const LEADER: NodeId = NodeId(2);
const IDLE_WAIT: Duration = Duration::from_millis(100);

/// A follower without a membership makes no calls.
struct NoPeers;

impl RaftNetworkFactory<TypeConfig> for NoPeers {
    type Network = Self;

    async fn new_client(&mut self, _: NodeId, _: &Member) -> Self {
        Self
    }
}

impl RaftNetworkV2<TypeConfig> for NoPeers {
    type SnapshotData = Box<dyn SnapshotReader>;

    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        unreachable!("there are no peers")
    }

    async fn vote(
        &mut self,
        _: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        unreachable!("there are no peers")
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unreachable!("there are no peers")
    }
}

fn store(disk: &MemoryDisk) -> Arc<dyn Store> {
    Arc::new(MemoryStore::open(disk, MemoryLatency::default()).expect("a fresh disk opens"))
}

fn log_id(index: u64) -> LogId {
    let leader = LeaderId {
        term: 1,
        node_id: LEADER,
    };
    LogId::new(leader, index)
}

fn entries(last: u64) -> Vec<Entry> {
    (0..=last).map(|index| Entry::new_blank(log_id(index))).collect()
}

fn vote(term: u64) -> Vote {
    types::vote(Term(term), LEADER, true)
}

/// Builds a snapshot up to index `last`. It is readable while `leader_store` is open.
async fn snapshot(leader_store: &Arc<dyn Store>, last: u64) -> Snapshot {
    let mut machine = state_machine(Arc::clone(leader_store)).0;
    let entries = entries(last).into_iter().map(|entry| Ok((entry, None)));
    machine.apply(stream::iter(entries)).await.expect("applies");
    let mut builder = machine.get_snapshot_builder().await;
    builder.build_snapshot().await.expect("a snapshot")
}

/// A follower with the entries up to 10 from term 1, none of them committed.
async fn follower(disk: &MemoryDisk) -> Raft {
    let config = config(ClusterId(1), Profile::Zone.timing(), SnapshotEvery::default()).expect("valid");
    let store = store(disk);
    let machine = state_machine(Arc::clone(&store)).0;
    let raft = Raft::new(NodeId(1), Arc::new(config), NoPeers, log(store), machine).await;
    let raft = raft.expect("starts");
    let append = AppendEntriesRequest {
        vote: vote(1),
        prev_log_id: None,
        entries: entries(10),
        leader_commit: None,
    };
    raft.append_entries(append)
        .await
        .expect("Raft runs")
        .expect("appends");
    raft
}

fn empty_append(term: u64, previous: u64, commit: Option<u64>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: vote(term),
        prev_log_id: Some(log_id(previous)),
        entries: Vec::new(),
        leader_commit: commit.map(log_id),
    }
}

async fn assert_applies(raft: &Raft, last: u64) {
    let (mut applied, last) = (raft.watch_apply_progress(), Some(log_id(last)));
    let reached = timeout(IDLE_WAIT * 10, applied.wait_until_ge(&last)).await;
    assert_eq!(reached.expect("applies in time").expect("Raft runs"), last);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_ends_inside_the_log_does_not_stall_applying() {
    let raft = follower(&MemoryDisk::new()).await;
    let leader_store = store(&MemoryDisk::new());
    let installed = raft
        .install_full_snapshot(vote(1), snapshot(&leader_store, 5).await)
        .await;
    assert_eq!(installed.expect("Raft runs").vote, vote(1));
    assert_applies(&raft, 5).await;
    raft.append_entries(empty_append(1, 10, Some(10)))
        .await
        .expect("Raft runs")
        .expect("matches");
    assert_applies(&raft, 10).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_queued_behind_another_is_installed_before_applying_resumes() {
    let disk = MemoryDisk::new();
    let raft = follower(&disk).await;
    raft.append_entries(empty_append(2, 0, None))
        .await
        .expect("Raft runs")
        .expect("matches");
    disk.stall(true);
    let leader_store = store(&MemoryDisk::new());
    let mut tasks = Vec::new();
    let mut install = async |last| {
        let (raft, snapshot) = (raft.clone(), snapshot(&leader_store, last).await);
        tasks.push(tokio::spawn(async move {
            raft.install_full_snapshot(vote(2), snapshot).await
        }));
        sleep(IDLE_WAIT).await;
    };
    install(3).await;
    for previous in [6, 9] {
        let _ = timeout(IDLE_WAIT, raft.append_entries(empty_append(2, previous, None))).await;
    }
    install(20).await;
    disk.stall(false);
    for installed in tasks {
        assert_eq!(
            installed.await.expect("no panic").expect("Raft runs").vote,
            vote(2)
        );
    }
    assert_applies(&raft, 20).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_that_starts_at_a_purged_index_returns_no_entries() {
    let mut log = log(store(&MemoryDisk::new()));
    log.blocking_append(entries(10)).await.expect("appends");
    log.purge(log_id(4)).await.expect("purges");
    for (start, want) in [(3, 0), (4, 0), (5, 6)] {
        let read = log.limited_get_log_entries(start, 11).await.expect("reads");
        assert_eq!(read.len(), want, "from {start}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_state_machine_is_a_failure_and_a_shutdown_is_not() {
    let raft = follower(&MemoryDisk::new()).await;
    let panics = raft.external_state_machine_request(|_| panic!("a bug in the state machine"));
    panics.await.expect("Raft runs");
    sleep(IDLE_WAIT).await;
    let _ = raft.append_entries(empty_append(1, 10, Some(10))).await;
    let failure = timeout(IDLE_WAIT, wait_for_failure(&raft, watch::channel(false).1)).await;
    assert!(failure.expect("Raft stops").is_some());

    let raft = follower(&MemoryDisk::new()).await;
    raft.shutdown().await.expect("stops");
    assert_eq!(wait_for_failure(&raft, watch::channel(true).1).await, None);
}
