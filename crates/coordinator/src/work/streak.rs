//! Notices an item that is in most crashes, although each of its longer runs clears its failures.

use quorate_format::v1;
use quorate_state::{Table, TableTag, stored_row, stored_struct};

use crate::session::{self, WorkerKind};
use crate::txn::Txn;

pub(crate) const LAST_CRASH: Table<WorkerKind, CrashNumber> = Table::new(TableTag::LastCrash);

/// Random crashes of three workers hardly ever follow an item for this long.
const LONG_STREAK: u64 = 12;
/// A crash without the item shortens its streak by this much, divided by the number of other workers.
const MISS_WEIGHT: u64 = 8;
const COUNTED_PEERS_MAX: usize = 16;

/// The position of a crash among those of one kind of worker, and how many other workers there were.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CrashNumber {
    number: u64,
    peers: u64,
}

/// How many more crashes an item has been in than chance explains, as of the last of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CrashStreak {
    length: u64,
    last: u64,
}

stored_row! {
    CrashNumber <=> v1::CrashNumber { number, peers }
    key WorkerKind = _ => [];
}

stored_struct! {
    CrashNumber <=> v1::CrashNumber { number, peers }
    CrashStreak <=> v1::CrashStreak { length, last }
}

impl CrashNumber {
    pub(crate) fn next(txn: &Txn<'_>, kind: WorkerKind) -> Self {
        Self {
            number: LAST_CRASH.get(txn, kind).unwrap_or_default().number + 1,
            peers: session::of_kind(txn, kind)
                .skip(1)
                .take(COUNTED_PEERS_MAX)
                .count() as u64,
        }
    }
}

impl CrashStreak {
    pub(crate) fn with(self, crash: CrashNumber) -> Self {
        let missed = crash.number.saturating_sub(self.last + 1);
        let kept = self
            .length
            .min(LONG_STREAK)
            .saturating_sub(MISS_WEIGHT * missed / crash.peers.max(1));
        Self {
            // If two workers crash in turn, good items are in every crash too. So only every second one counts.
            length: kept + u64::from(crash.peers >= 2 || crash.number.is_multiple_of(2)),
            last: crash.number,
        }
    }

    pub(crate) fn is_long(self) -> bool {
        self.length >= LONG_STREAK
    }
}

pub(crate) fn forget(txn: &mut Txn<'_>, kind: WorkerKind) {
    if LAST_CRASH.has(txn, kind) {
        LAST_CRASH.delete(txn, kind);
    }
}
