//! The requests of a session's stream. They are handled in order, except that a keepalive overtakes a commit
//! and the requests behind it. Otherwise a slow disk would end the session.

use std::collections::VecDeque;
use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use quorate_machine::{Command, Outcome};
use tonic::{Status, Streaming};

use super::lifecycle::{StreamEnd, commit};
use crate::context::ServiceContext;

/// Beyond this, the stream is not read until the commit has ended.
const DEFERRED_BYTES_MAX: usize = 4 << 20;

/// Bounds the time for which a flood of keepalives can occupy a thread.
const KEEPALIVES_TAKEN_MAX: usize = 64;

type Received<T> = Result<Option<T>, Status>;

pub(crate) struct Requests<T> {
    stream: Streaming<T>,
    deferred: VecDeque<Received<T>>,
    deferred_bytes: usize,
    /// The mutex is never locked; it only makes this type `Sync`.
    commit: Option<Mutex<BoxFuture<'static, Result<Outcome, StreamEnd>>>>,
}

fn bytes_of<T: Message>(received: &Received<T>) -> usize {
    size_of::<Received<T>>() + received.iter().flatten().map(T::encoded_len).sum::<usize>()
}

impl<T: Message> Requests<T> {
    pub(crate) fn new(stream: Streaming<T>) -> Self {
        Self {
            stream,
            deferred: VecDeque::new(),
            deferred_bytes: 0,
            commit: None,
        }
    }

    /// The next request in order. Cancel-safe.
    pub(super) async fn message(&mut self) -> Received<T> {
        let Some(received) = self.deferred.pop_front() else {
            self.deferred.shrink_to_fit();
            return self.stream.message().await;
        };
        self.deferred_bytes -= bytes_of(&received);
        received
    }

    /// Takes the keepalives that are next in order and have already arrived. Returns their number.
    pub(super) fn take_keepalives(&mut self, is_keepalive: fn(&T) -> bool) -> usize {
        let mut count = 0;
        while count < KEEPALIVES_TAKEN_MAX
            && let Some(received) = self.message().now_or_never()
        {
            if !received.iter().flatten().any(is_keepalive) {
                self.deferred_bytes += bytes_of(&received);
                self.deferred.push_front(received);
                break;
            }
            count += 1;
        }
        count
    }

    /// The commit advances only in [`Self::outcome_or_keepalive`].
    pub(super) fn begin_commit(&mut self, context: ServiceContext, command: Command) {
        self.commit = Some(Mutex::new(Box::pin(
            async move { commit(&context, &command).await },
        )));
    }

    pub(super) fn is_committing(&self) -> bool {
        self.commit.is_some()
    }

    /// Waits for the commit's outcome. Returns `None` if a keepalive arrives first. Cancel-safe.
    pub(super) async fn outcome_or_keepalive(
        &mut self,
        is_keepalive: fn(&T) -> bool,
    ) -> Option<Result<Outcome, StreamEnd>> {
        let Some(commit) = &mut self.commit else {
            return pending().await;
        };
        let commit = commit.get_mut();
        let outcome = loop {
            let may_read = self.deferred_bytes < DEFERRED_BYTES_MAX
                && matches!(self.deferred.back(), None | Some(Ok(Some(_))));
            tokio::select! {
                biased;
                outcome = &mut *commit => break outcome,
                received = self.stream.message(), if may_read => {
                    if received.iter().flatten().any(is_keepalive) {
                        return None;
                    }
                    self.deferred_bytes += bytes_of(&received);
                    self.deferred.push_back(received);
                }
            }
        };
        self.commit = None;
        Some(outcome)
    }
}
