//! Blocks a restarting replica while its data directory may be a copy.
//!
//! A blocked replica runs no Raft, and neither opens nor accepts liveness (crash detection) links. So it
//! cannot vote or lead, and no peer learns its address. It may start when its address in the membership leads
//! to this process, and its peers know neither of another process with its identity nor of log entries that
//! it has lost.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_format::raft::{Membership, RaftMetadata};
use quorate_host::Network;
use quorate_store::{EntryKind, StoreError};
use quorate_types::Member;
use quorate_types::limits::APPEND_BYTES_MAX;
use tokio::time::{Instant, sleep, timeout};

use super::{Bootstrap, ROUND_PAUSE};
use crate::base::fault::Fault;
use crate::base::profile::Timing;
use crate::consensus::membership::copy_check::{CopyCheckResult, CopyError, DataDirCopyCheck};
use crate::consensus::transport::caller::Caller;
use crate::consensus::transport::identify::{MemberRecord, identify_peer};
use crate::recover::applied_members;

const ADDRESS_RETRY: Duration = Duration::from_secs(1);
/// The least time that the peers get to respond. One that is down delays the start by this much.
const PEER_TIMEOUT_MIN: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Responder {
    ThisProcess,
    /// Another process with this data directory's id (incarnation).
    OtherCopy,
    Unknown,
}

pub(crate) struct CopyGate<'a> {
    /// The replica's startup state: its name, configured addresses and reason for not being ready.
    pub(crate) bootstrap: &'a Bootstrap,
    /// Holds this replica's identity (`me`), and decides from the peers' records whether it is a copy.
    pub(crate) check: &'a DataDirCopyCheck,
    pub(crate) network: &'a Arc<dyn Network>,
    pub(crate) timing: Timing,
}

impl CopyGate<'_> {
    /// Returns when the replica may take part in its cluster. Never returns if the data directory is a copy.
    pub(crate) async fn block_if_copy(&self) -> Result<Option<String>, Fault> {
        quorate_types::planted_bug!(CopyAccepted => return Ok(None);); // A bug that only tests can inject.
        let node = self.check.me.node;
        let members = self.stored_members().await.map_err(Fault::Store)?;
        let (own, peers): (Vec<_>, Vec<_>) = members.into_iter().partition(|member| member.node == node);
        // Skip the check in two cases. A replica that is not a member yet dials no peer. A sole member has no
        // peer to disturb, and no peer that could update its address.
        let Some(own) = own.first().filter(|_| !peers.is_empty()) else {
            return Ok(None);
        };
        tokio::select! {
            biased;
            () = self.wait_until_reachable_at(&own.peer_address) => {}
            () = self.wait_for_member_call() => {}
        }
        Ok(self.block_if_peers_detect_copy(&peers).await)
    }

    async fn wait_until_reachable_at(&self, address: &str) {
        loop {
            let responder = self.responder(address).await;
            if responder == Responder::ThisProcess {
                return;
            }
            let configured = &self.bootstrap.own_config().peer_address;
            let other_copy = match responder {
                Responder::OtherCopy => ", where another process with its identity responded",
                _ => "",
            };
            self.report_blocked(format!(
                "this replica is not at its address in the membership, so it takes no part in the cluster: \
                 it is configured as {configured}, and the membership has {address}{other_copy}. If it has \
                 moved, run `etcdctl member update ID --peer-urls http://{configured}` against another \
                 member. If its data directory is a copy, turn the copies into a new, independent cluster \
                 with `quorate fork`, or with the Helm chart's values recover.id and recover.from"
            ));
            if responder == Responder::OtherCopy {
                return pending().await;
            }
            sleep(ADDRESS_RETRY).await;
        }
    }

    /// Returns when a member has called this replica. The caller knows no other address for this replica, so
    /// the address in the current membership leads here: after `member update`, or through NAT.
    async fn wait_for_member_call(&self) {
        let is_for_me = |call: &Option<Caller>| call.is_some_and(|caller| caller.to == self.check.me.node);
        let _ = self.bootstrap.early_call.subscribe().wait_for(is_for_me).await;
    }

    fn is_configured(&self, address: &str) -> bool {
        address.eq_ignore_ascii_case(&self.bootstrap.own_config().peer_address)
    }

    async fn responder(&self, address: &str) -> Responder {
        // Skip the DNS lookup, because the record of a replaced pod is stale for a while.
        if self.is_configured(address) {
            return Responder::ThisProcess;
        }
        match identify_peer(&self.bootstrap.name, address, self.network).await {
            Ok(found) if found.boot == Some(self.check.me.boot) => Responder::ThisProcess,
            Ok(found) if found.incarnation == self.bootstrap.incarnation() => Responder::OtherCopy,
            _ => Responder::Unknown,
        }
    }

    /// Never returns if a peer knows that this directory is a copy. The check is not repeated: otherwise the
    /// copy would take the original's place whenever the original restarts.
    async fn block_if_peers_detect_copy(&self, peers: &[Member]) -> Option<String> {
        loop {
            let requested = Instant::now();
            let responses = join_all(peers.iter().map(|peer| self.records_of(peer))).await;
            let records: Vec<_> = responses.into_iter().flatten().flatten().collect();
            match self.check.evaluate(&records, requested) {
                CopyCheckResult::NoCopy => return None,
                CopyCheckResult::Undecided => sleep(ROUND_PAUSE).await,
                CopyCheckResult::Copy(copied) => {
                    self.report_blocked(copied.to_string());
                    if copied != CopyError::Duplicate {
                        return Some(copied.to_string());
                    }
                    return pending().await;
                }
            }
        }
    }

    async fn records_of(&self, peer: &Member) -> Option<Vec<MemberRecord>> {
        let request = identify_peer(&peer.name, &peer.peer_address, self.network);
        let response = timeout(self.timing.election_min.max(PEER_TIMEOUT_MIN), request).await;
        let response = response.ok()?.ok()?;
        (response.cluster == Some(self.check.me.cluster)).then_some(response.records)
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
    async fn stored_members(&self) -> Result<Vec<Member>, StoreError> {
        let store = &self.check.store;
        let memberships = store.facts().memberships;
        let mut members = applied_members(&memberships, store.snapshot().as_ref());
        let is_here =
            |member: &Member| member.node == self.check.me.node && self.is_configured(&member.peer_address);
        if members.iter().any(is_here) {
            return Ok(members);
        }
        let mut next = 0;
        loop {
            let entries = store.read(next, u64::MAX, APPEND_BYTES_MAX).await?;
            let Some(last) = entries.last() else {
                return Ok(members);
            };
            next = last.position.index.0 + 1;
            let latest = entries.iter().rfind(|entry| entry.kind == EntryKind::Membership);
            // Skip an entry that cannot be decoded. Raft reports it when it starts.
            if let Some(Ok(membership)) = latest.map(|entry| Membership::decode(&entry.payload)) {
                members = membership.members;
            }
        }
    }
}
