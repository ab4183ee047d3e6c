//! A Quorate cluster as a system under test.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryStreamExt};
use parking_lot::Mutex;
use quorate_client::{Client, v1};
use quorate_local::{Cluster, ClusterConfig, Process, ProcessState};
use tokio::time::{Instant, sleep, timeout};

use super::catalog::{create_database, small_collection};
use super::target::{DATABASE, RoundLayout, RoundWriter, partition_path};
use crate::checker::Anomalies;
use crate::error::BenchError;
use crate::fault::LeaderFault;
use crate::open_loop::WriteTarget;
use crate::record::WriteRecords;
use crate::system::{Leadership, SystemUnderTest};

pub(crate) const SYSTEM_NAME: &str = "quorate";
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A status request that takes longer is retried.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The deadline of calls that prepare and check rounds. They are not measured, so it is generous.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(60);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct QuorateCluster {
    cluster: Cluster,
    /// The client for preparing and checking rounds.
    control: Client,
    /// The client whose write outages are measured. It has its own connections.
    measured_client: Client,
    rounds_started: AtomicU64,
    round: Mutex<Option<CurrentRound>>,
}

#[derive(Debug, Clone)]
struct CurrentRound {
    layout: RoundLayout,
    id_before: u64,
}

impl QuorateCluster {
    /// Starts the replicas and waits until they serve.
    pub(crate) async fn start(
        program: &Path,
        replicas: usize,
        profile: Option<&str>,
        is_closed: bool,
        directory: &Path,
    ) -> Result<Self, BenchError> {
        let mut config = ClusterConfig::new(program, directory.join(SYSTEM_NAME)).replicas(replicas);
        if let Some(profile) = profile {
            config = config.profile(profile);
        }
        if is_closed {
            let secret = quorate_tls::Secret::generate_text();
            config = config.secret(&secret.map_err(|cause| BenchError::io("create a secret", cause))?);
        }
        let cluster = Cluster::start(config).await?;
        cluster.ready(START_TIMEOUT).await?;
        let connect = || {
            cluster
                .client_builder()
                .connect()
                .map_err(BenchError::call("connect to the cluster"))
        };
        let (control, measured_client) = (connect()?.with_deadline(CONTROL_TIMEOUT), connect()?);
        create_database(&control, DATABASE).await?;
        Ok(Self {
            cluster,
            control,
            measured_client,
            rounds_started: AtomicU64::new(0),
            round: Mutex::new(None),
        })
    }

    pub(crate) fn control_client(&self) -> &Client {
        &self.control
    }

