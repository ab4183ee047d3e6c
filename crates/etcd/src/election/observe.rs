//! The `Observe` stream: the values of an election's successive leaders.
//!
//! As in etcd, the stream begins with the current leader's value, or waits for a leader. It then delivers
//! that leader's updates in order, each once, and looks for the next leader when the key is deleted. It may
//! miss a short-lived leader, but never the current one. Unlike in etcd, an observer that falls behind a
//! compaction resumes with the current leader, and one that cannot continue gets an error with the reason.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use quorate_api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};
use quorate_api::v3electionpb::LeaderResponse;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::concurrency::WaitQueues;
use crate::concurrency::queue::Queue;
use crate::error;
use crate::replica_api::ReplicaApi;

type WatchResponses = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

struct Observer<R> {
    queues: Arc<WaitQueues<R>>,
    metadata: MetadataMap,
    queue: Queue,
    watching: Watching,
    events: VecDeque<(ResponseHeader, Event)>,
    _permit: OwnedSemaphorePermit,
}

enum Watching {
    /// No watch is open, so the observer must look up the leader.
    Nothing,
    /// There is no leader, so the watch covers all candidate keys, to see the first one appear.
    Queue(WatchResponses),
    Leader(WatchResponses),
}

/// Streams the values of an election's leaders. `queue` is the election's range of candidate keys.
pub(super) fn responses<R: ReplicaApi>(
    queues: Arc<WaitQueues<R>>,
    metadata: MetadataMap,
    queue: Queue,
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<LeaderResponse, Status>> + Send {
    let observer = Observer {
        queues,
        metadata,
        queue,
        watching: Watching::Nothing,
        events: VecDeque::new(),
        _permit: permit,
    };
    stream::unfold(Some(observer), |observer| async move {
        let mut observer = observer?;
        let response = observer.next().await;
        let observer = response.is_ok().then_some(observer);
        Some((response, observer))
    })
}

impl<R: ReplicaApi> Observer<R> {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            if matches!(self.watching, Watching::Nothing) {
                self.events.clear();
                if let Some(leader) = self.find_leader().await? {
                    return Ok(leader);
                }
            }
            while let Some((header, event)) = self.events.pop_front() {
                if let Some(leader) = self.handle_event(header, event)? {
                    return Ok(leader);
                }
            }
            self.receive_events().await?;
        }
    }

    /// Reads the current leader and watches its key. If there is no leader, watches the queue.
    async fn find_leader(&mut self) -> Result<Option<LeaderResponse>, Status> {
        let first = self.queues.range(&self.metadata, self.queue.read_first()).await?;
        self.metadata = self.queues.admitted(&self.metadata);
        let header = first.header.unwrap_or_default();
        match first.kvs.into_iter().next() {
            Some(kv) => {
                self.watch_leader(&kv, header.revision)?;
                Ok(Some(leader_response(header, kv)))
            }
            None => {
                let request = WatchCreateRequest {
                    key: self.queue.prefix.clone(),
                    range_end: self.queue.end.clone(),
                    start_revision: header.revision + 1,
                    ..WatchCreateRequest::default()
                };
                self.watching = Watching::Queue(self.watch(request)?);
                Ok(None)
            }
        }
    }

    /// Handles a change to a candidate's or the leader's key. Returns the response to send, if any.
    fn handle_event(
        &mut self,
        header: ResponseHeader,
        event: Event,
    ) -> Result<Option<LeaderResponse>, Status> {
        let is_deletion = event.r#type == i32::from(EventType::Delete);
        let Some(kv) = event.kv.filter(|_| !is_deletion) else {
            if matches!(self.watching, Watching::Leader(_)) {
                self.reset();
            }
            return Ok(None);
        };
        match self.watching {
            Watching::Queue(_) => {
                self.events.clear();
                let revision = kv.mod_revision;
                self.watch_leader(&kv, revision)?;
                Ok(Some(leader_response(ResponseHeader { revision, ..header }, kv)))
            }
            Watching::Leader(_) => Ok(Some(leader_response(header, kv))),
            Watching::Nothing => Ok(None),
        }
    }

    fn watch_leader(&mut self, kv: &KeyValue, revision: i64) -> Result<(), Status> {
        let request = WatchCreateRequest {
            key: kv.key.clone(),
            start_revision: revision + 1,
            ..WatchCreateRequest::default()
        };
        self.watching = Watching::Leader(self.watch(request)?);
        Ok(())
    }

    fn reset(&mut self) {
        self.events.clear();
        self.watching = Watching::Nothing;
    }

    async fn receive_events(&mut self) -> Result<(), Status> {
        let responses = match &mut self.watching {
            Watching::Nothing => return Ok(()),
            Watching::Queue(responses) | Watching::Leader(responses) => responses.next().await,
        };
        let response = match responses {
            Some(response) => response?,
            None => return Err(error::stopped()),
        };
        if response.canceled && response.created {
            // The watch was rejected, either for lack of permission or because there are too many watches. In
            // the first case this read fails too, and returns the auth error.
            self.queues.range(&self.metadata, self.queue.read_first()).await?;
            return Err(error::too_many_requests());
        }
        if response.canceled {
            // The observer was too slow, and its next revision has been compacted.
            self.reset();
            return Ok(());
        }
        let header = response.header.unwrap_or_default();
        let events = response.events.into_iter();
        self.events.extend(events.map(|event| (header, event)));
        Ok(())
    }

    fn watch(&self, request: WatchCreateRequest) -> Result<WatchResponses, Status> {
        Ok(Box::pin(self.queues.watch.open_single(request, &self.metadata)?))
    }
}

fn leader_response(header: ResponseHeader, kv: KeyValue) -> LeaderResponse {
    LeaderResponse {
        header: Some(header),
        kv: Some(kv),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::testing::enable_auth;
    use crate::testing::{LockFixture, bytes};

    #[tokio::test]
    async fn an_observer_behind_a_compaction_resumes_with_the_current_leader() {
        let fixture = LockFixture::with_leases(&[]);
        fixture.replica.put(&[("e/1", "a"), ("e/1", "b")]);
        let compacted = WatchResponse {
            canceled: true,
            compact_revision: 3,
            ..WatchResponse::default()
        };
        let mut observer = Observer {
            queues: Arc::clone(&fixture.queues),
            metadata: MetadataMap::new(),
            queue: Queue::of(b"e"),
            watching: Watching::Leader(Box::pin(stream::iter([Ok(compacted)]))),
            events: VecDeque::new(),
            _permit: fixture.queues.try_permit().unwrap(),
        };
        let leader = observer.next().await.unwrap().kv.unwrap();
        assert_eq!((leader.key, leader.value), (bytes("e/1"), bytes("b")));

        let rejected = WatchResponse {
            created: true,
            canceled: true,
            ..WatchResponse::default()
        };
        observer.watching = Watching::Leader(Box::pin(stream::iter([Ok(rejected.clone())])));
        let status = observer.next().await.expect_err("the watch was rejected");
        assert_eq!(status.message(), "etcdserver: too many requests");

        // A watch that lacks permission gets the same response, but the observer must report the auth error.
        enable_auth(&fixture.replica);
        observer.watching = Watching::Leader(Box::pin(stream::iter([Ok(rejected)])));
        let status = observer.next().await.expect_err("the request has no user");
        assert_eq!(status.message(), "etcdserver: user name is empty");
    }
}
