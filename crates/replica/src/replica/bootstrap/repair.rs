//! Repairs a damaged or outdated data directory before Raft starts: the replica drops a torn write, or joins
//! as a new learner and then sets its files aside. Until either is safe, it waits and changes nothing. The
//! argument is in `docs/safety.md`.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_host::{Network, entropy};
use quorate_store::{Damage, Identity, OpenError, Repair};
use quorate_types::text::shell_word;
use quorate_types::{Incarnation, Member, MemberName, NodeId, Term, format_error_chain};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::decide::member;
use super::join::{JoinRequest, NotJoined};
use super::survivors::QUORUM_LOSS_ADVICE;
use super::torn_write::{membership_of, term_after_drop, torn_report};
use super::{Bootstrap, UNASSIGNED_NODE_ID};
use crate::base::config::ReplicaConfig;
use crate::base::damage::DamageStatus;
use crate::base::fault::Fault;
use crate::consensus::membership::copy_check::{CopyError, PREVIOUS_RUN_GONE_AFTER};
use crate::consensus::transport::caller::Caller;
use crate::consensus::transport::identify::identify_peer;
use crate::consensus::transport::moves::Moves;
use crate::consensus::transport::{peers, wire};
use crate::replica::addresses::advice;
use crate::replica::addresses::locator::{Locator, Responder};

/// A replica does not rejoin while it keeps this many earlier sets of files, so a bad disk cannot loop.
const KEPT_MAX: usize = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(250);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const NO_MAJORITY: &str = "it repairs itself once the other replicas have a leader, so start them. If most data \
    directories are damaged or lost, stop all replicas, and run `quorate recover --force-new-cluster --salvage` with \
    the --name and --data-dir of each, which shows what it would keep";

type Contacts = [(MemberName, String)];

/// Whether a replica can repair `damage` by itself, or has peers that it can wait for.
#[must_use]
pub fn may_repair(config: &ReplicaConfig, damage: &Damage) -> bool {
    let has_peers = membership_of(damage).is_some_and(|membership| membership.members.len() > 1);
    has_peers || config.listed.len() > 1 || torn_report(damage).is_some()
}

/// What the peers have reported in one round.
#[derive(Default)]
struct PeerView {
    /// The contacts that run Raft in the cluster.
    running: Vec<(MemberName, String)>,
    /// The latest membership that any of them has.
    members: Vec<Member>,
    /// The node id of the new incarnation in a committed membership.
    admitted: Option<NodeId>,
    /// A peer has a live link to a member that this replica would replace. A waiting replica has no links.
    has_other_process: bool,
}

/// `identity` has the directory's node id and the configured name.
fn is_own(member: &Member, identity: &Identity) -> bool {
    member.node == identity.node || member.name == identity.name
}

pub(crate) struct StartupRepair<'a> {
    pub(crate) bootstrap: &'a Bootstrap,
    pub(crate) store: &'a dyn Repair,
    pub(crate) network: &'a Arc<dyn Network>,
    pub(crate) locator: &'a Locator,
    pub(crate) moves: &'a Moves,
    pub(crate) started: Instant,
    pub(crate) status: &'a watch::Sender<DamageStatus>,
}

