//! Blocks a restarting replica while its data directory may be a copy.
//!
//! A blocked replica runs no Raft, and neither opens nor accepts liveness (crash detection) links. So it
//! cannot vote or lead, and no peer learns its address. It may start when its address in the membership leads
//! to this process or a member [accepts its move](crate::replica::addresses), and its peers know neither of
//! another process with its identity nor of log entries that it has lost or that contradict its own.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use futures_util::stream::FuturesUnordered;
use quorate_format::raft::{Membership, RaftMetadata};
use quorate_store::{EntryKind, StoreError};
use quorate_types::limits::APPEND_BYTES_MAX;
use quorate_types::{Member, NodeId};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Bootstrap, ROUND_PAUSE, readded};
use crate::base::fault::Fault;
use crate::base::profile::Timing;
use crate::consensus::membership::copy_check::{CopyCheckResult, CopyError, DataDirCopyCheck};
use crate::consensus::transport::caller::Caller;
use crate::consensus::transport::identify::{PeerIdentity, identify_peer};
use crate::consensus::transport::peers::dial;
use crate::consensus::transport::wire::LogMark;
use crate::consensus::transport::wire::locate_request::Purpose;
use crate::recover::applied_membership;
use crate::replica::addresses::advice;
use crate::replica::addresses::locator::{Locator, Responder};

const ADDRESS_RETRY: Duration = Duration::from_secs(1);
/// Behind NAT, a member calls within this time, and advice to change the address would be wrong.
const ADVICE_AFTER: Duration = Duration::from_secs(2);
/// The least time that the peers get to respond. One that is down delays the start by this much.
const PEER_TIMEOUT_MIN: Duration = Duration::from_millis(250);
/// Slow peers get this long while a majority may still differ, because only a finding at startup leads to a repair.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct CopyGate<'a> {
    /// The replica's startup state: its name, configured addresses and reason for not being ready.
    pub(crate) bootstrap: &'a Bootstrap,
    /// Holds this replica's identity (`me`), and decides from the peers' records whether it is a copy.
    pub(crate) check: &'a DataDirCopyCheck,
    pub(crate) locator: &'a Locator,
    pub(crate) timing: Timing,
}

