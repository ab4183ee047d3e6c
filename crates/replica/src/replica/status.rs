//! The replica's status, readiness and gauges.

use std::sync::Arc;
use std::time::Duration;

use quorate_coordinator::WorkKind;
use quorate_machine::StateImage;
use quorate_store::DIRECTORY_DISPLACED;
use quorate_types::{ClusterId, Index, Member, MemberName, NodeId, Revision};

use super::components::Components;
use super::handle::Replica;
use super::unequal_settings;
use super::{disk_space, health_status, shared_limits};
use crate::base::fault::Fault;
use crate::base::leadership::{LeaderChange, Leadership, Role};
use crate::base::metrics::Gauge;
use crate::base::profile::{Profile, Timing};
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::term::LeaderTerm;

/// Whether a replica is ready to serve clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// The replica has caught up, and can reach a working leader or is the leader.
    Ready,
    /// The replica is not ready.
    NotReady {
        /// The reason, in one line.
        why: String,
    },
}

/// A replica's local view of itself and its cluster. The values are not linearizable.
#[derive(Debug, Clone)]
pub struct Status {
    /// The replica's name.
    pub name: MemberName,
    /// The version of its binary.
    pub version: String,
    /// The cluster id; `None` until the replica is part of a cluster.
    pub cluster: Option<ClusterId>,
    /// The node id; `None` until the replica is part of a cluster.
    pub node: Option<NodeId>,
    /// Its Raft role. A leader that has lost its majority counts as a follower.
    pub role: Role,
    /// Its view of the leadership, without a leader that it has [lost](Replica::leader_lost).
    pub leadership: Leadership,
    /// The latest membership in its log: each member, and whether it is a voter.
    pub members: Vec<(Member, bool)>,
    /// The number of times its data directory has been opened.
    pub boot_count: u64,
    /// Time since the replica started.
    pub uptime: Duration,
    /// The index of the last entry in its log.
    pub last_log: Option<Index>,
    /// The index of the last entry that it knows to be committed.
    pub committed: Option<Index>,
    /// The index of the last entry that it has applied.
    pub applied: Option<Index>,
    /// The index of the last entry in its newest snapshot.
    pub snapshot: Option<Index>,
    /// The index of the last entry that it has purged from its log.
    pub purged: Option<Index>,
    /// The revision of the coordinator metadata.
    pub revision: Revision,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// The digest of its state at index `applied`.
    pub digest: u128,
    /// The digest of the data alone, without the applied index and the last entry's timestamp.
    pub content_digest: u128,
    /// The ids of the cluster's secrets that it accepts. The first signs.
    pub secrets: Vec<String>,
    /// The number of collections in all databases.
    pub collections: u64,
    /// The number of partitions in all collections.
    pub partitions: u64,
    /// The number of live worker sessions.
    pub sessions: u64,
    /// The number of metadata watchers on this replica.
    pub watchers: usize,
    /// The configured profile.
    pub profile: Profile,
    /// The timeouts in use: those of the profile, increased if the network was slow at startup.
    pub timing: Timing,
    /// The median duration of recent log flushes (fsync).
    pub flush_p50: Duration,
    /// The 99th percentile of the duration of recent log flushes (fsync).
    pub flush_p99: Duration,
    /// The status of each other member.
    pub peers: Vec<PeerStatus>,
    /// The last leader change that it saw.
    pub last_change: Option<LeaderChange>,
    /// The fault that stopped it, if any.
    pub fault: Option<Arc<Fault>>,
    /// Warnings for operators, one line each.
    pub warnings: Vec<String>,
}

/// Another member, as seen from this replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// Its node id.
    pub node: NodeId,
    /// Whether the liveness link to it is up.
    pub linked: bool,
    /// The median of recent round-trip times on that connection.
    pub round_trip: Option<Duration>,
    /// The index of the last entry known to be replicated to it; set on the leader only.
    pub matched: Option<Index>,
}

/// The metrics count at most this many unassigned items of each kind.
const UNASSIGNED_COUNTED_MAX: usize = 100_000;
/// A replica that has not heard from the leader for this many election timeouts is cut off. The value is well
/// above an ordinary election, which takes a little over two timeouts.
const CUT_OFF_AFTER_ELECTION_TIMEOUTS: u32 = 4;
/// A warning is shown if the timeouts would have to grow by more than this factor for a measured latency.
const TIMEOUT_FACTOR_MAX: u32 = 1;
/// A learner that has run for this long was probably forgotten.
const LEARNER_WARNING_AFTER: Duration = Duration::from_secs(5 * 60);

