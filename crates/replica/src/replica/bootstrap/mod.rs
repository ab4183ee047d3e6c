//! Finds this replica's cluster and node id: in its data directory, by forming a cluster, or by joining one.
//!
//! A replica with an empty directory asks every listed peer. It forms a cluster only if all of them are empty
//! and have the same list; each then computes the same members and cluster id. If a peer's membership already
//! has this directory's random id (its incarnation), the replica takes that member's node id. Otherwise it
//! joins under a new one.
//!
//! The list may name only a part of a cluster that has grown. So a replica also forms no cluster if it knows
//! of members of an existing one ([`survivors`]), which dial it or are found among the other pods of its
//! [`stateful_set`].
//!
//! A replica with data reports its cluster from the moment it starts. Otherwise two wiped replicas could form
//! a new cluster with it. It stops if a majority of its list belongs to other clusters. If the power failed
//! between saving the identity and the first entry, the cluster is formed again, with the same result. The
//! [`copy_gate`] blocks a replica whose directory is a copy.

pub(crate) mod cluster_check;
pub(crate) mod copy_gate;
pub(crate) mod decide;
pub(crate) mod first_entry;
mod join;
mod readded;
pub(crate) mod repair;
mod stateful_set;
mod survivors;
pub(crate) mod torn_write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_host::{Network, entropy};
use quorate_store::{Identity as StoredIdentity, Store};
use quorate_types::{BootId, ClusterId, Incarnation, Member, MemberName, NodeId, Term};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::MetadataMap;

use super::addresses::advice::is_loopback;
use super::components::Components;
use crate::base::config::{MemberConfig, ReplicaConfig};
use crate::base::fault::Fault;
use crate::consensus::liveness::ProcessIdentity;
use crate::consensus::liveness::listener::OnDialBeforeJoin;
use crate::consensus::transport::caller::Caller;
use crate::consensus::transport::identify::{PeerIdentity, PeerPoller};
use crate::consensus::transport::{convert, wire};
use crate::recover::applied_members;
use cluster_check::{ClusterCheck, check_cluster, check_restored_members};
use decide::{Decision, StartPlan, ThisReplica, check_owner, decide, may_rename, member, names};
use join::{JoinRequest, NotJoined};
use stateful_set::{DNS_CACHE_MAX, PodScan, StatefulSet};
use survivors::Survivors;

const ROUND_PAUSE: Duration = Duration::from_millis(100);
const CLUSTER_CHECK_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause between two rounds that ask the unlisted pods of a StatefulSet, which takes many DNS lookups.
const POD_SCAN_PAUSE: Duration = Duration::from_secs(1);
/// Empty replicas wait this long for the members of an existing cluster, whose liveness links redial within
/// 375 ms.
const EXISTING_CLUSTER_WAIT: Duration = Duration::from_millis(400);
const UNASSIGNED_NODE_ID: NodeId = NodeId(0);
const LOG_EVERY: Duration = Duration::from_secs(5);
/// How long a vote request may wait for this replica to become part of a cluster. It is enough for one round
/// of asking the peers and an fsync. The candidate gives up earlier, and retries.
const VOTE_HOLD_MAX: Duration = Duration::from_millis(500);

/// The state of forming or joining a cluster. Once that is done, it also holds the running [`Components`].
pub(crate) struct Bootstrap {
    name: MemberName,
    /// It changes when a [`repair`] sets the directory's files aside.
    incarnation: watch::Sender<Incarnation>,
    boot: BootId,
    listed: Vec<MemberConfig>,
    join_only: bool,
    etcd_membership: bool, // Use etcd's rules: join only after `member add`, and allow renames.
    stateful_set: Option<StatefulSet>,
    survivors: Mutex<Survivors>,
    /// The cluster that the data directory belongs to, if any. It is known long before `components` is set.
    cluster: OnceLock<ClusterId>,
    components: OnceLock<Arc<Components>>,
    /// What this replica is waiting for. Empty once it is part of a cluster.
    wait_reason: watch::Sender<String>,
    /// True until this replica is part of a cluster, or an attempt to join an existing one has failed.
    is_starting: watch::Sender<bool>,
    /// A vote request arrived before this replica was part of a cluster, so the others have formed one.
    got_vote_request: AtomicBool,
    /// Ends the pause between two rounds of asking the peers.
    vote_request_arrived: Notify,
    /// The latest call from a member of the directory's cluster that arrived before Raft was started.
    early_call: watch::Sender<Option<Caller>>,
}

