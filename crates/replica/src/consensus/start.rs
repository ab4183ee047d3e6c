//! Starts Raft and the background tasks of this layer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use quorate_host::{Clock, Network};
use quorate_store::Store;
use quorate_types::{Incarnation, Index, Member};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::disk_monitor::DiskMonitor;
use super::divergence;
use super::failover::crash::{CrashElection, LeaderDownReport};
use super::failover::detector::FailureDetector;
use super::failover::observations::LeaderObservations;
use super::failover::quorum_check::QuorumCheck;
use super::failover::split_election::campaign_again_if_deposed;
use super::failover::timeline::FailoverTimeline;
use super::failover::transfer::TransferTask;
use super::handle::Consensus;
use super::health::candidacy::Candidacy;
use super::health::monitor::HealthMonitor;
use super::health::table::{HealthTable, SharedSettings};
use super::leader_tracker::LeadershipTask;
use super::liveness::ProcessIdentity;
use super::liveness::ip_finder::PeerIpFinder;
use super::liveness::links::LivenessLinks;
use super::liveness::peer_table::PeerTable;
use super::membership::copy_check::{CopyCheckTask, DataDirCopyCheck};
use super::membership::removed::RemovalCheck;
use super::raft::config::config;
use super::raft::instance::{Raft, wait_for_failure};
use super::raft::log::RaftLog;
use super::raft::state_machine::StateMachine;
use super::raft::workarounds::disk_waits::DiskWaitTracker;
use super::raft::workarounds::log_size::LogPurger;
use super::raft::workarounds::quiet_periods::QuietPeriods;
use super::transport::caller::Caller;
use super::transport::client::PeerNetwork;
use super::transport::peers::Peers;
use crate::base::config::SnapshotEvery;
use crate::base::fault::{Fault, Faults};
use crate::base::leadership::{LeaderChange, Leadership};
use crate::base::metrics::Metrics;
use crate::base::profile::Timing;
use crate::base::tasks::TaskGroup;
use crate::state::applied::AppliedState;
use crate::state::digests::Digests;
use crate::state::disk_space::DiskGauge;
use crate::state::memory::gauge::MemoryGauge;

/// The most crash reports queued for the election task. More are dropped, and the election timeout applies.
const CRASH_REPORTS_MAX: usize = 64;

pub(crate) struct ConsensusSetup<'a> {
    pub(crate) identity: ProcessIdentity,
    pub(crate) incarnation: Incarnation,
    /// This replica is forming the cluster, so the first leader that it sees is the cluster's first.
    pub(crate) forming: bool,
    pub(crate) copy_check: DataDirCopyCheck,
    pub(crate) timing: Timing,
    pub(crate) snapshot: SnapshotEvery,
    pub(crate) leader_priority: i32,
    pub(crate) shared_settings: SharedSettings,
    pub(crate) program_declines: watch::Receiver<Option<bool>>,
    pub(crate) peers_dns: Option<String>,
    pub(crate) store: &'a Arc<dyn Store>,
    pub(crate) network: &'a Arc<dyn Network>,
    pub(crate) clock: &'a Arc<dyn Clock>,
    pub(crate) applied_state: &'a AppliedState,
    pub(crate) peer_table: &'a Arc<PeerTable>,
    pub(crate) memory: &'a Arc<MemoryGauge>,
    pub(crate) metrics: &'a Arc<Metrics>,
    pub(crate) faults: &'a Faults,
    pub(crate) tasks: &'a TaskGroup,
    pub(crate) stopping: watch::Receiver<bool>,
    /// The consensus layer publishes to this channel and the next two.
    pub(crate) leadership: &'a watch::Sender<Leadership>,
    pub(crate) members: &'a watch::Sender<Vec<Member>>,
    pub(crate) last_change: &'a watch::Sender<Option<LeaderChange>>,
}

