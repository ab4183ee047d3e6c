//! openraft's log storage, implemented on `quorate-store`.
//!
//! openraft's `RaftLogStorage` requires that entries are readable when `append` returns and on disk when its
//! callback runs, that a vote is on disk when `save_vote` returns, and that all writes keep their order.
//! There is one safe exception.
//!
//! # The committed vote is not awaited
//!
//! A leader and its followers save the vote of an election twice: for the candidate, and again as committed
//! once a quorum has granted it. The second save is on the critical path of every failover, so it shares
//! the flush of the next write, and is not awaited. Only its order matters:
//!
//! - A replica that crashes between the two saves restarts with the vote for the same term and node, which
//!   still rejects every lower vote.
//! - The committed flag only says who leads, and no replica resumes leading after a restart
//!   (`enable_leader_restore` is off).
//! - That leader's entries are written later in the same queue, so they are never on disk without the flag.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use quorate_store::{EntryKind, Store, StoreError};
use quorate_types::NodeId;
use quorate_types::limits::APPEND_BYTES_MAX;
use tokio::sync::{Notify, oneshot, watch};

use super::membership;
use super::types::{self, CommandBytes, Entry, LogId, TypeConfig, Vote};
use super::workarounds::disk_waits::DiskWaitTracker;

/// Bytes of entries in one append request, unless a single entry is larger. A request is the unit of
/// progress: it is sent again in full after a broken connection or a mismatch, so it must cross a slow link
/// quickly.
const REQUEST_BYTES_MAX: usize = 512 * 1024;

#[derive(Clone)]
pub(crate) struct RaftLog {
    me: NodeId,
    store: Arc<dyn Store>,
    disk_waits: DiskWaitTracker,
    last_index: watch::Sender<u64>,
    /// Notified when an entry cannot be read for a follower.
    pub(crate) damage_suspected: Arc<Notify>,
}

impl RaftLog {
    pub(crate) fn new(me: NodeId, store: Arc<dyn Store>, disk_waits: DiskWaitTracker) -> Self {
        Self {
            me,
            store,
            disk_waits,
            last_index: watch::Sender::default(),
            damage_suspected: Arc::default(),
        }
    }

    pub(crate) fn watch_last_index(&self) -> watch::Receiver<u64> {
        self.last_index.subscribe()
    }

    /// Entries of `[from, to)`, at least one if there is one, and about `bytes_max` of payload at most.
    pub(crate) async fn read_page(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let entries = self
            .store
            .read(from, to, bytes_max)
            .await
            .map_err(io::Error::other)?;
        entries.into_iter().map(from_stored).collect()
    }
}

fn to_stored(entry: Entry) -> quorate_store::Entry {
    let position = types::position(&entry.log_id);
    let (kind, payload) = match entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, bytes::Bytes::new()),
        EntryPayload::Normal(CommandBytes(bytes)) => (EntryKind::Command, bytes),
        EntryPayload::Membership(membership) => (EntryKind::Membership, membership::encode(&membership)),
    };
    quorate_store::Entry {
        position,
        kind,
        payload,
    }
}

fn from_stored(entry: quorate_store::Entry) -> io::Result<Entry> {
    let payload = match entry.kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Command => EntryPayload::Normal(CommandBytes(entry.payload)),
        EntryKind::Membership => {
            EntryPayload::Membership(membership::decode(&entry.payload).map_err(io::Error::other)?)
        }
    };
    Ok(Entry {
        log_id: types::log_id(entry.position),
        payload,
    })
}

fn to_stored_vote(vote: &Vote) -> quorate_store::Vote {
    quorate_store::Vote {
        term: quorate_types::Term(vote.leader_id.term),
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

fn from_stored_vote(vote: quorate_store::Vote) -> Vote {
    types::vote(vote.term, vote.node, vote.committed)
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(at) => *at,
        Bound::Excluded(at) => at.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(at) => at.saturating_add(1),
        Bound::Excluded(at) => *at,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

fn completion_callback() -> (quorate_store::WriteCallback, impl Future<Output = io::Result<()>>) {
    let (sender, receiver) = oneshot::channel::<Result<(), StoreError>>();
    let done: quorate_store::WriteCallback = Box::new(move |result| {
        let _ = sender.send(result);
    });
    let wait = async move {
        match receiver.await {
            Ok(result) => result.map_err(io::Error::other),
            Err(_) => Err(io::Error::other("the store dropped a write")),
        }
    };
    (done, wait)
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (mut from, to) = bounds(&range);
        let mut entries = Vec::new();
        while from < to {
            let page = self.read_page(from, to, APPEND_BYTES_MAX).await?;
            let Some(last) = page.last() else { break };
            from = last.index() + 1;
            entries.extend(page);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.store.log_state().vote.map(from_stored_vote))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let page = match self.store.read(start, end, REQUEST_BYTES_MAX).await {
            // An error would stop Raft. It retries an empty page, until the repair has purged the damaged entry.
            Err(StoreError::Fault(_))
                if self.store.scrub().is_some() && self.store.fault().borrow().is_none() =>
            {
                self.damage_suspected.notify_one();
                Vec::new()
            }
            read => read.map_err(io::Error::other)?,
        };
        let page: Vec<Entry> = page.into_iter().map(from_stored).collect::<Result<_, _>>()?;
        // The store skips purged entries, and openraft would send the later ones in their place.
        let is_purged = page.first().is_some_and(|first| first.index() != start);
        Ok(if is_purged { Vec::new() } else { page })
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.store.log_state();
        let last_purged_log_id = state.purged.map(types::log_id);
        Ok(LogState {
            last_purged_log_id,
            last_log_id: state.last.map(types::log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        // A deliberate bug that tests can switch on, to prove that they detect it.
        quorate_types::planted_bug!(VoteNotPersisted => return Ok(()););
        let vote = to_stored_vote(vote);
        let only_commits = self.store.log_state().vote
            == Some(quorate_store::Vote {
                committed: false,
                ..vote
            });
        if vote.committed && only_commits {
            // Only the order of this write matters. See the module documentation.
            self.store.mark_vote_committed();
            return Ok(());
        }
        let (done, durable) = completion_callback();
        self.store.save_vote(vote, done);
        self.disk_waits.wait(durable).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.store
            .save_committed(committed.map(|committed| types::position(&committed)));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.store.log_state().committed.map(types::log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().map(to_stored).collect();
        // Block Raft until the disk's write queue has space. A leader must go on sending heartbeats, so its
        // proposals wait in `Consensus::submit` instead.
        if self
            .store
            .log_state()
            .vote
            .is_none_or(|vote| vote.node != self.me)
        {
            let write_queue_has_capacity = self.store.room();
            self.disk_waits.wait(write_queue_has_capacity).await;
        }
        if let Some(last) = entries.last() {
            self.last_index.send_replace(last.position.index.0);
        }
        self.store.append(
            entries,
            Box::new(move |result| callback.io_completed(result.map_err(io::Error::other))),
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let (done, durable) = completion_callback();
        self.store
            .truncate_after(last.map(|last| types::position(&last)), done);
        self.disk_waits.wait(durable).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let (done, _) = completion_callback();
        self.store.purge_upto(types::position(&upto), done);
        // No need to wait: entries that are still on disk after a crash are purged again.
        Ok(())
    }
}