impl Bootstrap {
    /// `directory` is the stored identity, if any. Peers must see its cluster even while this replica starts.
    pub(crate) fn new(
        config: &ReplicaConfig,
        incarnation: Incarnation,
        directory: Option<&StoredIdentity>,
        boot: BootId,
    ) -> Arc<Self> {
        Arc::new(Self {
            name: config.name.clone(),
            incarnation: watch::Sender::new(incarnation),
            boot,
            listed: config.listed.clone(),
            join_only: config.joins,
            etcd_membership: config.etcd_membership,
            stateful_set: StatefulSet::from_config(config),
            survivors: Mutex::default(),
            cluster: directory.map_or_else(OnceLock::new, |directory| directory.cluster.into()),
            components: OnceLock::new(),
            wait_reason: watch::Sender::new("starting".to_owned()),
            is_starting: watch::Sender::new(true),
            got_vote_request: AtomicBool::new(false),
            vote_request_arrived: Notify::new(),
            early_call: watch::Sender::new(None),
        })
    }

    pub(crate) fn name(&self) -> &MemberName {
        &self.name
    }

    fn incarnation(&self) -> Incarnation {
        *self.incarnation.borrow()
    }

    /// Fails if the directory, which knows of `members`, belongs to another replica.
    fn check_directory(
        &self,
        directory: StoredIdentity,
        members: &[Member],
    ) -> Result<StoredIdentity, Fault> {
        match self.etcd_membership && may_rename(&self.name, &directory, &self.listed, members) {
            true => Ok(directory),
            false => check_owner(&self.name, directory),
        }
    }

    /// Whether this replica responds to a peer that calls it `name`. With etcd's rules, a member's name can
    /// change, and the names in the list of a joining replica do not matter.
    pub(crate) fn responds_to(&self, name: &str) -> bool {
        let is_in_membership = |components: &Arc<Components>| {
            let own = components.consensus.member(components.identity.node);
            own.is_some_and(|own| own.name.as_str() == name)
        };
        name == self.name.as_str()
            || self.etcd_membership && self.cluster.get().is_some()
            || self.components().is_some_and(is_in_membership)
    }

    pub(crate) fn components(&self) -> Option<&Arc<Components>> {
        self.components.get()
    }

    pub(crate) fn wait_reason(&self) -> watch::Receiver<String> {
        self.wait_reason.subscribe()
    }