impl ConsensusSetup<'_> {
    pub(crate) async fn start(self) -> Result<Consensus, Fault> {
        let me = self.identity.node;
        let caller = Caller {
            cluster: self.identity.cluster,
            from: me,
            to: me,
            boot: self.identity.boot,
            incarnation: self.incarnation,
        };
        let (applied_term_sender, applied_term) = watch::channel(None);
        let stored_indexes = Arc::clone(&self.peer_table.stored_indexes);
        let peers = Peers::new(
            caller,
            self.peer_table.traffic.wrap_network(Arc::clone(self.network)),
            stored_indexes,
            Arc::clone(&self.peer_table.moves),
            self.copy_check.logs.start_mark.subscribe(),
        );
        // Only a replica that has voted before may have promised not to vote during a leader's lease.
        let no_votes_for = match self.store.log_state().vote {
            Some(_) if !self.forming => self.timing.election_max,
            _ => Duration::ZERO,
        };
        let observations = LeaderObservations::new(Arc::clone(self.peer_table), no_votes_for);
        let digests = Arc::new(Digests::default());
        let state = StateMachine::new(
            Arc::clone(self.store),
            self.applied_state.clone(),
            Arc::clone(&digests),
            applied_term_sender,
            self.faults.clone(),
        );
        let (chunk_ends, last_term_change) = (state.chunk_ends(), state.last_term_change());
        let disk = Arc::clone(&state.disk);
        let raft_fault = |why: String| Fault::Raft { why };
        let config = config(self.identity.cluster, self.timing, self.snapshot);
        let config = Arc::new(config.map_err(|error| raft_fault(error.to_string()))?);
        let disk_waits = DiskWaitTracker::new(self.timing.election_max);
        let mut log = RaftLog::new(me, Arc::clone(self.store), disk_waits.clone());
        log.damage_suspected = Arc::clone(&peers.damage_suspected);
        let quiet_periods = QuietPeriods::default();
        let network = PeerNetwork {
            peers: Arc::clone(&peers),
            members: self.members.subscribe(),
            disk_waits: disk_waits.clone(),
            quiet_periods: quiet_periods.clone(),
            refused: Arc::clone(&self.peer_table.refused),
            log: log.clone(),
        };
        let raft = Raft::new(me, config, network, log, state).await;
        let raft = raft.map_err(|fatal| raft_fault(fatal.to_string()))?;
        let tasks = self.tasks;
        let peer_table = Arc::clone(self.peer_table);
        let purger = LogPurger {
            me,
            raft: raft.clone(),
            store: Arc::clone(self.store),
            catch_ups: Arc::clone(&peers.catch_ups),
            is_connected: Box::new(move |node| peer_table.peer(node).connected_boot.is_some()),
            keep: self.snapshot.keep,
        };
        tasks.spawn(purger.run(chunk_ends, tasks.stop_token()));
        tasks.spawn(watch_raft(
            raft.clone(),
            self.faults.clone(),
            self.stopping.clone(),
            tasks.stop_token(),
        ));

        let health = Arc::new(self.health_table(raft.clone(), Arc::clone(&disk)));
        let (transfers, transfer_task) = TransferTask::new(
            me,
            raft.clone(),
            Arc::clone(&observations),
            Arc::clone(self.peer_table),
            Arc::clone(&health),
            self.leadership.subscribe(),
            self.stopping.clone(),
        );
        tasks.spawn(transfer_task.run(tasks.stop_token()));
        let isolated = watch::Sender::new(false);
        let (crash_reports, reported) = mpsc::channel(CRASH_REPORTS_MAX);
        let (reclaim_requests, requested) = mpsc::unbounded_channel();
        let consensus = Consensus {
            me,
            peers,
            peer_table: Arc::clone(self.peer_table),
            observations,
            health,
            transfers,
            digests,
            disk,
            isolated: isolated.subscribe(),
            last_term_change,
            raft,
            store: Arc::clone(self.store),
            applied_state: self.applied_state.clone(),
            disk_waits,
            applied_term,
            crash_reports,
            reclaim_requests,
            installing_snapshot: Arc::default(),
            copy_check: self.copy_check.clone(),
            faults: self.faults.clone(),
        };
        self.start_failover(&consensus, isolated, quiet_periods, reported);
        self.start_peer_checks(&consensus);
        let disk_monitor = DiskMonitor::new(consensus.clone()).run(requested);
        tasks.spawn(
            tasks
                .stop_token()
                .run_until_cancelled_owned(disk_monitor)
                .map(drop),
        );
        Ok(consensus)
    }

    fn health_table(&self, raft: Raft, disk: Arc<DiskGauge>) -> HealthTable {
        let (stopping, program_declines) = (self.stopping.clone(), self.program_declines.clone());
        let (priority, memory) = (self.leader_priority, Arc::clone(self.memory));
        HealthTable::new(self.shared_settings.clone(), move || {
            let applied = raft.data_metrics().borrow_watched().last_applied;
            let (program_declines, lacks_disk_space) = (*program_declines.borrow(), disk.is_short());
            Candidacy {
                priority,
                declines: *stopping.borrow()
                    || memory.has_alarm()
                    || lacks_disk_space
                    || program_declines == Some(true),
                has_program: program_declines.is_some(),
                lacks_disk_space,
                applied: Index(applied.map_or(0, |last| last.index)),
            }
        })
    }

    fn start_failover(
        &self,
        consensus: &Consensus,
        isolated: watch::Sender<bool>,
        quiet_periods: QuietPeriods,
        reported: mpsc::Receiver<LeaderDownReport>,
    ) {
        let (me, raft, observations) = (&consensus.me, &consensus.raft, &consensus.observations);
        let timeline = FailoverTimeline::new(Arc::clone(self.clock));
        let tracker = LeadershipTask {
            me: *me,
            raft: raft.clone(),
            observations: Arc::clone(observations),
            isolated: isolated.subscribe(),
            timeline: Arc::clone(&timeline),
            clock: Arc::clone(self.clock),
            metrics: Arc::clone(self.metrics),
            applied_term: consensus.applied_term.clone(),
            applied_state: self.applied_state.clone(),
            forming: self.forming,
            leadership: self.leadership.clone(),
            members: self.members.clone(),
            last_change: self.last_change.clone(),
        };
        self.tasks.spawn(tracker.run(self.tasks.stop_token()));
        let quorum_check = QuorumCheck {
            me: *me,
            raft: raft.clone(),
            timing: self.timing,
            quiet_periods,
            isolated,
        };
        self.tasks.spawn(quorum_check.run(self.tasks.stop_token()));
        let health_monitor = HealthMonitor {
            me: *me,
            raft: raft.clone(),
            store: Arc::clone(self.store),
            peers: Arc::clone(&consensus.peers),
            peer_table: Arc::clone(self.peer_table),
            members: self.members.subscribe(),
            timing: self.timing,
            table: Arc::clone(&consensus.health),
        };
        self.tasks.spawn(health_monitor.run(self.tasks.stop_token()));
        let detector = FailureDetector {
            me: *me,
            raft: raft.clone(),
            peer_table: Arc::clone(self.peer_table),
            observations: Arc::clone(observations),
            health: Arc::clone(&consensus.health),
            timing: self.timing,
        };
        self.tasks.spawn(detector.run(self.tasks.stop_token()));
        let crash = CrashElection {
            me: *me,
            raft: raft.clone(),
            store: Arc::clone(self.store),
            peers: Arc::clone(&consensus.peers),
            peer_table: Arc::clone(self.peer_table),
            observations: Arc::clone(observations),
            health: Arc::clone(&consensus.health),
            timeline,
            timing: self.timing,
        };
        self.tasks.spawn(crash.run(reported, self.tasks.stop_token()));
        let splits = campaign_again_if_deposed(
            *me,
            raft.clone(),
            Arc::clone(self.peer_table),
            Arc::clone(observations),
        );
        self.tasks.spawn(
            self.tasks
                .stop_token()
                .run_until_cancelled_owned(splits)
                .map(drop),
        );
    }

    fn start_peer_checks(&self, consensus: &Consensus) {
        let Consensus { me, raft, peers, .. } = consensus;
        let links = LivenessLinks {
            me: self.identity,
            raft: raft.clone(),
            network: Arc::clone(self.network),
            peer_table: Arc::clone(self.peer_table),
            peers: Arc::clone(peers),
            members: self.members.subscribe(),
        };
        self.tasks.spawn(links.run(self.tasks.stop_token()));
        let ip_finder = PeerIpFinder {
            me: *me,
            peers_dns: self.peers_dns.clone(),
            peer_table: Arc::clone(self.peer_table),
            peers: Arc::clone(peers),
            members: self.members.subscribe(),
        };
        self.tasks.spawn(ip_finder.run(self.tasks.stop_token()));
        let removal_check = RemovalCheck {
            me: *me,
            cluster: self.identity.cluster,
            raft: raft.clone(),
            observations: Arc::clone(&consensus.observations),
            network: Arc::clone(self.network),
            leadership: self.leadership.subscribe(),
            faults: self.faults.clone(),
        };
        self.tasks.spawn(removal_check.run(self.tasks.stop_token()));
        let copy_check = CopyCheckTask {
            check: self.copy_check.clone(),
            raft: raft.clone(),
            peers: Arc::clone(peers),
            members: self.members.subscribe(),
            faults: self.faults.clone(),
        };
        self.tasks.spawn(copy_check.run(self.tasks.stop_token()));
        self.tasks.spawn(divergence::compare(
            *me,
            Arc::clone(&consensus.digests),
            self.members.subscribe(),
            Arc::clone(peers),
            self.faults.clone(),
            self.tasks.stop_token(),
        ));
    }
}

/// Raises a fault if openraft stops without being asked to.
async fn watch_raft(raft: Raft, faults: Faults, stopping: watch::Receiver<bool>, stop: CancellationToken) {
    if let Some(Some(fatal)) = stop.run_until_cancelled(wait_for_failure(&raft, stopping)).await {
        faults.raise(Fault::Raft {
            why: fatal.to_string(),
        });
    }
}
