//! Finds replicas whose committed logs contradict each other.
//!
//! Raft assumes that this cannot happen, and never compares committed entries. It does happen when a majority
//! is reverted to older disks and writes on, and another replica then starts with entries that they have lost.
//! The majority can even repeat a term and its leader, so entries are compared by content too.
//!
//! A replica's *start mark* identifies the last committed entry with which it started. Each peer is asked to
//! confirm it, and a leader serves no follower whose mark it lacks. Two replicas that differ reject each
//! other's calls. Only one that differs from a majority of the voters stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_store::{EntryKind, Store};
use quorate_types::{Index, Member, NodeId, Position};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Response, Status};
use xxhash_rust::xxh3::xxh3_64;

use crate::consensus::transport::convert::{from_position, to_position};
use crate::consensus::transport::wire::{self, LogMark};

/// A finding expires unless it is repeated, because a snapshot may have replaced the peer's state.
const FINDING_TTL: Duration = Duration::from_secs(3);

/// What this replica's log says about an entry that a peer has committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// It is committed here too, or a snapshot covers its index.
    Committed,
    Uncommitted,
    Missing,
    Contradicted,
}

pub(crate) struct LogComparison {
    store: Arc<dyn Store>,
    /// `None` once there is nothing left to confirm.
    pub(crate) start_mark: watch::Sender<Option<LogMark>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The peers' start marks that are committed here. They spare a new leader a read from its disk.
    confirmed: BTreeMap<NodeId, LogMark>,
    /// The peers that have confirmed this replica's start mark, or whose release cannot.
    confirmed_by: BTreeSet<NodeId>,
    differing: BTreeMap<NodeId, Instant>,
    /// When each candidate first asked for a vote with this start mark, or first since it was found to differ.
    candidates: BTreeMap<NodeId, (LogMark, Instant)>,
}