impl Replica {
    /// Returns the current status.
    #[must_use]
    pub fn status(&self) -> Status {
        let inner = self.inner();
        let fault = self.fault().borrow().clone();
        let stats = inner.store.stats();
        let mut status = Status {
            name: inner.config.name.clone(),
            version: inner.config.version.clone(),
            cluster: None,
            node: None,
            role: if fault.is_some() {
                Role::Stopped
            } else {
                Role::Forming
            },
            leadership: self.working_leadership(),
            members: Vec::new(),
            boot_count: inner.store.facts().boots,
            uptime: inner.started.elapsed(),
            last_log: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
            revision: Revision::default(),
            feature_level: 0,
            digest: 0,
            content_digest: 0,
            secrets: inner.secrets.borrow().ids.clone(),
            collections: 0,
            partitions: 0,
            sessions: 0,
            watchers: 0,
            profile: inner.config.profile,
            timing: inner.timing,
            flush_p50: stats.flush_p50,
            flush_p99: stats.flush_p99,
            peers: Vec::new(),
            last_change: inner.last_change.borrow().clone(),
            fault,
            warnings: Vec::new(),
        };
        if let Some(components) = inner.bootstrap.components() {
            fill_from_components(&mut status, components, &inner.peer_table);
        } else {
            let wait_reason = Some(self.waiting().borrow().clone()).filter(|why| !why.is_empty());
            status.warnings.extend(wait_reason);
        }
        status
            .warnings
            .extend(self.has_lost_directory().then(|| DIRECTORY_DISPLACED.to_owned()));
        status.warnings.extend(self.rejected_put_warnings());
        status.warnings.extend(self.memory_warnings());
        status.warnings.extend(self.certificate_warnings());
        status.warnings.extend(inner.secrets.borrow().warning.clone());
        add_timing_warnings(&mut status);
        status.warnings.extend(self.unreachable_members());
        status.warnings.extend(inner.damage.borrow().warnings());
        status
            .warnings
            .extend(inner.locator.restart_warning.borrow().clone());
        status.warnings.extend(inner.logs.warnings(&status.members));
        if status.uptime >= LEARNER_WARNING_AFTER && self.awaits_promotion() {
            status.warnings.push(format!(
                "this replica has caught up but is still a learner, so it adds no fault tolerance; run `quorate member \
                 promote {}`, or remove it",
                status.name
            ));
        }
        if let Ok(components) = self.components() {
            status.warnings.extend(disk_space::warnings(components));
            status.warnings.extend(health_status::warnings(components));
            status.warnings.extend(unequal_settings::warnings(components));
            status
                .warnings
                .extend(shared_limits::warnings(&components.applied_state.image()));
            status.warnings.extend(components.proposer.clock.skew_warning());
            if let Some(warnings) = inner.program_warnings.get() {
                status
                    .warnings
                    .extend(warnings(&components.applied_state.image()));
            }
        }
        status.warnings.extend_from_slice(self.auth_warnings());
        status
    }

    /// Adds the warnings of the embedding program to the status. Only the first call counts.
    pub fn set_program_warnings(&self, warnings: Box<dyn Fn(&StateImage) -> Vec<String> + Send + Sync>) {
        let _ = self.inner().program_warnings.set(warnings);
    }

    /// One line for each member without a liveness link, with the reason.
    pub(super) fn unreachable_members(&self) -> Vec<String> {
        let Ok(components) = self.components() else {
            return Vec::new();
        };
        let members = components.consensus.latest_members().members.into_iter();
        members
            .filter(|(member, _)| member.node != components.identity.node)
            .filter_map(|(Member { name, node, .. }, _)| {
                let why = self.inner().peer_table.why_unreachable(node)?;
                Some(format!("{name} (node {node}) cannot be reached: {why}"))
            })
            .collect()
    }

