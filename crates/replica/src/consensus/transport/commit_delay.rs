//! Lets the next append carry the commit index to a follower that does not need it at once.
//!
//! openraft sends an append without entries as soon as the commit index rises. It creates that request only
//! when its stream is polled, so polling pauses after the log's last command. No request is held back or
//! dropped: to Raft, this is a slow sender.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::consensus::raft::types::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;

/// A follower learns of a commit at most this much later.
const DELAY_MAX: Duration = Duration::from_millis(10);

/// The events that end a delay.
pub(super) struct CommitDelay {
    /// The last index of the leader's log.
    pub(super) log_end: watch::Receiver<u64>,
    /// Whether the follower last reported that it does not need the commit index at once.
    pub(super) can_wait: watch::Receiver<bool>,
    /// Notified when a request that the follower has forwarded has its result.
    pub(super) needed: Arc<Notify>,
    /// Cancelled when openraft drops the responses.
    pub(super) abandoned: CancellationToken,
}

impl CommitDelay {
    pub(super) fn apply(self, requests: impl Stream<Item = Request> + Unpin) -> impl Stream<Item = Request> {
        stream::unfold(
            (self, requests, None),
            |(mut delay, mut requests, sent)| async move {
                if let Some(sent) = sent {
                    delay.wait(sent).await?;
                }
                let request = requests.next().await?;
                let sent = last_command_index(&request);
                Some((request, (delay, requests, sent)))
            },
        )
    }

    /// Returns `None` if the stream is abandoned.
    async fn wait(&mut self, sent: u64) -> Option<()> {
        tokio::select! {
            biased;
            () = self.abandoned.cancelled() => return None,
            () = self.needed.notified() => {}
            _ = self.can_wait.wait_for(|can_wait| !can_wait) => {}
            _ = self.log_end.wait_for(|end| *end != sent) => {}
            () = sleep(DELAY_MAX) => {}
        }
        Some(())
    }
}

/// The last index of a request that has only commands. The commit of a leader's first entry or of a
/// membership is never delayed.
fn last_command_index(request: &Request) -> Option<u64> {
    let mut entries = request.entries.iter();
    let last = request.entries.last()?.log_id.index();
    entries
        .all(|entry| matches!(entry.payload, EntryPayload::Normal(_)))
        .then_some(last)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use quorate_types::{NodeId, Term};
    use tokio::time::Instant;

    use super::*;
    use crate::consensus::raft::types::{CommandBytes, Entry, LogId, vote};

    #[tokio::test(start_paused = true)]
    async fn only_the_request_after_the_last_command_waits() {
        let (no_delay, vote) = (Some(Duration::ZERO), vote(Term(7), NodeId(1), true));
        for (name, is_command, log_end, can_wait, is_abandoned, want) in [
            ("nothing else happens", true, 5, true, false, Some(DELAY_MAX)),
            ("a leader's first entry", false, 5, true, false, no_delay),
            ("more entries", true, 6, true, false, no_delay),
            ("the follower needs it now", true, 5, false, false, no_delay),
            ("an abandoned stream", true, 6, true, true, None),
        ] {
            let entry = Entry {
                log_id: LogId::new(vote.leader_id, 5),
                payload: match is_command {
                    true => EntryPayload::Normal(CommandBytes(bytes::Bytes::new())),
                    false => EntryPayload::Blank,
                },
            };
            let requests = [vec![entry], Vec::new()].map(|entries| Request {
                vote,
                prev_log_id: None,
                entries,
                leader_commit: None,
            });
            let (log_end, can_wait) = (watch::Sender::new(log_end), watch::Sender::new(can_wait));
            let abandoned = CancellationToken::new();
            let delay = CommitDelay {
                log_end: log_end.subscribe(),
                can_wait: can_wait.subscribe(),
                needed: Arc::default(),
                abandoned: abandoned.clone(),
            };
            let (mut requests, began) = (pin!(delay.apply(stream::iter(requests))), Instant::now());
            assert!(requests.next().await.is_some(), "{name}");
            if is_abandoned {
                abandoned.cancel();
            }
            assert_eq!(requests.next().await.map(|_| began.elapsed()), want, "{name}");
        }
    }
}
