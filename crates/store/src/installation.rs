//! Finishes the installation of a leader's snapshot that a crash has interrupted.
//!
//! A follower stores the snapshot first. Raft then saves the leader's vote, truncates a conflicting log, and purges
//! it. After a crash between these steps, the vote can be older than the snapshot, and the log can end before the
//! snapshot or contradict it. Raft must not start from such a state.
//!
//! A snapshot holds only committed entries, so the remaining steps need no peer:
//!
//! - The leader of its last entry has won its election, so a vote for that leader is safe. Without it, the replica
//!   could acknowledge the appends of an earlier leader.
//! - A log without that entry has no committed entry after it, and the snapshot has all committed ones before it.

use quorate_types::Position;
use tokio::sync::oneshot;

use crate::error::StoreError;
use crate::store::{LogState, Store, Vote, WriteCallback};

/// Makes the vote and the log agree with the newest snapshot, durably. Call it before Raft starts.
pub async fn finish_installation(store: &dyn Store) -> Result<(), StoreError> {
    let Some(last) = store.snapshot().and_then(|snapshot| snapshot.id.last) else {
        return Ok(());
    };
    let log = store.log_state();
    let vote = Vote {
        term: last.term,
        node: last.leader,
        committed: false,
    };
    if log.vote < Some(vote) {
        write_durably(|done| store.save_vote(vote, done)).await?;
    }
    if !is_ahead_of_commits(last, log) {
        return Ok(());
    }
    let at_its_index = store.read(last.index.0, last.index.0 + 1, 0).await?;
    if at_its_index.first().is_some_and(|entry| entry.position == last) {
        return Ok(());
    }
    tracing::info!(snapshot = %last, "finishing the installation of a snapshot, which replaces the log");
    write_durably(|done| store.truncate_after(log.committed.max(log.purged), done)).await?;
    write_durably(|done| store.purge_upto(last, done)).await
}

/// Whether the snapshot that ends at `last` is ahead of all that `log` knows to be committed. Only such a snapshot may
/// replace the log. If committed entries contradict a snapshot, the replica's comparison with its peers reports that.
pub(crate) fn is_ahead_of_commits(last: Position, log: LogState) -> bool {
    let committed = log.committed.max(log.purged);
    committed.is_none_or(|committed| committed < last && committed.index < last.index)
}

/// Starts a write to a [`Store`]'s log, and waits until it is durable.
async fn write_durably(write: impl FnOnce(WriteCallback)) -> Result<(), StoreError> {
    let (sender, receiver) = oneshot::channel();
    write(Box::new(move |result| _ = sender.send(result)));
    receiver.await.unwrap_or(Err(StoreError::Closed))
}