    /// `helm test` and the web console recognize these warnings by their first words.
    fn rejected_put_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let space = self.kv_space();
        if space.is_full() {
            warnings.push(format!(
                "puts are rejected, because keys and their history have reached the quota of {} bytes; delete \
                 keys and compact, or raise quota_backend_bytes",
                space.quota_bytes
            ));
        }
        let alarms = self
            .components()
            .map(|components| components.applied_state.image().kv_alarms());
        if let Some(alarm) = alarms.unwrap_or_default().first() {
            warnings.push(format!(
                "puts are rejected, because the {} alarm is raised; fix its cause, and run `etcdctl alarm disarm`",
                alarm.kind
            ));
        }
        warnings
    }

    /// Returns whether this replica is ready to serve clients, and if not, why.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.check_readiness(true)
    }

    /// Whether this replica is a learner that has caught up, and that the leader will not promote by itself.
    pub(crate) fn awaits_promotion(&self) -> bool {
        let Ok(components) = self.components() else {
            return false;
        };
        if self.check_readiness(false) != Readiness::Ready {
            return false;
        }
        // Read the pending members first, because the leader deletes a pending record after the promotion.
        let pending = components.applied_state.image().pending_members();
        let members = components.consensus.latest_members().members;
        let Some((own, false)) = members
            .iter()
            .find(|(member, _)| member.node == components.identity.node)
        else {
            return false;
        };
        let replaces_voter = members
            .iter()
            .any(|(member, is_voter)| *is_voter && member.name == own.name);
        !replaces_voter
            && !pending
                .iter()
                .any(|pending| pending.expected.promote && pending.started_as(own))
    }

    fn check_readiness(&self, must_vote: bool) -> Readiness {
        let not_ready = |why: String| Readiness::NotReady { why };
        let inner = self.inner();
        if let Some(fault) = &*self.fault().borrow() {
            return not_ready(format!("stopped by a fault: {fault}"));
        }
        if *inner.stopping.borrow() {
            return not_ready("stopping".to_owned());
        }
        if let Some(stall) = inner.pulse.stalled_for() {
            return not_ready(format!(
                "the consensus thread has not run for {} s; check whether the log is blocked",
                stall.as_secs()
            ));
        }
        if self.has_lost_directory() {
            return not_ready(DIRECTORY_DISPLACED.to_owned());
        }
        let Some(components) = inner.bootstrap.components() else {
            return not_ready(self.waiting().borrow().clone());
        };
        let leadership = inner.leadership.borrow().clone();
        let Some(leader) = &leadership.leader else {
            return not_ready("no leader is known".to_owned());
        };
        if leadership.is_me && !leadership.serving {
            return not_ready(
                "this replica is the leader but has not committed an entry in its term yet".to_owned(),
            );
        }
        if must_vote && components.consensus.raft_role() == Role::Learner {
            return not_ready("this replica is a learner and cannot vote".to_owned());
        }
        // A replica that is cut off keeps its last leader, and cannot know which entries it lacks.
        let leader_term = LeaderTerm {
            term: leadership.term,
            leader: leader.node,
        };
        let since_contact = components
            .consensus
            .observations
            .silence_of(leader_term)
            .filter(|_| !leadership.is_me);
        let silence_max = inner.timing.election_max * CUT_OFF_AFTER_ELECTION_TIMEOUTS;
        if let Some(silent) = since_contact.filter(|silent| *silent > silence_max) {
            let silent_ms = silent.as_millis();
            return not_ready(format!("no contact with the leader for {silent_ms} ms"));
        }
        if !components.has_caught_up() {
            let lag = components.consensus.lag();
            return not_ready(format!("{lag} entries behind the leader"));
        }
        if leadership.is_me {
            return Readiness::Ready;
        }
        // The index that this follower must apply to be current, once the leader has confirmed a read.
        let Some(required) = inner.contact.required_index() else {
            return not_ready("the leader does not confirm reads".to_owned());
        };
        if !components.applied_state.has_applied(required) {
            return not_ready(format!(
                "catching up with the leader: entry {} is not applied yet",
                required.0
            ));
        }
        Readiness::Ready
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.readiness() == Readiness::Ready
    }

    /// Sets the function that counts the etcd watches on this replica. Only the first call counts.
    pub fn set_kv_watch_counter(&self, count: Box<dyn Fn() -> usize + Send + Sync>) {
        let _ = self.inner().kv_watch_counter.set(count);
    }

    /// Returns the metrics in the OpenMetrics text format, for Prometheus.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        let mut gauges = gauges(&self.status(), self.is_ready());
        if let Some(components) = self.inner().bootstrap.components() {
            gauges.push(unassigned_work_gauge(&components.applied_state.image()));
            gauges.push(shared_limits::gauge(&components.applied_state.image()));
            gauges.extend(self.memory_gauges());
            gauges.extend(disk_space::gauges(components));
            gauges.extend(health_status::gauges(components));
            let space = components.applied_state.kv_space();
            gauges.push(Gauge::single(
                "kv_bytes",
                "Approximate memory used by etcd keys and their history, in bytes",
                space.taken_bytes as f64,
            ));
            gauges.push(Gauge::single(
                "kv_quota_bytes",
                "Memory that etcd keys and their history may use before puts are rejected, in bytes",
                space.quota_bytes as f64,
            ));
        }
        if let Some(count) = self.inner().kv_watch_counter.get() {
            let help = "Number of etcd watches on this replica, including those of locks and elections";
            gauges.push(Gauge::single("kv_watches", help, count() as f64));
        }
        gauges.extend(self.certificate_gauges());
        gauges.extend(self.inner().damage.borrow().gauges(self.has_lost_directory()));
        self.inner().metrics.render(&gauges)
    }
}