impl StartupRepair<'_> {
    pub(crate) async fn repair_damage(&self, damage: &Damage) -> Result<(), Fault> {
        let members = membership_of(damage)
            .map(|membership| membership.members)
            .unwrap_or_default();
        self.bootstrap
            .check_directory(damage.identity.clone(), &members)?;
        self.repair(&damage.what, &damage.identity, &members).await
    }

    /// Returns once the directory of `old` is usable. `what` is wrong with it, and it knows of `members`.
    /// Never returns in a clone of a running member.
    pub(crate) async fn repair(&self, what: &str, old: &Identity, members: &[Member]) -> Result<(), Fault> {
        self.status.send_modify(|status| status.is_waiting = true);
        let others: Vec<_> = members
            .iter()
            .filter(|member| !is_own(member, old))
            .cloned()
            .collect();
        let stored = others
            .iter()
            .map(|member| (member.name.clone(), member.peer_address.clone()));
        let listed = self
            .bootstrap
            .listed_peers()
            .map(|peer| (peer.name.clone(), peer.peer_address.clone()));
        let contacts = Vec::from_iter(stored.chain(listed).collect::<BTreeSet<_>>());
        let new = Identity {
            incarnation: Incarnation(entropy::random_u128()),
            name: self.bootstrap.name.clone(),
            ..old.clone()
        };
        let me = Caller {
            cluster: old.cluster,
            from: old.node,
            to: old.node,
            boot: self.bootstrap.boot,
            incarnation: old.incarnation,
        };
        loop {
            let uptime = self.started.elapsed();
            // An intact peer behind NAT starts, and reports its log, only after a member has called it.
            let calls = join_all(others.iter().map(|peer| self.locator.at_member_address(me, peer)));
            let (view, _) = join(self.ask_for_membership(&new, &contacts), calls).await;
            if view.has_other_process {
                if uptime >= PREVIOUS_RUN_GONE_AFTER {
                    // A clone that kept asking would replace the original when that restarts.
                    self.report_waiting(what, &CopyError::Duplicate.to_string());
                    return pending().await;
                }
                sleep(ROUND_PAUSE).await;
                continue;
            }
            if let Some(node) = view.admitted {
                tracing::warn!(
                    node = node.0,
                    cause = what,
                    "the others have committed without this replica, so it sets its files aside and rejoins"
                );
                self.bootstrap.incarnation.send_replace(new.incarnation);
                self.store
                    .set_aside(Identity { node, ..new })
                    .await
                    .map_err(failed)?;
                break;
            }
            if let Some(term) = self.ask_about_torn_write(old, &contacts).await {
                self.store.drop_torn_write(term).await.map_err(failed)?;
                break;
            }
            if let Err(why) = self.ask_to_join(me, &new, &view).await {
                self.report_waiting(what, &why);
            }
            sleep(ROUND_PAUSE).await;
        }
        self.status.send_modify(|status| {
            status.is_waiting = false;
            status.record_repair(what.to_owned());
        });
        Ok(())
    }

    fn report_waiting(&self, what: &str, why: &str) {
        let why = format!("{what}. This replica waits and has changed nothing: {why}");
        if self.bootstrap.wait_reason.send_replace(why.clone()) != why {
            tracing::warn!("{why}");
        }
    }

    async fn ask_for_membership(&self, new: &Identity, contacts: &Contacts) -> PeerView {
        let (mut view, mut latest_index) = (PeerView::default(), 0);
        quorate_types::planted_bug!(RepairWithoutMajority => return PeerView { admitted: Some(new.node), ..view };);
        let requests = contacts
            .iter()
            .map(|(name, address)| identify_peer(name, address, self.network));
        let responses = join_all(requests).await;
        for (contact, response) in contacts.iter().zip(responses) {
            if let Ok(peer) = response
                && peer.cluster == Some(new.cluster)
                && !peer.members.is_empty()
            {
                view.running.push(contact.clone());
                let own = peer
                    .members
                    .iter()
                    .find(|member| member.incarnation == new.incarnation);
                let admitted = own.filter(|_| peer.members_committed).map(|own| own.node);
                view.admitted = view.admitted.or(admitted);
                for own in peer.members.iter().filter(|member| is_own(member, new)) {
                    let mut records = peer.records.iter();
                    view.has_other_process |=
                        records.any(|record| record.node == own.node && record.live_boot.is_some());
                }
                if peer.members_index >= latest_index {
                    (view.members, latest_index) = (peer.members, peer.members_index);
                }
            }
        }
        view
    }

    async fn ask_about_torn_write(&self, old: &Identity, contacts: &Contacts) -> Option<Term> {
        let own = torn_report(&self.store.damage()?)?;
        let reports = join_all(contacts.iter().map(|(_, address)| self.report_from(address, old))).await;
        term_after_drop(&own, &Vec::from_iter(reports.into_iter().flatten()))
    }

    async fn report_from(&self, address: &str, old: &Identity) -> Option<wire::LogReport> {
        let request = wire::ReportLogRequest {
            cluster_id: old.cluster.to_bytes().to_vec().into(),
            node: old.node.0,
        };
        let mut client = peers::dial(address, self.network).ok()?;
        let response = timeout(REPORT_TIMEOUT, client.report_log(request)).await;
        Some(response.ok()?.ok()?.into_inner())
    }

    /// Keeps the member's addresses if they lead here, as a restart does. The configured ones may be private.
    async fn applicant(&self, me: Caller, new: &Identity, members: &[Member]) -> Member {
        for own in members.iter().filter(|member| member.name == new.name) {
            let call = *self.bootstrap.early_call.borrow();
            // A member that has accepted a move calls the new address.
            let was_called = call.is_some_and(|call| call.to == own.node) && !self.moves.contains(own.node);
            if was_called || self.locator.responder(me, &own.peer_address).await == Responder::ThisProcess {
                return Member {
                    node: UNASSIGNED_NODE_ID,
                    incarnation: new.incarnation,
                    ..own.clone()
                };
            }
        }
        member(UNASSIGNED_NODE_ID, &self.locator.own, new.incarnation)
    }

    fn not_added_advice(&self, new: &Identity, view: &PeerView) -> String {
        let (name, configured) = (&new.name, &self.locator.own.peer_address);
        match view.members.iter().find(|member| is_own(member, new)) {
            Some(own) if own.name != *name => {
                format!(
                    "it cannot be renamed before the repair; start it with the name {}",
                    own.name
                )
            }
            Some(own) => {
                let runs = |member: &&Member| view.running.iter().any(|(name, _)| *name == member.name);
                let via = view.members.iter().find(runs).unwrap_or(own);
                format!(
                    "it has not been reached at {}, its address in the membership. If it has moved, run `{}`",
                    own.peer_address,
                    advice::update_command(own, configured, &via.client_address, &view.members)
                )
            }
            None if self.bootstrap.etcd_membership => format!(
                "it is no longer a member; to make it one, run `etcdctl member add {name} --peer-urls {}`",
                shell_word(&format!("http://{configured}"))
            ),
            None => "it is no longer a member; to make it one, start it on another, empty data directory"
                .to_owned(),
        }
    }

    /// Fails with the reason to wait.
    async fn ask_to_join(&self, me: Caller, new: &Identity, view: &PeerView) -> Result<(), String> {
        let kept = self.store.kept().await;
        let kept_count = kept.len();
        self.status.send_modify(|status| status.kept = kept);
        if kept_count >= KEPT_MAX {
            return Err(format!(
                "it has rejoined {kept_count} times already; check its disk, and move the before-repair-* directories out of the data directory"
            ));
        }
        if self.store.missing_space().await > 0 {
            return Err("its disk has no space for a second copy of the data; enlarge the disk".to_owned());
        }
        let request = JoinRequest {
            cluster: new.cluster,
            applicant: self.applicant(me, new, &view.members).await,
            // The leader then rejects a removed member, and a copy at another address.
            must_be_added: true,
            network: self.network,
        };
        match request.send(&view.running).await {
            Ok(_) => Ok(()),
            Err(NotJoined::Waiting(why)) if why.is_empty() || why.ends_with(QUORUM_LOSS_ADVICE) => {
                Err(NO_MAJORITY.to_owned())
            }
            Err(NotJoined::Waiting(why)) => Err(why),
            Err(NotJoined::NotAdded) => Err(self.not_added_advice(new, view)),
        }
    }
}

fn failed(error: OpenError) -> Fault {
    let why = format!(
        "the data directory cannot be repaired: {}",
        format_error_chain(&error)
    );
    Fault::Formation { why }
}
