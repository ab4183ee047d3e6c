//! Learns whether openraft has appended a batch, which it does not report. The proposer needs that to keep
//! writes in order.

use std::pin::Pin;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::errors::{ClientWriteError, Fatal, ForwardReason};
use openraft::impls::ProgressResponder;
use openraft::raft::{WriteOption, WriteResult};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use crate::consensus::raft::instance::Raft;
use crate::consensus::raft::types::{CommandBytes, EntryResult, LeaderId, TypeConfig};

const RESULTS_MAX: usize = 1_024;

/// The results of a batch, in order, and grouped as they become ready. `None` is an unknown outcome: Raft has
/// stopped, or another leader has replaced the entry but a copy may still be committed.
pub(crate) type EntryResults = BoxStream<'static, Vec<Option<EntryResult>>>;

/// What Raft did with a batch. It appends or rejects a batch as a whole.
pub(crate) enum SubmitOutcome {
    Appended(EntryResults),
    NotLeader,
    /// This replica leads, but no majority has acknowledged it within its lease.
    NoQuorum,
    /// Raft had stopped before it received the batch.
    Stopped,
}

/// Hands `entries` to Raft and waits until Raft has appended or rejected them, but not for the commit.
pub(crate) async fn submit(raft: &Raft, entries: Vec<Bytes>) -> SubmitOutcome {
    let entries: Vec<_> = entries.into_iter().map(CommandBytes).collect();
    let count = entries.len();
    let Ok(results) = raft.client_write_many(entries, WriteOption::default()).await else {
        return SubmitOutcome::Stopped;
    };
    outcome_of(raft, results, count).await
}

/// Like [`submit`], for one entry that only `leader` may append. openraft compares its vote in the step that
/// appends, so no election can come between the two.
pub(crate) async fn submit_as(
    raft: &Raft,
    leader: LeaderId,
    entry: Bytes,
    until_queued: impl Send,
) -> SubmitOutcome {
    let (responder, result) = ProgressResponder::complete_only();
    let write = raft.write(CommandBytes(entry)).with_leader(leader);
    if write.responder(responder).await.is_err() {
        return SubmitOutcome::Stopped;
    }
    drop(until_queued);
    let result = async {
        let written = result.await.map_err(|_| Fatal::Stopped)?;
        Ok(written.map(Into::into))
    };
    outcome_of(raft, result.into_stream().boxed(), 1).await
}

async fn outcome_of(
    raft: &Raft,
    results: BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>,
    count: usize,
) -> SubmitOutcome {
    // openraft handles messages in order and rejects at once, so a rejection has arrived by the time the next
    // message is handled. If it stops meanwhile, the results report that.
    let (handled, was_handled) = oneshot::channel::<()>();
    let _ = raft.external_request(move |_| drop(handled)).await;
    let _ = was_handled.await;
    let mut results = results.peekable();
    // Tokio's cooperative budget must not make a ready result look pending.
    let rejection = match unconstrained(Pin::new(&mut results).peek()).now_or_never() {
        Some(Some(Ok(Err(ClientWriteError::ForwardToLeader(forward))))) => Some(forward.reason),
        _ => None,
    };
    match rejection {
        Some(ForwardReason::LeaseExpired) => SubmitOutcome::NoQuorum,
        Some(_) => SubmitOutcome::NotLeader,
        None => SubmitOutcome::Appended(grouped(results, count)),
    }
}

/// Groups the ready results of `count` entries. Unlike openraft's stream, this one may be polled after its end.
fn grouped(
    results: impl Stream<Item = Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>> + Send + 'static,
    count: usize,
) -> EntryResults {
    let applied = results.map(|result| Some(result.ok()?.ok()?.response));
    // Each group allocates room for its largest size.
    applied.ready_chunks(count.clamp(1, RESULTS_MAX)).boxed()
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn results_can_be_polled_after_their_end() {
        // The results that openraft returns when it has stopped.
        let stopped = stream::unfold(Some(()), |left| async move {
            left?;
            Some((Err(Fatal::Stopped), None))
        });
        let mut results = grouped(stopped, 2);
        assert!(matches!(results.next().await.as_deref(), Some([None])));
        for _ in 0..3 {
            assert!(results.next().await.is_none());
        }
    }
}