fn fill_from_components(status: &mut Status, components: &Components, peer_table: &PeerTable) {
    let log = components.consensus.log_progress();
    if status.fault.is_none() {
        status.role = match components.consensus.raft_role() {
            // Raft keeps a leader without a majority in its role until it hears of a higher term.
            Role::Leader if !status.leadership.is_me => Role::Follower,
            role => role,
        };
    }
    status.cluster = Some(components.identity.cluster);
    status.node = Some(components.identity.node);
    status.snapshot = log.snapshot;
    status.purged = log.purged;

    // Read the applied index and the digests from the same view of the state, because replicas are compared
    // by both. Raft's metrics lag behind.
    let image = components.applied_state.image();
    status.applied = image.applied_index();
    // An applied entry is committed and in the log, even if Raft's metrics do not show that yet.
    status.committed = log.committed.max(status.applied);
    status.last_log = log.last.max(status.applied);
    let counts = image.counts();
    status.revision = image.revision();
    status.feature_level = image.feature_level();
    status.digest = image.digest();
    status.content_digest = image.content_digest();
    status.collections = counts.collections;
    status.partitions = counts.partitions;
    status.sessions = counts.sessions;
    status.watchers = components.watches.watcher_count();

    status.members = components.consensus.latest_members().members;
    let nodes = status.members.iter().map(|(member, _)| member.node);
    status.peers = nodes
        .filter(|node| *node != components.identity.node)
        .map(|node| {
            let view = peer_table.peer(node);
            PeerStatus {
                node,
                linked: view.connected_boot.is_some(),
                round_trip: view.round_trip,
                matched: log.matched.get(&node).copied(),
            }
        })
        .collect();
}

