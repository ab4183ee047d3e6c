//! Shared test helpers that start a cluster of real processes and check a recorded workload.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_api::v1;
use quorate_client::Client;
use quorate_local::{Cluster, ClusterConfig, Process, ProcessState};
use quorate_testkit::convergence::wait_until_converged;
use quorate_testkit::load::{Load, LoadOptions, Recorded, schema};
use quorate_testkit::stable_leader::{LeaderCheck, with_stable_leader};
use quorate_types::{NodeId, Term};
use quorate_wait::Wait;
use tempfile::TempDir;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::transport::{Channel, Endpoint};

pub(crate) const QUORATE_BIN: &str = env!("CARGO_BIN_EXE_quorate-under-test");
/// A timeout that expires only if a test hangs.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const WAIT: Wait = Wait::new(LONG_TIMEOUT, Duration::from_millis(10));

/// Creates a collection with a key field and a vector field. Returns its id and the id of its partition.
pub(crate) async fn create_collection(client: &Client, name: &str, shards: u32) -> (u64, u64) {
    let create = v1::CreateCollectionRequest {
        name: name.to_owned(),
        schema: Some(schema()),
        shards,
        ..Default::default()
    };
    let created = client.root().create_collection(create).await.unwrap();
    let partitions = v1::ListPartitionsRequest {
        collection: name.to_owned(),
        ..Default::default()
    };
    let partitions = client.root().list_partitions(partitions).await.unwrap();
    (created.collection_id, partitions.partitions[0].id)
}

pub(crate) async fn create_index(client: &Client, collection: &str, name: &str) {
    let params = [("M", "16"), ("efConstruction", "200")];
    let index = v1::CreateIndexRequest {
        collection: collection.to_owned(),
        field: "vector".to_owned(),
        name: name.to_owned(),
        index_type: "HNSW".to_owned(),
        metric_type: "L2".to_owned(),
        params: params
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        ..Default::default()
    };
    client.indexes().create_index(index).await.unwrap();
}

/// Allocates `rows` rows in every shard and flushes them, as a proxy does. Returns the total number of rows.
pub(crate) async fn insert_and_flush(
    client: &Client,
    (collection, partition): (u64, u64),
    shards: u32,
    rows: u64,
) -> u64 {
    let wanted = (0..shards).map(|shard| v1::WantedRows {
        collection_id: collection,
        partition_id: partition,
        shard,
        rows,
    });
    let request = v1::AssignSegmentRequest {
        wanted: wanted.collect(),
        ..Default::default()
    };
    let assigned = client.data().assign_segment(request).await.unwrap().assigned;
    let allocated: u64 = assigned.iter().map(|assigned| assigned.rows).sum();
    assert_eq!(allocated, rows * u64::from(shards), "{assigned:?}");
    let flush = v1::FlushRequest {
        collection_id: collection,
        ..Default::default()
    };
    client.data().flush(flush).await.unwrap();
    allocated
}

/// Returns a collection's segments with their binlogs. Works for up to 256 segments.
pub(crate) async fn list_segments(client: &Client, collection_id: u64) -> Vec<v1::Segment> {
    let list = v1::ListSegmentsRequest {
        collection_id,
        ..Default::default()
    };
    let listed: Vec<v1::Segment> = client.data().list_segments_all(list).try_collect().await.unwrap();
    let request = v1::GetSegmentInfoRequest {
        collection_id,
        segment_ids: listed.iter().map(|segment| segment.id).collect(),
    };
    client.data().get_segment_info(request).await.unwrap().segments
}

pub(crate) fn binlog_row_counts(segments: &[v1::Segment]) -> Vec<(u64, u64)> {
    let binlogs = segments.iter().flat_map(|segment| &segment.binlogs);
    binlogs.map(|binlog| (binlog.id, binlog.rows)).collect()
}

/// Allows one cluster for every two test threads, which by default is one for each core. More would slow each
/// other enough to cause elections.
static CLUSTER_PERMIT: LazyLock<Semaphore> = LazyLock::new(|| {
    let threads = std::env::var("RUST_TEST_THREADS").ok();
    let threads: Option<usize> = threads.and_then(|threads| threads.parse().ok());
    Semaphore::new(threads.map_or(1, |threads| threads.div_ceil(2)))
});