    pub(crate) fn is_starting(&self) -> watch::Receiver<bool> {
        self.is_starting.subscribe()
    }

    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        // Set once: a directory never changes its cluster.
        let _ = self.cluster.set(cluster);
    }

    pub(crate) fn set_components(&self, components: Arc<Components>) {
        let _ = self.components.set(components);
        self.wait_reason.send_replace(String::new());
        self.is_starting.send_replace(false);
    }

    /// Records a peer's call that arrives before Raft runs. The [`copy_gate`] uses it in its check.
    pub(crate) fn record_early_call(&self, metadata: &MetadataMap) {
        if self.components().is_none()
            && let Ok(caller) = Caller::read(metadata)
            && self.cluster.get() == Some(&caller.cluster)
        {
            self.early_call.send_replace(Some(caller));
        }
    }

    /// Delays a vote request briefly, until this replica is part of a cluster. The initial members finish
    /// bootstrapping at different times, and the first candidate must not lose its election because of that.
    pub(crate) async fn delay_early_vote_request(&self) {
        if self.components().is_some() {
            return;
        }
        self.got_vote_request.store(true, Ordering::Relaxed);
        self.vote_request_arrived.notify_one();
        let mut wait_reason = self.wait_reason();
        // After a timeout, the caller finds no components and reports that.
        let _ = timeout(VOTE_HOLD_MAX, wait_reason.wait_for(String::is_empty)).await;
    }

    pub(crate) fn got_vote_request(&self) -> bool {
        self.got_vote_request.load(Ordering::Relaxed)
    }

    /// The liveness listener's callback for members that connect before this replica has a cluster.
    pub(crate) fn on_dial_before_join(self: &Arc<Self>) -> OnDialBeforeJoin {
        let bootstrap = Arc::clone(self);
        Arc::new(move |member: ProcessIdentity, source| {
            bootstrap
                .survivors()
                .record_dial(member.cluster, member.node, source);
        })
    }

    fn survivors(&self) -> MutexGuard<'_, Survivors> {
        self.survivors.lock()
    }

    pub(crate) fn identify(&self) -> wire::IdentifyResponse {
        let own = self.listed.iter().find(|listed| listed.name == self.name);
        let mut identity = wire::IdentifyResponse {
            client_address: own.map(|own| own.client_address.clone()).unwrap_or_default(),
            name: self.name.to_string(),
            incarnation: self.incarnation().to_bytes().to_vec().into(),
            boot: self.boot.to_bytes().to_vec().into(),
            listed: names(&self.listed),
            cluster_id: match self.cluster.get() {
                Some(cluster) => cluster.to_bytes().to_vec().into(),
                None => bytes::Bytes::new(),
            },
            ..Default::default()
        };
        if let Some(components) = self.components() {
            let latest = components.consensus.latest_members();
            let members = latest.members.iter();
            identity.members = members
                .map(|(member, is_voter)| convert::to_member(member, *is_voter))
                .collect();
            let nodes = latest.members.iter().map(|(member, _)| member.node);
            let records = components.consensus.member_records(nodes);
            identity.records = records.into_iter().map(Into::into).collect();
            identity.members_index = latest.index;
            identity.members_settled = latest.is_committed;
            identity.intact_leader = components.leadership.borrow().serving
                && !components.store.scrub().is_some_and(|scrub| scrub.is_displaced());
            if identity.intact_leader {
                identity.unstarted = readded::unstarted(
                    &components.applied_state.image(),
                    latest.members.iter().map(|(member, _)| member),
                );
            }
            for (node, ip) in components.consensus.peer_table.peer_ips.verified_ips() {
                let (node, ip) = (node.0, ip.to_string());
                identity.locations.push(wire::Location { node, ip });
            }
        }
        if self.cluster.get().is_none() {
            let seen = self.survivors().clusters().into_iter();
            identity.seen_clusters = seen.map(|cluster| cluster.to_bytes().to_vec().into()).collect();
        }
        identity
    }

    /// Finds this replica's cluster and node id, waiting as long as it takes.
    pub(crate) async fn find_cluster(
        &self,
        store: &dyn Store,
        network: &Arc<dyn Network>,
    ) -> Result<StartPlan, Fault> {
        let store_metadata = || store.facts();
        let members = || applied_members(&store_metadata().memberships, store.snapshot().as_ref());
        let directory = store_metadata()
            .identity
            .map(|directory| self.check_directory(directory, &members()))
            .transpose()?;
        if let Some(directory) = &directory
            && has_raft_state(store)
        {
            check_restored_members(directory.node, &members(), self.listed.len())?;
            return Ok(StartPlan {
                identity: directory.clone(),
                founders: None,
            });
        }
        if self.join_only && self.listed_peers().next().is_none() {
            let why = "the data directory belongs to no cluster, and no member is listed to join; list this replica and \
                       the members of its cluster";
            return Err(Fault::Formation { why: why.to_owned() });
        }
        let me = ThisReplica {
            name: &self.name,
            incarnation: self.incarnation(),
            join_only: self.join_only,
            directory: directory.as_ref(),
        };
        let started = Instant::now();
        let (mut all_empty_since, mut log_at) = (None, started);
        let mut poller = PeerPoller::new(network, self.cluster.get().copied());
        loop {
            let (mut responses, missing) = self.ask_peers(&mut poller).await;
            let is_new = directory.is_none() && responses.values().all(|response| response.cluster.is_none());
            all_empty_since =
                (is_new && missing.is_empty()).then(|| all_empty_since.unwrap_or_else(Instant::now));
            let all_empty_for = all_empty_since.map(|since: Instant| since.elapsed());
            let scan = match &self.stateful_set {
                // Ask the unlisted pods even if a listed pod stays down, because one of them may hold a
                // cluster that was recovered from its data.
                Some(set) if is_new && (missing.is_empty() || started.elapsed() > DNS_CACHE_MAX) => {
                    set.scan(network).await
                }
                _ => PodScan::default(),
            };
            self.record_responses(&scan, &mut responses);
            let decision = decide(&me, &self.listed, &responses, &missing);
            let is_joining = self.join_only || matches!(decision, Decision::Join(_));
            let why = match decision {
                Decision::Start(plan) => match self.reason_to_wait(&plan, &responses, &scan, all_empty_for) {
                    Some(why) => why,
                    None => return Ok(plan),
                },
                Decision::Wait(why) => why,
                Decision::Join(cluster) => match self.join(cluster, &responses, network).await {
                    Ok(plan) => return Ok(plan),
                    Err(NotJoined::Waiting(why)) => why,
                    Err(NotJoined::NotAdded) => return Err(self.not_added()),
                },
            };
            if is_joining {
                self.is_starting.send_replace(false);
            }
            if Instant::now() >= log_at {
                tracing::info!("{why}");
                log_at = Instant::now() + LOG_EVERY;
            }
            self.wait_reason
                .send_if_modified(|old| std::mem::replace(old, why.clone()) != why);
            let pause = if scan.is_empty() {
                ROUND_PAUSE
            } else {
                POD_SCAN_PAUSE
            };
            let pause = pause.mul_f64(0.5 + entropy::random_fraction());
            let _ = timeout(pause, self.vote_request_arrived.notified()).await;
        }
    }

    /// As etcd does, the replica exits: deployment scripts assume that a running process is a member.
    fn not_added(&self) -> Fault {
        let why = format!(
            "the cluster has no member with the peer address {address}; run `etcdctl member add {} --peer-urls URL` \
             with exactly this address, and then start this replica again",
            self.name,
            address = self.own_config().peer_address,
        );
        Fault::Formation { why }
    }

    /// Records all responses, and adds those of unlisted pods that belong to a cluster to `responses`.
    fn record_responses(&self, scan: &PodScan, responses: &mut BTreeMap<MemberName, PeerIdentity>) {
        let mut survivors = self.survivors();
        for (name, response) in responses.iter().chain(&scan.responses) {
            survivors.record_response(name, response);
        }
        let members = scan.responses.iter().filter(|(_, pod)| pod.cluster.is_some());
        responses.extend(members.map(|(name, pod)| (name.clone(), pod.clone())));
    }

    /// Why this replica must not use `plan` yet. `all_empty_for` is how long all listed replicas have
    /// had empty data directories, if they do.
    fn reason_to_wait(
        &self,
        plan: &StartPlan,
        responses: &BTreeMap<MemberName, PeerIdentity>,
        scan: &PodScan,
        all_empty_for: Option<Duration>,
    ) -> Option<String> {
        // Without initial members, the cluster is already running, so there is no reason to wait.
        plan.founders.as_ref()?;
        let reason_to_wait = self.survivors().reason_to_wait(plan.identity.cluster, responses);
        reason_to_wait.or_else(|| {
            let waited = all_empty_for?;
            let is_early = waited < EXISTING_CLUSTER_WAIT && !self.is_standalone();
            let early = || "checking for an existing cluster before forming a new one".to_owned();
            scan.reason_to_wait(waited).or_else(|| is_early.then(early))
        })
    }

    /// Whether this is a single replica that no other host can dial, as in development.
    fn is_standalone(&self) -> bool {
        matches!(&self.listed[..], [only] if is_loopback(&only.liveness_address))
    }

    /// The responses of the listed peers, and a description of each peer that gave none.
    async fn ask_peers(
        &self,
        poller: &mut PeerPoller<'_>,
    ) -> (BTreeMap<MemberName, PeerIdentity>, Vec<String>) {
        let (mut responses, mut missing) = (BTreeMap::new(), Vec::new());
        for peer in self.listed_peers() {
            match poller.identify(&peer.name, &peer.peer_address).await {
                Ok(response) => _ = responses.insert(peer.name.clone(), response),
                Err(why) => missing.push(format!("{} ({why})", peer.name)),
            }
        }
        (responses, missing)
    }

    pub(crate) fn own_config(&self) -> &MemberConfig {
        let own = self.listed.iter().find(|listed| listed.name == self.name);
        own.expect("a checked list names the replica itself")
    }

    fn listed_peers(&self) -> impl Iterator<Item = &MemberConfig> {
        self.listed.iter().filter(|peer| peer.name != self.name)
    }

    /// Asks to join `cluster`. The peers that responded as its members redirect to the leader.
    async fn join(
        &self,
        cluster: ClusterId,
        responses: &BTreeMap<MemberName, PeerIdentity>,
        network: &Arc<dyn Network>,
    ) -> Result<StartPlan, NotJoined> {
        let request = JoinRequest {
            cluster,
            applicant: member(UNASSIGNED_NODE_ID, self.own_config(), self.incarnation()),
            must_be_added: self.etcd_membership,
            network,
        };
        let mut contacts: Vec<_> = self
            .listed_peers()
            .map(|peer| (peer.name.clone(), peer.peer_address.clone()))
            .collect();
        if let Some(set) = &self.stateful_set {
            contacts.extend(set.unlisted.clone());
        }
        contacts.retain(|(name, _)| {
            responses
                .get(name)
                .is_some_and(|response| response.cluster == Some(cluster))
        });
        let node = request.send(&contacts).await?;
        tracing::info!(%cluster, node = node.0, "joined a running cluster as a learner");
        Ok(StartPlan {
            identity: StoredIdentity {
                cluster,
                node,
                incarnation: self.incarnation(),
                name: self.name.clone(),
            },
            founders: None,
        })
    }

    /// Asks the listed peers for their cluster until a majority is known. Returns a fault if that is not
    /// `own_cluster`. Otherwise a replica that got the directory of a replica of the same name in another
    /// cluster would wait for votes forever.
    pub(crate) async fn check_peers_cluster(
        &self,
        own_cluster: ClusterId,
        network: &Arc<dyn Network>,
    ) -> Option<Fault> {
        let (mut pause, mut poller) = (ROUND_PAUSE, PeerPoller::new(network, Some(own_cluster)));
        let mut warned = BTreeSet::new();
        loop {
            let mut responses = BTreeMap::new();
            for peer in self.listed_peers() {
                if let Ok(response) = poller.identify(&peer.name, &peer.peer_address).await
                    && let Some(cluster) = response.cluster
                {
                    if cluster != own_cluster && warned.insert(&peer.name) {
                        tracing::warn!(
                            peer = %peer.name,
                            %cluster,
                            %own_cluster,
                            "a listed replica belongs to another cluster; correct the list, or stop the replica \
                             that has the wrong data and start it on an empty directory"
                        );
                    }
                    responses.insert(peer.name.clone(), cluster);
                }
            }
            match check_cluster(own_cluster, self.listed.len(), &responses) {
                ClusterCheck::Ours => return None,
                ClusterCheck::Foreign(why) => return Some(Fault::Formation { why }),
                ClusterCheck::Unknown => {}
            }
            sleep(pause.mul_f64(0.5 + entropy::random_fraction())).await;
            pause = (pause * 2).min(CLUSTER_CHECK_PAUSE_MAX);
        }
    }
}