fn add_timing_warnings(status: &mut Status) {
    let slowest = status
        .peers
        .iter()
        .filter_map(|peer| peer.round_trip)
        .max()
        .unwrap_or_default();
    // `stretch` is the factor by which the timeouts would have to grow for this latency.
    if status.timing.stretch(slowest) > TIMEOUT_FACTOR_MAX {
        let suffices = |profile: &Profile| profile.timing().stretch(slowest) <= TIMEOUT_FACTOR_MAX;
        let remedy = match Profile::ALL.into_iter().find(suffices) {
            Some(profile) => format!("if that is normal for this network, use the profile {profile}"),
            None => "check the network and the hosts' load".to_owned(),
        };
        status.warnings.push(format!(
            "a round trip takes {:.1} ms, which is too slow for the election timeout of {} ms; {remedy}",
            slowest.as_secs_f64() * 1e3,
            status.timing.election_min.as_millis(),
        ));
    }
    if status.timing.stretch(status.flush_p99) > TIMEOUT_FACTOR_MAX {
        status.warnings.push(format!(
            "a log flush takes {:.1} ms (99th percentile), which delays writes and failovers; use a faster \
             disk",
            status.flush_p99.as_secs_f64() * 1e3
        ));
    }
    if status.timing.election_min != status.profile.timing().election_min {
        status.warnings.push(format!(
            "the timeouts of profile {} were increased to an election timeout of {} ms, because a round \
             trip was slow when this replica started",
            status.profile,
            status.timing.election_min.as_millis()
        ));
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are doubles")]
fn unassigned_work_gauge(image: &StateImage) -> Gauge {
    let series = |kind: &WorkKind| {
        let count = image.unassigned_work(*kind).take(UNASSIGNED_COUNTED_MAX).count();
        (
            format!("kind=\"{}\"", kind.to_string().replace(' ', "_")),
            count as f64,
        )
    };
    let in_pools = image.pools().fold(0, |sum, pool| {
        sum + pool
            .unassigned_work(WorkKind::DataChannel)
            .take(UNASSIGNED_COUNTED_MAX - sum)
            .count()
    });
    Gauge {
        name: "free_works",
        help: "Assignments that no worker holds, by kind; the count stops at 100000",
        values: WorkKind::ALL
            .iter()
            .map(series)
            .chain([("kind=\"pool_item\"".to_owned(), in_pools as f64)])
            .collect(),
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are doubles")]
fn gauges(status: &Status, ready: bool) -> Vec<Gauge> {
    let flag = |value: bool| f64::from(u8::from(value));
    let index = |value: Option<Index>| value.map_or(-1.0, |index| index.0 as f64);
    let label = |node: NodeId| format!("node=\"{node}\"");
    let peers = |value: fn(&PeerStatus) -> Option<f64>| {
        status
            .peers
            .iter()
            .filter_map(|peer| Some((label(peer.node), value(peer)?)))
            .collect()
    };
    vec![
        Gauge::single(
            "is_leader",
            "1 if this replica is the leader and reaches a majority, otherwise 0",
            flag(status.role == Role::Leader),
        ),
        Gauge::single(
            "is_ready",
            "1 if this replica is ready, as reported by /readyz, otherwise 0",
            flag(ready),
        ),
        Gauge::single(
            "has_leader",
            "1 if this replica is or reaches a leader that has a majority, otherwise 0",
            flag(status.leadership.leader.is_some()),
        ),
        Gauge::single(
            "term",
            "Highest Raft term that this replica has seen",
            status.leadership.term.0 as f64,
        ),
        Gauge::single(
            "log_last_index",
            "Index of the last log entry; -1 if there is none",
            index(status.last_log),
        ),
        Gauge::single(
            "log_committed_index",
            "Index of the last entry known to be committed; -1 if there is none",
            index(status.committed),
        ),
        Gauge::single(
            "log_applied_index",
            "Index of the last applied entry; -1 if there is none",
            index(status.applied),
        ),
        Gauge::single(
            "log_snapshot_index",
            "Index of the last entry in the newest snapshot; -1 if there is none",
            index(status.snapshot),
        ),
        Gauge::single(
            "log_flush_p50_seconds",
            "Median duration of recent log flushes",
            status.flush_p50.as_secs_f64(),
        ),
        Gauge::single(
            "log_flush_p99_seconds",
            "99th percentile of the duration of recent log flushes",
            status.flush_p99.as_secs_f64(),
        ),
        Gauge::single(
            "revision",
            "Current revision of the coordinator metadata",
            status.revision.0 as f64,
        ),
        Gauge::single(
            "feature_level",
            "The cluster's feature level",
            f64::from(status.feature_level),
        ),
        Gauge::single(
            "collections",
            "Number of collections in all databases",
            status.collections as f64,
        ),
        Gauge::single(
            "partitions",
            "Number of partitions in all collections",
            status.partitions as f64,
        ),
        Gauge::single(
            "sessions",
            "Number of live worker sessions",
            status.sessions as f64,
        ),
        Gauge::single(
            "watchers",
            "Number of metadata watchers on this replica",
            status.watchers as f64,
        ),
        Gauge::single(
            "boots",
            "Number of times the data directory has been opened",
            status.boot_count as f64,
        ),
        Gauge {
            name: "peer_linked",
            help: "1 if the liveness link to the peer is up, otherwise 0",
            values: peers(|peer| Some(f64::from(u8::from(peer.linked)))),
        },
        Gauge {
            name: "peer_round_trip_seconds",
            help: "Median round-trip time on the liveness link to the peer",
            values: peers(|peer| peer.round_trip.map(|took| took.as_secs_f64())),
        },
        Gauge {
            name: "peer_matched_index",
            help: "Index of the last entry known to be replicated to the peer; reported by the leader only",
            values: peers(|peer| peer.matched.map(|matched| matched.0 as f64)),
        },
        Gauge::single(
            "leader_change_seconds",
            "Duration of the last leader change, as seen by this replica",
            status
                .last_change
                .as_ref()
                .map_or(0.0, |change| change.took.as_secs_f64()),
        ),
    ]
}