/// A machine stall this long may cause an election, whose timeout is at least 250 ms by default.
pub(crate) const STALL_LIMIT: Duration = Duration::from_millis(200);
/// Like [`STALL_LIMIT`], for the `lan` profile, whose election timeout is at least 80 ms.
pub(crate) const LAN_STALL_LIMIT: Duration = Duration::from_millis(60);

/// Runs a test that expects a stable leader; see [`with_stable_leader`].
pub(crate) fn run_with_stable_leader(stall_limit: Duration, test: impl AsyncFn(&LeaderCheck)) {
    with_stable_leader(stall_limit, |leader_check| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap()
            .block_on(test(leader_check));
    });
}

/// Shortens the keepalive, so that the replicas close a silent connection within seconds, not hours.
pub(crate) fn short_keepalive(config: ClusterConfig) -> ClusterConfig {
    config
        .argument("--grpc-keepalive-interval=2s")
        .argument("--grpc-keepalive-timeout=2s")
}

/// Returns a channel with a separate connection.
pub(crate) fn channel(address: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    endpoint.unwrap().connect_lazy()
}

pub(crate) fn test_dir() -> TempDir {
    tempfile::Builder::new()
        .prefix("quorate-test-")
        .tempdir()
        .unwrap()
}

/// Returns the digest of a replica's state, as 32 hex digits.
pub(crate) async fn content_digest(client: &Client, process: &Process) -> String {
    let status = client.cluster().status(process.node()).await.unwrap();
    let digest = status.content_digest.iter();
    digest.map(|byte| format!("{byte:02x}")).collect()
}

/// A running cluster and its directory, which is kept if the test fails.
pub(crate) struct TestCluster {
    cluster: Option<Cluster>,
    directory: Option<TempDir>,
    _permit: SemaphorePermit<'static>,
}

impl std::ops::Deref for TestCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        self.cluster.as_ref().expect("the cluster is running")
    }
}

impl std::ops::DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut Cluster {
        self.cluster.as_mut().expect("the cluster is running")
    }
}

impl TestCluster {
    pub(crate) async fn start(replicas: usize) -> Self {
        Self::start_with(replicas, |config| config).await
    }

    pub(crate) async fn start_with(
        replicas: usize,
        adjust: impl FnOnce(ClusterConfig) -> ClusterConfig,
    ) -> Self {
        Self::start_in_dir(test_dir(), replicas, adjust).await
    }

    /// Like [`Self::start_with`], in a directory that may hold an earlier cluster's data.
    pub(crate) async fn start_in_dir(
        directory: TempDir,
        replicas: usize,
        adjust: impl FnOnce(ClusterConfig) -> ClusterConfig,
    ) -> Self {
        let cluster = Self::stopped_in_dir(directory, replicas, adjust).await;
        cluster.start_only(cluster.processes()).await;
        cluster
    }

    pub(crate) async fn stopped_in_dir(
        directory: TempDir,
        replicas: usize,
        adjust: impl FnOnce(ClusterConfig) -> ClusterConfig,
    ) -> Self {
        let permit = CLUSTER_PERMIT.acquire().await.unwrap();
        let config = adjust(ClusterConfig::new(QUORATE_BIN, directory.path()).replicas(replicas));
        Self {
            cluster: Some(Cluster::stopped(config).unwrap()),
            directory: Some(directory),
            _permit: permit,
        }
    }

    pub(crate) async fn start_only(&self, processes: &[Process]) {
        for process in processes {
            process.start().unwrap();
        }
        self.ready(LONG_TIMEOUT).await.unwrap();
    }

    /// Returns the leader, once all replicas know it.
    pub(crate) async fn leader(&self) -> &Process {
        let leader = self.ready(LONG_TIMEOUT).await.unwrap();
        self.process_by_address(&leader.address).unwrap()
    }

    /// Returns the leader and its term, once all replicas know them.
    pub(crate) async fn leader_and_term(&self) -> (NodeId, Term) {
        let leader = self.ready(LONG_TIMEOUT).await.unwrap();
        (leader.node, leader.term)
    }

    /// Starts a stopped replica, and waits until all replicas know the leader.
    pub(crate) async fn restart(&self, process: &Process) {
        process.start().unwrap();
        self.ready(LONG_TIMEOUT).await.unwrap();
    }