fn has_raft_state(store: &dyn Store) -> bool {
    let log = store.log_state();
    let has_voted = log.vote.is_some_and(|vote| vote.term > Term(0));
    has_voted || log.last.is_some() || store.snapshot().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::profile::Profile;

    #[test]
    fn a_directory_with_a_cluster_never_looks_empty() {
        let name = MemberName::new("a").expect("a good name");
        let config = ReplicaConfig {
            profile: Profile::Lan,
            ..ReplicaConfig::new(name.clone(), Vec::new())
        };
        let incarnation = Incarnation(7);
        let empty = Bootstrap::new(&config, incarnation, None, BootId(1));
        assert!(empty.identify().cluster_id.is_empty());
        empty.set_cluster(ClusterId(5));
        assert_eq!(empty.identify().cluster_id[..], ClusterId(5).to_bytes());

        let directory = StoredIdentity {
            cluster: ClusterId(6),
            node: NodeId(1),
            incarnation,
            name,
        };
        let starting = Bootstrap::new(&config, incarnation, Some(&directory), BootId(2));
        let identity = starting.identify();
        assert_eq!(identity.cluster_id[..], ClusterId(6).to_bytes());
        assert!(
            identity.members.is_empty(),
            "the replica knows no members before its log is read"
        );
    }
}
