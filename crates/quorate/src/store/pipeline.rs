//! Lets a transaction start while those before it are still being committed.
//!
//! Transactions whose commits overlap form a chain, which shares one snapshot. The chain only predicts the state
//! that a transaction will meet in the log. The state machine checks each transaction's reads, so a wrong
//! prediction costs another run, and is never visible.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use quorate_types::Term;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::error::StoreError;
use super::handle::KeyStore;
use super::pending::{PendingState, Writes};

/// Bounds a chain's memory, and what it has in flight.
const CHAIN_BYTES_MAX: usize = 8 << 20;
/// Counted for each transaction, so that a chain has at most 2,048.
const TRANSACTION_OVERHEAD_BYTES: usize = 4 << 10;

/// One transaction at a time uses this, while its closure runs.
#[derive(Default)]
pub(crate) struct Pipeline {
    term: Option<Term>,
    /// Reserved in this term, and not yet used.
    pub(crate) ids: Range<u64>,
    /// Only the commits in flight hold the chain, so an idle leader holds no snapshot.
    chain: Weak<Chain>,
    chain_ended: Option<CancellationToken>,
}

pub(crate) struct Chain {
    state: Mutex<PendingState>,
    bytes: AtomicUsize,
    is_closed: AtomicBool,
    _ended: DropGuard,
}

impl Pipeline {
    pub(crate) fn enter(&mut self, term: Term) {
        if self.term != Some(term) {
            *self = Self {
                term: Some(term),
                ..Self::default()
            };
        }
    }

    /// The chain that the next transaction can join, if any.
    pub(crate) fn open_chain(&self) -> Option<Arc<Chain>> {
        self.chain
            .upgrade()
            .filter(|chain| !chain.is_closed.load(Relaxed) && chain.bytes.load(Relaxed) < CHAIN_BYTES_MAX)
    }

    /// Uses up `count` ids, if that many are reserved.
    pub(crate) fn take_ids(&mut self, count: u64) -> bool {
        let has_enough = count <= self.ids.end - self.ids.start;
        if has_enough {
            self.ids.start += count;
        }
        has_enough
    }

    /// Waits for the commits in flight.
    pub(crate) fn chain_ended(&self) -> impl Future<Output = ()> + use<> {
        let ended = self.chain_ended.clone();
        async move {
            if let Some(ended) = ended {
                ended.cancelled().await;
            }
        }
    }

    /// Returns `None` while commits are in flight, because the new snapshot must have their writes.
    pub(crate) fn start_chain(&mut self, store: &KeyStore) -> Result<Option<Arc<Chain>>, StoreError> {
        if self.chain.strong_count() > 0 {
            return Ok(None);
        }
        let ended = CancellationToken::new();
        let chain = Arc::new(Chain {
            state: Mutex::new(PendingState {
                snapshot: store.read_local()?.0,
                writes: Writes::new(),
            }),
            bytes: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            _ended: ended.clone().drop_guard(),
        });
        (self.chain, self.chain_ended) = (Arc::downgrade(&chain), Some(ended));
        Ok(Some(chain))
    }
}

impl Chain {
    pub(crate) fn state(&self) -> MutexGuard<'_, PendingState> {
        self.state.lock()
    }

    pub(crate) fn add(&self, writes: Writes, bytes: usize) {
        self.bytes.fetch_add(bytes + TRANSACTION_OVERHEAD_BYTES, Relaxed);
        self.state().writes.extend(writes);
    }

    /// Takes no more transactions, because a commit has failed and the prediction is wrong.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Relaxed);
    }
}