    pub(crate) fn process_by_name(&self, name: &str) -> &Process {
        let mut processes = self.processes().iter();
        processes.find(|process| process.name() == name).unwrap()
    }

    pub(crate) fn assert_no_crash(&self) {
        for process in self.processes() {
            assert_eq!(process.state(), ProcessState::Running, "{}", process.log_tail());
            assert!(!read_log(process).contains("panicked"), "{}", process.log_tail());
        }
    }

    pub(crate) async fn followers(&self) -> Vec<&Process> {
        let leader = self.leader().await.name();
        self.processes()
            .iter()
            .filter(|process| process.name() != leader)
            .collect()
    }

    pub(crate) async fn start_workload(&self, prefix: &str) -> Load {
        let options = LoadOptions {
            prefix: prefix.to_owned(),
            // A call may have to wait for a restart of the whole cluster on a busy machine.
            deadline: LONG_TIMEOUT,
            ..LoadOptions::default()
        };
        Load::start(&self.seeds(), options).await.unwrap()
    }

    /// Stops the workload. Checks that nothing was lost, duplicated or stale, and that all replicas agree.
    pub(crate) async fn check_workload(&self, load: Load) -> Recorded {
        // Readers may lag behind the writers, and some acknowledged calls allocate ids and are not recorded as writes.
        while load.acknowledged() < 150 || load.reads() < 150 {
            load.progress(4, LONG_TIMEOUT).await.unwrap();
        }
        let recorded = load.finish(LONG_TIMEOUT).await.unwrap();
        let violations = recorded.violations();
        let (writes, reads) = (recorded.record.acknowledged(), recorded.record.reads.len());
        println!(
            "{writes} writes acknowledged, {reads} reads, {} changes, {} calls failed, longest pause {:.1} ms",
            recorded.history.len(),
            recorded.record.failed().len(),
            recorded.record.longest_pause().as_secs_f64() * 1e3
        );
        let first = &violations[..violations.len().min(5)];
        assert!(first.is_empty(), "{} violations: {first:#?}", violations.len());
        assert!(writes > 100 && reads > 100, "too few calls to test anything");
        self.assert_converged().await;
        recorded
    }

    /// Like [`Self::check_workload`], and also checks that no call failed.
    pub(crate) async fn check_workload_without_failures(&self, load: Load) {
        let recorded = self.check_workload(load).await;
        assert_eq!(recorded.record.failed(), Vec::<String>::new());
    }

    pub(crate) async fn assert_converged(&self) {
        let client = self.client().unwrap();
        client.ready().await.unwrap();
        let members = client.members();
        let nodes: Vec<_> = members.iter().map(|member| NodeId(member.node_id)).collect();
        assert!(!nodes.is_empty());
        wait_until_converged(&client, &nodes, LONG_TIMEOUT).await.unwrap();
        client.close().await;
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.cluster = None;
        if std::thread::panicking()
            && let Some(directory) = self.directory.take()
        {
            eprintln!("logs and data are kept in {}", directory.keep().display());
        }
    }
}

pub(crate) async fn wait_for_exit(process: &Process) {
    tokio::time::timeout(LONG_TIMEOUT, process.exited())
        .await
        .expect("the process exits in time");
}

pub(crate) async fn kill(process: &Process) {
    process.kill().unwrap();
    wait_for_exit(process).await;
}

pub(crate) async fn terminate(process: &Process) {
    process.terminate().unwrap();
    wait_for_exit(process).await;
}

pub(crate) fn assert_exit_code(process: &Process, code: i32) {
    let exited = ProcessState::Exited(format!("exit status: {code}"));
    assert_eq!(process.state(), exited, "{}", process.log_tail());
}

pub(crate) fn read_log(process: &Process) -> String {
    std::fs::read_to_string(process.log_path()).unwrap()
}

pub(crate) fn path_from_env(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable).unwrap_or_else(|| panic!("set {variable}"));
    std::fs::canonicalize(path).unwrap()
}

pub(crate) async fn status(client: &Client, process: &Process) -> v1::StatusResponse {
    client.cluster().status(process.node()).await.unwrap()
}

pub(crate) async fn wait_for_level(client: &Client, cluster: &TestCluster, level: u32) {
    for process in cluster.processes() {
        WAIT.until("the feature level", async || {
            status(client, process).await.feature_level == level
        })
        .await;
    }
}