impl CopyGate<'_> {
    /// Returns `None` when the replica may take part in its cluster. Returns the reason if this is the member's
    /// own process, but its data directory must not be used. Never returns in any other process.
    pub(crate) async fn block_if_copy(&self) -> Result<Option<String>, Fault> {
        quorate_types::planted_bug!(CopyAccepted => return Ok(None);); // A bug that only tests can inject.
        let node = self.check.me.node;
        let Some(Membership { configs, members }) = self.stored_membership().await.map_err(Fault::Store)?
        else {
            return Ok(None);
        };
        let voters = configs.into_iter().flatten().collect();
        let (own, peers): (Vec<_>, Vec<_>) = members.into_iter().partition(|member| member.node == node);
        // Skip the check in two cases. A replica that is not a member yet dials no peer. A sole member has no
        // peer to disturb, and no peer that could update its address.
        let Some(own) = own.first().filter(|_| !peers.is_empty()) else {
            return Ok(None);
        };
        let reached = tokio::select! {
            biased;
            reached = self.wait_until_reachable(own, &peers, &voters) => reached,
            () = self.wait_for_member_call() => Ok(()),
        };
        let checked = match reached {
            Ok(()) => self.check_with_peers(own, &peers, &voters).await,
            blocked => blocked,
        };
        let Err(copied) = checked else {
            return Ok(None);
        };
        // No member may follow this process to its address.
        self.locator.moved_from.send_replace(None);
        self.report_blocked(copied.to_string());
        match copied {
            CopyError::Duplicate => pending().await,
            CopyError::RolledBack { .. }
            | CopyError::Diverged
            | CopyError::Readded
            | CopyError::RestoredAgain => Ok(Some(copied.to_string())),
        }
    }

    fn caller(&self) -> Caller {
        let me = self.check.me;
        Caller {
            cluster: me.cluster,
            from: me.node,
            to: me.node,
            boot: me.boot,
            incarnation: self.check.store.facts().incarnation,
        }
    }

    async fn wait_until_reachable(
        &self,
        own: &Member,
        peers: &[Member],
        voters: &BTreeSet<NodeId>,
    ) -> Result<(), CopyError> {
        let (address, configured) = (&own.peer_address, &self.locator.own.peer_address);
        let began = Instant::now();
        let problem = format!(
            "this replica is not at its address in the membership, so it takes no part in the cluster: it is \
             configured as {configured}, and the membership has {address}"
        );
        loop {
            let responder = self.locator.responder(self.caller(), address).await;
            let may_have_moved = responder == Responder::Unknown;
            self.locator
                .moved_from
                .send_replace(may_have_moved.then(|| address.clone()));
            match responder {
                Responder::ThisProcess => return Ok(()),
                Responder::OtherCopy => {
                    self.report_blocked(format!(
                        "{problem}, where another process with its identity responded. If it has moved, stop that \
                         process and restart this one. {}",
                        advice::IF_COPIED
                    ));
                    return pending().await;
                }
                Responder::Unknown => {
                    let (advice, responses) = join(
                        self.call_peers_for_advice(own, peers, voters),
                        self.identify_all(peers),
                    )
                    .await;
                    self.check_not_readded(&responses).await?;
                    if began.elapsed() >= ADVICE_AFTER {
                        self.report_blocked(format!("{problem}. {advice}"));
                    }
                }
            }
            sleep(ADDRESS_RETRY).await;
        }
    }

    /// The calls also release the peers that cannot reach their own addresses, and wait as this replica does.
    async fn call_peers_for_advice(
        &self,
        own: &Member,
        peers: &[Member],
        voters: &BTreeSet<NodeId>,
    ) -> String {
        let (locator, me) = (self.locator, self.caller());
        let reached = peers
            .iter()
            .map(|peer| async move { Some((peer, locator.at_member_address(me, peer).await?)) });
        let (mut all_voters, learners): (Vec<_>, Vec<_>) = peers
            .iter()
            .chain([own])
            .partition(|member| voters.contains(&member.node));
        all_voters.sort_by_key(|voter| voter.node);
        let moved = all_voters.iter().map(|voter| async move {
            let found = locator.at_new_address(me, voter, Purpose::Query).await;
            found.filter(|found| !found.moved_from.is_empty() && !found.move_accepted)
        });
        let (reached, moved) = join(join_all(reached), join_all(moved)).await;
        let reached: Vec<_> = reached.into_iter().flatten().collect();
        let moved: Option<Vec<_>> = moved.into_iter().collect();
        let moved = moved.filter(|_| reached.is_empty());
        advice::for_waiting_replica(
            own,
            &locator.own.peer_address,
            &reached,
            moved.as_deref(),
            &learners,
        )
    }

    /// Returns when a member has called this replica. Then the address in the current membership leads here, after
    /// `member update` or through NAT, or the member has accepted this replica's move.
    async fn wait_for_member_call(&self) {
        let is_for_me = |call: &Option<Caller>| call.is_some_and(|caller| caller.to == self.check.me.node);
        let _ = self.bootstrap.early_call.subscribe().wait_for(is_for_me).await;
    }

    /// Fails if the peers know that this directory is a copy. The check is not repeated: otherwise the copy
    /// would take the original's place whenever the original restarts.
    async fn check_with_peers(
        &self,
        own: &Member,
        peers: &[Member],
        voters: &BTreeSet<NodeId>,
    ) -> Result<(), CopyError> {
        let logs = &self.check.logs;
        let mark = logs.latest_mark().await;
        loop {
            let requested = Instant::now();
            let comparisons = self.compare_logs(peers, voters, mark);
            let (responses, _) = join(self.identify_all(peers), comparisons).await;
            self.check_not_readded(&responses).await?;
            let reported = Vec::from_iter(responses.iter().flat_map(|peer| peer.members.clone()));
            if let Some(copied) = self.check.restored_again(std::slice::from_ref(own), &reported) {
                return Err(copied);
            }
            let records: Vec<_> = responses.into_iter().flat_map(|peer| peer.records).collect();
            match self.check.evaluate(&records, requested) {
                CopyCheckResult::NoCopy if logs.differs_from_majority(voters) => {
                    return Err(CopyError::Diverged);
                }
                CopyCheckResult::NoCopy => break,
                CopyCheckResult::Undecided => sleep(ROUND_PAUSE).await,
                CopyCheckResult::Copy(copied) => return Err(copied),
            }
        }
        logs.start_mark.send_replace(mark);
        Ok(())
    }

    fn peer_timeout(&self) -> Duration {
        self.timing.election_min.max(PEER_TIMEOUT_MIN)
    }

    async fn compare_logs(&self, peers: &[Member], voters: &BTreeSet<NodeId>, mark: Option<LogMark>) {
        let began = Instant::now();
        let mut comparisons: FuturesUnordered<_> =
            peers.iter().map(|peer| self.compare_log(peer, mark)).collect();
        let mut may_differ = voters.clone();
        may_differ.remove(&self.check.me.node);
        loop {
            let limit = match may_differ.len() * 2 > voters.len() {
                true => MAJORITY_TIMEOUT.max(self.peer_timeout()),
                false => self.peer_timeout(),
            };
            let Ok(Some(peer)) = timeout_at(began + limit, comparisons.next()).await else {
                return;
            };
            if !self.check.logs.differs_from(peer) {
                may_differ.remove(&peer);
            }
        }
    }

    async fn compare_log(&self, peer: &Member, mark: Option<LogMark>) -> NodeId {
        if let (Some(mark), Ok(mut client)) = (mark, dial(&peer.peer_address, &self.locator.network)) {
            let response = client.compare_log(self.caller().request(peer.node, mark)).await;
            self.check.logs.evaluate(peer.node, response).await;
        }
        peer.node
    }

    /// The responses of those `peers` that belong to this replica's cluster.
    async fn identify_all(&self, peers: &[Member]) -> Vec<PeerIdentity> {
        let requests = peers.iter().map(|peer| {
            let request = identify_peer(&peer.name, &peer.peer_address, &self.locator.network);
            timeout(self.peer_timeout(), request)
        });
        let responses = join_all(requests).await.into_iter().flatten().flatten();
        responses
            .filter(|peer| peer.cluster == Some(self.check.me.cluster))
            .collect()
    }

    async fn check_not_readded(&self, peers: &[PeerIdentity]) -> Result<(), CopyError> {
        let Locator { own, network, .. } = self.locator;
        match readded::is_confirmed(self.check.me, &own.peer_address, peers, network).await {
            true => Err(CopyError::Readded),
            false => Ok(()),
        }
    }

    /// Reports the reason in the log and in `/readyz`.
    fn report_blocked(&self, why: String) {
        if self.bootstrap.wait_reason.send_replace(why.clone()) != why {
            tracing::warn!("{why}");
        }
    }

    /// The latest membership in the data directory. The applied membership is used if it has this replica's
    /// configured address. Otherwise the log is searched, because it can hold a newer membership, for example
    /// after a crash during replay.
    async fn stored_membership(&self) -> Result<Option<Membership>, StoreError> {
        let store = &self.check.store;
        let memberships = store.facts().memberships;
        let mut stored = applied_membership(&memberships, store.snapshot().as_ref());
        let is_here = |member: &Member| {
            member.node == self.check.me.node && self.locator.is_configured(&member.peer_address)
        };
        if stored.iter().flat_map(|stored| &stored.members).any(is_here) {
            return Ok(stored);
        }
        let mut next = 0;
        loop {
            let entries = store.read(next, u64::MAX, APPEND_BYTES_MAX).await?;
            let Some(last) = entries.last() else {
                return Ok(stored);
            };
            next = last.position.index.0 + 1;
            let latest = entries.iter().rfind(|entry| entry.kind == EntryKind::Membership);
            // Skip an entry that cannot be decoded. Raft reports it when it starts.
            if let Some(Ok(membership)) = latest.map(|entry| Membership::decode(&entry.payload)) {
                stored = Some(membership);
            }
        }
    }
}