    pub(crate) fn seeds(&self) -> Vec<String> {
        self.cluster.seeds()
    }

    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.cluster.processes().iter().filter_map(Process::pid)
    }

    pub(crate) fn process(&self, member: usize) -> Result<&Process, BenchError> {
        let process = self.cluster.processes().get(member);
        process.ok_or_else(|| BenchError::Internal(format!("there is no replica {member}")))
    }

    /// Returns the leader if all replicas follow it, or else the reason why they do not. All replicas must
    /// have applied `target_index`, which is set to the leader's commit index when a leader is first seen.
    ///
    /// The measured client asks, and so has a connection to each replica, as it has in a cluster that has run for a while.
    /// Otherwise it would still be backing off from the replica that the last round has restarted.
    async fn check_stable(&self, target_index: &mut Option<u64>) -> Result<Leadership, String> {
        let client = self.measured_client.with_deadline(STATUS_TIMEOUT);
        let mut statuses = Vec::new();
        for process in self.cluster.processes() {
            if process.state() != ProcessState::Running {
                return Err(format!("replica {}: {:?}", process.name(), process.state()));
            }
            let status = client.cluster().status(process.node()).await;
            statuses.push(status.map_err(|error| format!("replica {}: {error}", process.name()))?);
        }
        let leader = statuses
            .iter()
            .position(|status| status.role() == v1::Role::Leader);
        let leader = leader.ok_or("no replica reports that it is the leader")?;
        let term_of =
            |status: &v1::StatusResponse| status.topology.as_ref().map_or(0, |topology| topology.term);
        let (term, node) = (
            term_of(&statuses[leader]),
            statuses[leader]
                .topology
                .as_ref()
                .map(|topology| topology.node_id),
        );
        let target_index = *target_index.get_or_insert(statuses[leader].committed_index);
        for status in &statuses {
            let name = &status.name;
            let known_leader = status
                .topology
                .as_ref()
                .and_then(|topology| topology.leader.as_ref())
                .map(|leader| leader.node_id);
            if term_of(status) != term || known_leader != node {
                return Err(format!(
                    "replica {name} does not follow the leader of term {term}"
                ));
            }
            if status.applied_index < target_index {
                return Err(format!(
                    "replica {name} has applied {} of {target_index}",
                    status.applied_index
                ));
            }
            if let Some(peer) = status.peers.iter().find(|peer| !peer.linked) {
                return Err(format!("replica {name} has no liveness link to {}", peer.node_id));
            }
        }
        Ok(Leadership { leader, term })
    }

    async fn poll_until_stable(&self, max_wait: Duration) -> Result<Leadership, BenchError> {
        let (started, mut target_index) = (Instant::now(), None);
        loop {
            let why = match self.check_stable(&mut target_index).await {
                Ok(leadership) => return Ok(leadership),
                Err(why) => why,
            };
            if started.elapsed() > max_wait {
                return Err(BenchError::not_ready(SYSTEM_NAME, max_wait, why));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn begin_round(&self) -> Result<Arc<dyn WriteTarget>, BenchError> {
        let layout = RoundLayout::new(self.rounds_started.fetch_add(1, Ordering::Relaxed));
        for name in layout.collections() {
            let created = self
                .control
                .root()
                .create_collection(small_collection(DATABASE, name))
                .await;
            created.map_err(BenchError::call("create the round's collections"))?;
        }
        let id_before = self.allocate_id().await?;
        *self.round.lock() = Some(CurrentRound {
            layout: layout.clone(),
            id_before,
        });
        let client = self.measured_client.clone();
        Ok(Arc::new(RoundWriter { layout, client }))
    }

    async fn allocate_id(&self) -> Result<u64, BenchError> {
        let ids = self
            .control
            .ids()
            .allocate(1)
            .await
            .map_err(BenchError::call("allocate an id"))?;
        Ok(ids.start)
    }

    async fn check_round(&self, records: &WriteRecords) -> Result<Anomalies, BenchError> {
        let round = self.round.lock().take();
        let round =
            round.ok_or_else(|| BenchError::Internal("a round was checked before it started".to_owned()))?;
        let id_after = self.allocate_id().await?;
        let mut listed = Vec::new();
        for collection in round.layout.collections() {
            let partitions = self.control.root().list_partitions_all(DATABASE, &collection);
            let partitions: Vec<v1::Partition> = partitions
                .try_collect()
                .await
                .map_err(BenchError::call("list the partitions of the round"))?;
            // Skip the default partition, which was created with the collection.
            let created_in_round = partitions
                .into_iter()
                .filter(|partition| partition.id > round.id_before);
            listed.extend(
                created_in_round
                    .map(|partition| (partition_path(&collection, &partition.name), partition.id)),
            );
        }
        let anomalies = round
            .layout
            .history(records, (round.id_before, id_after), listed)
            .check();
        for name in round.layout.collections() {
            let request = v1::DropCollectionRequest {
                request: None,
                database: DATABASE.to_owned(),
                name,
            };
            self.control
                .root()
                .drop_collection(request)
                .await
                .map_err(BenchError::call("drop the round's collections"))?;
        }
        Ok(anomalies)
    }

    async fn next_leader_phases(&self, leadership: Leadership) -> Result<Vec<(String, u64)>, BenchError> {
        let started = Instant::now();
        while started.elapsed() < STATUS_TIMEOUT * 5 {
            let leader = self.control.leader().borrow().clone();
            if let Some(leader) = leader.filter(|leader| leader.term.0 > leadership.term)
                && let Ok(status) = self
                    .control
                    .with_deadline(STATUS_TIMEOUT)
                    .cluster()
                    .status(leader.node)
                    .await
                && let Some(change) = status.last_leader_change
                && change.term == leader.term.0
                && change.node_id == leader.node.0
            {
                return Ok(change
                    .phases
                    .into_iter()
                    .map(|phase| (phase.name, phase.monotonic_ns))
                    .collect());
            }
            sleep(POLL_INTERVAL).await;
        }
        // The round is still valid without phases. The report then shows the phases of the other rounds.
        Ok(Vec::new())
    }

    async fn wait_for_clean_exit(&self, process: &Process) -> Result<(), BenchError> {
        let ended = timeout(SHUTDOWN_TIMEOUT, process.exited()).await;
        match (ended, process.state()) {
            (Ok(()), ProcessState::Exited(exit_status)) if exit_status.ends_with(": 0") => Ok(()),
            (Ok(()), state) => Err(shutdown_error(process, &format!("ended in state {state:?}"))),
            (Err(_), _) => Err(shutdown_error(
                process,
                &format!("was still running {} s later", SHUTDOWN_TIMEOUT.as_secs()),
            )),
        }
    }
}

fn shutdown_error(process: &Process, what: &str) -> BenchError {
    BenchError::not_ready(
        SYSTEM_NAME,
        SHUTDOWN_TIMEOUT,
        format!(
            "replica {} was sent SIGTERM and {what}; its log is {}",
            process.name(),
            process.log_path().display()
        ),
    )
}

impl SystemUnderTest for QuorateCluster {
    fn name(&self) -> &str {
        SYSTEM_NAME
    }

    fn wait_until_stable(&self, max_wait: Duration) -> BoxFuture<'_, Result<Leadership, BenchError>> {
        self.poll_until_stable(max_wait).boxed()
    }

    fn start_round(&self) -> BoxFuture<'_, Result<Arc<dyn WriteTarget>, BenchError>> {
        self.begin_round().boxed()
    }

    fn inject(&self, fault: LeaderFault, leader: usize) -> BoxFuture<'_, Result<(), BenchError>> {
        async move {
            let process = self.process(leader)?;
            match fault {
                LeaderFault::Sigkill => Ok(process.kill()?),
                LeaderFault::Sigterm => Ok(process.terminate()?),
                LeaderFault::Sigstop => Ok(process.pause()?),
                LeaderFault::None => Ok(()),
                LeaderFault::Transfer => {
                    let moved = self.control.cluster().transfer_leadership(None).await;
                    moved.map(drop).map_err(BenchError::call("transfer leadership"))
                }
            }
        }
        .boxed()
    }

    fn wait_for_exit(&self, fault: LeaderFault, leader: usize) -> BoxFuture<'_, Result<(), BenchError>> {
        async move {
            match fault {
                LeaderFault::Sigterm => self.wait_for_clean_exit(self.process(leader)?).await,
                LeaderFault::Sigkill => {
                    self.process(leader)?.exited().await;
                    Ok(())
                }
                LeaderFault::Sigstop | LeaderFault::Transfer | LeaderFault::None => Ok(()),
            }
        }
        .boxed()
    }

    fn failover_phases(
        &self,
        leadership: Leadership,
    ) -> BoxFuture<'_, Result<Vec<(String, u64)>, BenchError>> {
        self.next_leader_phases(leadership).boxed()
    }

    fn restore(&self, fault: LeaderFault, leader: usize) -> Result<(), BenchError> {
        let process = self.process(leader)?;
        match fault {
            LeaderFault::Sigkill | LeaderFault::Sigterm => Ok(process.start()?),
            LeaderFault::Sigstop => Ok(process.resume()?),
            LeaderFault::Transfer | LeaderFault::None => Ok(()),
        }
    }

    fn check<'a>(&'a self, records: &'a WriteRecords) -> BoxFuture<'a, Result<Anomalies, BenchError>> {
        self.check_round(records).boxed()
    }

    fn pid(&self, member: usize) -> Option<u32> {
        self.cluster.processes().get(member).and_then(Process::pid)
    }

    fn stop(self: Box<Self>) -> BoxFuture<'static, ()> {
        async move {
            let Self {
                cluster,
                control,
                measured_client,
                ..
            } = *self;
            measured_client.close().await;
            control.close().await;
            cluster.stop(Duration::from_secs(10)).await;
        }
        .boxed()
    }
}
