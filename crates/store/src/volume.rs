//! The location of a store's files, real or simulated, which outlives the store.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use quorate_host::BoxFuture;
use quorate_types::{NodeId, Term};

use crate::error::OpenError;
use crate::identity::Identity;
use crate::metadata::MembershipRecord;
use crate::repair::Damage;
use crate::snapshot::Snapshot;
use crate::store::{Entry, LogState, Store, Vote};

/// The log of a replica that has just rejoined. Its vote is below every candidate's, and shows at the next
/// start that the cluster is already formed.
pub(crate) const REJOINED_LOG: LogState = LogState {
    vote: Some(Vote {
        term: Term(1),
        node: NodeId(0),
        committed: false,
    }),
    committed: None,
    purged: None,
    last: None,
};

pub(crate) enum Opened {
    Intact(Arc<dyn Store>),
    Damaged(Box<(Damage, OpenError)>),
}

/// The methods are those of [`Repair`](crate::Repair). No store may be open while they change files.
pub(crate) trait Volume: Send + Sync {
    fn open(&self) -> BoxFuture<'_, Result<Opened, OpenError>>;
    fn drop_torn_write(&self, vote: Vote) -> BoxFuture<'_, Result<(), OpenError>>;
    fn set_aside(&self, identity: Identity) -> BoxFuture<'_, Result<(), OpenError>>;
    fn kept(&self) -> BoxFuture<'_, Vec<PathBuf>>;
    fn missing_space(&self) -> BoxFuture<'_, u64>;
    /// Releases the lock that `open` keeps on a damaged directory.
    fn unlock(&self) {}
}

pub(crate) fn latest_membership(
    history: &[MembershipRecord],
    snapshot: Option<&Snapshot>,
    entry: Option<&Entry>,
) -> Option<Bytes> {
    let known = [
        history
            .last()
            .map(|record| (Some(record.position), &record.membership)),
        snapshot.map(|snapshot| (snapshot.meta.membership_position, &snapshot.meta.membership)),
        entry.map(|entry| (Some(entry.position), &entry.payload)),
    ];
    let latest = known.into_iter().flatten().max_by_key(|(position, _)| *position);
    latest.map(|(_, membership)| membership.clone())
}
