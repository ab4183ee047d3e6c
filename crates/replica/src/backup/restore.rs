//! Creates a new cluster from a backup, one replica's data directory at a time.
//!
//! The directory is created atomically. It looks as if its replica had received a snapshot and restarted: the
//! log starts after the backup's last entry, and the members are the replicas in `listed`. The index
//! continues from the backup's, because the state digest covers it. The term jumps to the [`restored_term`].
//!
//! The log holds the [mark of the restore](mark_entries), which raises the revisions.
//!
//! A restore does not contact the other replicas, so it cannot know whether this member was restored before. The
//! directory gets a random incarnation, by which the peers tell it from the member's earlier one.

use std::path::Path;

use futures_util::future::join;
use quorate_format::raft::{Membership, RaftMetadata};
use quorate_host::{Clock, SystemClock, entropy};
use quorate_machine::Command;
use quorate_state::fencing::restored_term;
use quorate_store::{
    DiskStore, Entry, EntryKind, Identity, NewDirectory, RECORDS_PER_WRITE, SnapshotMeta, Store, StoreError,
    Vote,
};
use quorate_types::{ClusterId, Incarnation, Index, MemberName, NodeId, Position, Term};
use tokio::sync::oneshot;

use super::error::BackupError;
use super::file::BackupContents;
use super::loaded::LoadedBackup;
use super::plan::{NewCluster, plan};
use crate::base::config::{MemberConfig, ReplicaConfig};

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The id of the new cluster.
    pub cluster: ClusterId,
    /// The replica's node id in the new cluster.
    pub node: NodeId,
    /// What was restored.
    pub contents: BackupContents,
}

/// Creates the data directory of replica `name`, in a new cluster of `listed`, from the backup at `path`.
///
/// Run it once for each replica with the same file, list and token, then start all replicas with that list.
/// Parts of it block the calling thread. An error leaves the data directory unchanged.
///
/// The new cluster raises its revisions, so that a watch from before the restore fails.
pub async fn restore(
    path: &Path,
    data_dir: &Path,
    name: &MemberName,
    listed: &[MemberConfig],
    token: &str,
) -> Result<Restored, BackupError> {
    sorted_members(name, listed)?;
    let backup = LoadedBackup::read(path)?.with_raised_revisions();
    Box::pin(backup.restore(data_dir, name, listed, token)).await
}

impl LoadedBackup {
    /// Like [`restore`], for a backup that is in memory. It keeps the revisions, except after
    /// [`Self::with_raised_revisions`]. An error leaves the data directory unchanged.
    pub async fn restore(
        &self,
        data_dir: &Path,
        name: &MemberName,
        listed: &[MemberConfig],
        token: &str,
    ) -> Result<Restored, BackupError> {
        let plan = plan(
            self.contents(),
            &sorted_members(name, listed)?,
            token,
            self.raises_revisions,
        );
        let member = plan.members.values().find(|member| member.name == *name);
        let member = member.expect("a checked list names the replica itself");
        let identity = Identity {
            cluster: plan.cluster,
            node: member.node,
            incarnation: Incarnation(entropy::random_u128()),
            name: name.clone(),
        };
        let new = NewDirectory::begin(data_dir, &identity)?;
        let store = new.open().await?;
        let written = write_store(&store, self, &plan).await;
        store.close().await;
        written?;
        new.finish()?;
        Ok(Restored {
            cluster: plan.cluster,
            node: identity.node,
            contents: self.contents().clone(),
        })
    }
}

/// Validates and sorts the list, as a starting replica does.
fn sorted_members(name: &MemberName, listed: &[MemberConfig]) -> Result<Vec<MemberConfig>, BackupError> {
    let config = ReplicaConfig::new(name.clone(), listed.to_vec());
    Ok(config.checked()?.listed)
}

async fn write_store(
    store: &DiskStore,
    backup: &LoadedBackup,
    cluster: &NewCluster,
) -> Result<(), BackupError> {
    let last = backup.contents().last;
    let membership = Membership::of_voters(cluster.members.values().cloned());
    let meta = SnapshotMeta {
        last: Some(last),
        membership_position: Some(last),
        membership: membership.encode(),
    };
    let mut writer = store.create_snapshot(meta).await?;
    let mut records = backup.image().snapshot_records();
    let mut encode = || Vec::from_iter(records.by_ref().take(RECORDS_PER_WRITE));
    let mut batch = encode();
    while !batch.is_empty() {
        // The store's thread writes one batch while this one encodes the next.
        let (written, next) = join(writer.write(batch), async { encode() }).await;
        written?;
        batch = next;
    }
    writer.finish(None).await?;
    let unix_ms = SystemClock.unix_ms();
    let keep_history = !backup.raises_revisions;
    let entries = backup
        .is_marked()
        .then(|| mark_entries(last, &membership, unix_ms, keep_history));
    let logged_term = entries.as_ref().map_or(last.term, |[mark, _]| mark.position.term);
    // Store an uncommitted vote for the last entry's leader: it sets the term, but establishes no leader.
    let vote = Vote {
        term: restored_term(logged_term, unix_ms),
        node: last.leader,
        committed: false,
    };
    write_durably(|done| store.save_vote(vote, done)).await?;
    write_durably(|done| store.purge_upto(last, done)).await?;
    if let Some(entries) = entries {
        write_durably(|done| store.append(entries.into(), done)).await?;
    }
    Ok(())
}

/// The uncommitted entries that follow the backup's `last` one.
///
/// Each host writes its own clock, so the logs conflict, and the first leader commits its version ahead of all
/// writes. To Raft, they are left over from leaders of a term that no election can reach. So a host that is restored
/// late never looks more up to date than one with a committed entry. The clock is also that leader's id, because
/// entries at equal positions must be equal.
///
/// The second entry repeats the membership. A replica that has not applied its latest membership knows that it is
/// behind, and so serves neither etcd's watches nor its local reads before the mark.
fn mark_entries(last: Position, membership: &Membership, unix_ms: u64, keep_history: bool) -> [Entry; 2] {
    let at = |offset: u64| Position {
        term: Term(last.term.0 + 1),
        leader: NodeId(unix_ms),
        index: Index(last.index.0 + offset),
    };
    [
        Entry {
            position: at(1),
            kind: EntryKind::Command,
            payload: Command::MarkRestored {
                unix_ms,
                keep_history,
            }
            .encode(0, None),
        },
        Entry {
            position: at(2),
            kind: EntryKind::Membership,
            payload: membership.encode(),
        },
    ]
}

/// Starts a store write that takes a completion callback, and waits until the write is durable.
pub(crate) async fn write_durably(
    write: impl FnOnce(quorate_store::WriteCallback),
) -> Result<(), StoreError> {
    let (sender, receiver) = oneshot::channel();
    // The send fails only if the caller was cancelled.
    write(Box::new(move |result| _ = sender.send(result)));
    receiver.await.unwrap_or(Err(StoreError::Closed))
}