impl LogComparison {
    pub(crate) fn new(store: Arc<dyn Store>) -> Arc<Self> {
        Arc::new(Self {
            store,
            start_mark: watch::Sender::default(),
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Drops all findings, after a repair has replaced the log.
    pub(crate) fn reset(&self) {
        *self.state() = State::default();
    }

    pub(crate) fn differs_from(&self, peer: NodeId) -> bool {
        let found = self.state().differing.get(&peer).copied();
        found.is_some_and(|found| found.elapsed() < FINDING_TTL)
    }

    pub(crate) fn differs_from_majority(&self, voters: &BTreeSet<NodeId>) -> bool {
        voters.iter().filter(|voter| self.differs_from(**voter)).count() * 2 > voters.len()
    }

    pub(crate) fn warnings(&self, members: &[(Member, bool)]) -> Vec<String> {
        let differing = members
            .iter()
            .filter(|(member, _)| self.differs_from(member.node));
        let warning = |(member, _): &(Member, bool)| {
            format!(
                "the committed log of {} differs from this replica's, so the two do not work together; start all \
                 members, so that the majority decides",
                member.name
            )
        };
        differing.map(warning).collect()
    }

    pub(crate) fn candidate_since(&self, peer: NodeId, mark: LogMark) -> Instant {
        let mut state = self.state();
        let known = state.candidates.get(&peer).filter(|(known, _)| *known == mark);
        let since = known.map_or_else(Instant::now, |(_, since)| *since);
        state.candidates.insert(peer, (mark, since));
        since
    }

    fn record_difference(&self, peer: NodeId) {
        self.state().candidates.remove(&peer);
        if self.state().differing.insert(peer, Instant::now()).is_none() {
            tracing::warn!(
                node = peer.0,
                "a peer's committed log differs from this replica's; rejecting its calls"
            );
        }
    }

    /// The mark of the last committed entry.
    pub(crate) async fn latest_mark(&self) -> Option<LogMark> {
        let snapshot = self.store.snapshot().and_then(|snapshot| snapshot.meta.last);
        let committed = self.store.log_state().committed.max(snapshot)?;
        let entry = self.entry_at(committed.index).await;
        Some(LogMark {
            position: Some(to_position(committed)),
            hash: entry.and_then(|(position, hash)| (position == committed).then_some(hash)),
        })
    }

    /// The position and hash of an entry. The background check reports a damaged one.
    async fn entry_at(&self, index: Index) -> Option<(Position, u64)> {
        let entry = self
            .store
            .read(index.0, index.0.checked_add(1)?, 1)
            .await
            .ok()?
            .pop()?;
        // Each replica encodes a membership itself, so its bytes may differ between releases.
        let hash = match entry.kind {
            EntryKind::Command => xxh3_64(&entry.payload),
            EntryKind::Blank | EntryKind::Membership => 0,
        };
        (entry.position.index == index).then_some((entry.position, hash))
    }

    async fn look_up(&self, mark: LogMark) -> Lookup {
        let Some(theirs) = mark.position.map(from_position) else {
            return Lookup::Missing;
        };
        // Read the commit position first: entries after it can still be replaced.
        let latest = self.latest_mark().await.unwrap_or_default();
        let committed = latest.position.map(from_position);
        let known = [committed, self.store.log_state().purged];
        if known.into_iter().flatten().any(|own| !fit_one_log(own, theirs)) {
            return Lookup::Contradicted;
        }
        let is_committed = committed.is_some_and(|own| theirs.index <= own.index);
        match self.entry_at(theirs.index).await {
            // Below a snapshot that has just arrived, the log can still have entries that never committed.
            Some((own, _)) if own != theirs && is_committed && latest.hash.is_some() => Lookup::Contradicted,
            Some((own, _)) if own != theirs => Lookup::Missing,
            Some((_, hash)) if mark.hash.is_some_and(|theirs| theirs != hash) => Lookup::Contradicted,
            _ if is_committed => Lookup::Committed,
            Some(_) => Lookup::Uncommitted,
            None => Lookup::Missing,
        }
    }

    async fn look_up_start_mark(&self, peer: NodeId, mark: LogMark) -> Lookup {
        if self.state().confirmed.get(&peer) == Some(&mark) {
            return Lookup::Committed;
        }
        let found = self.look_up(mark).await;
        if found == Lookup::Committed {
            self.state().confirmed.insert(peer, mark);
        }
        found
    }

    /// Whether the log has the start mark of `peer`, as that of every current leader must.
    pub(crate) async fn has(&self, peer: NodeId, mark: LogMark) -> bool {
        matches!(
            self.look_up_start_mark(peer, mark).await,
            Lookup::Committed | Lookup::Uncommitted
        )
    }

    /// Records no difference, because the caller may be a clone of a healthy member.
    pub(crate) async fn respond(&self, peer: NodeId, mark: LogMark) -> wire::CompareLogResponse {
        let found = self.look_up_start_mark(peer, mark).await;
        wire::CompareLogResponse {
            committed: found == Lookup::Committed,
            differs: found == Lookup::Contradicted,
            latest: self.latest_mark().await,
        }
    }

    /// The start mark, unless `peer` has confirmed it.
    pub(crate) fn unconfirmed_mark(&self, peer: NodeId) -> Option<LogMark> {
        let mark = *self.start_mark.borrow();
        mark.filter(|_| !self.state().confirmed_by.contains(&peer))
    }

    /// Evaluates the response of `peer` to the start mark.
    pub(crate) async fn evaluate(
        &self,
        peer: NodeId,
        response: Result<Response<wire::CompareLogResponse>, Status>,
    ) {
        let Ok(response) = response.map(Response::into_inner) else {
            return;
        };
        // Only the replica with the longer committed log can compare.
        let theirs = response.latest.unwrap_or_default();
        if response.differs || self.look_up(theirs).await == Lookup::Contradicted {
            return self.record_difference(peer);
        }
        if response.committed {
            self.state().confirmed_by.insert(peer);
        }
    }

    /// Whether an append of `sender` may go to Raft, which would skip a contradicting entry as already committed.
    pub(crate) fn allows_append(&self, sender: NodeId, request: &wire::AppendRequest) -> bool {
        let log = self.store.log_state();
        // A deposed leader may have other entries. Raft rejects it by its vote.
        if let (Some(committed), Some(own), Some(vote)) = (log.committed, log.vote, request.vote)
            && (vote.term, vote.node) >= (own.term.0, own.node.0)
        {
            let entries = request.entries.iter().map(|entry| entry.position);
            let mut positions = entries.chain([request.prev, request.leader_commit]).flatten();
            if positions.any(|theirs| !fit_one_log(committed, from_position(theirs))) {
                self.record_difference(sender);
            }
        }
        !self.differs_from(sender)
    }
}

/// Whether one log can have both entries: its terms never fall, and an index has one entry.
fn fit_one_log(a: Position, b: Position) -> bool {
    a.cmp(&b) == a.index.cmp(&b.index)
}
