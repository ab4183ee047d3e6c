//! An etcd client that fails over as fast as etcd allows, so that the benchmark compares servers, not
//! clients.
//!
//! etcd does not notify clients of a new leader, and a follower holds a put that arrives during an election
//! until it times out, seconds later. So this client writes directly to the leader. When a put fails or is
//! slow, a prober task polls all members concurrently, every 2 ms and without backoff, until one reports that
//! it is the leader. All unacknowledged puts are then resent to that member. etcd has no request ids, so a
//! resent put may be applied twice.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select_all};
use quorate_api::etcdserverpb::PutRequest;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::endpoint::{Endpoint, is_leader};
use crate::open_loop::WriteTarget;

const PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// A status request that takes longer is retried.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// A put that has waited this long triggers a probe. The put itself keeps waiting.
const SLOW_PUT_THRESHOLD: Duration = Duration::from_millis(30);
/// A put fails permanently after this time, like a write of the Quorate client.
const PUT_TIMEOUT: Duration = Duration::from_secs(10);

/// The leader that the prober found last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leader {
    member: usize,
    term: u64,
    /// Incremented by each successful probe. A failed put is resent after the next probe, even if it finds
    /// the same leader.
    generation: u64,
}

/// A leader's member index and term.
type LeaderId = (usize, u64);

impl Leader {
    fn id(self) -> LeaderId {
        (self.member, self.term)
    }
}

pub(super) struct Client {
    endpoints: Arc<[Endpoint]>,
    leaders: watch::Receiver<Option<Leader>>,
    probe_requests: mpsc::Sender<LeaderId>,
    prober: JoinHandle<()>,
}

pub(super) struct PutWriter {
    pub(super) prefix: String,
    pub(super) client: Arc<Client>,
}

impl Client {
    pub(super) fn new(endpoints: Arc<[Endpoint]>) -> Self {
        let (publisher, leaders) = watch::channel(None);
        // A failed or slow put sends its leader here to request a probe. One pending request is enough.
        let (probe_requests, request_receiver) = mpsc::channel(1);
        let prober = tokio::spawn(probe(Arc::clone(&endpoints), request_receiver, publisher));
        Self {
            endpoints,
            leaders,
            probe_requests,
            prober,
        }
    }

    /// Retries the put until it is acknowledged or `PUT_TIMEOUT` expires.
    async fn put(&self, request: PutRequest) -> Result<(), String> {
        let mut leaders = self.leaders.clone();
        let deadline = Instant::now() + PUT_TIMEOUT;
        let mut last_error = "no leader".to_owned();
        let acknowledged = async {
            let mut tried_generation = 0;
            loop {
                let next = leaders
                    .wait_for(|leader| leader.is_some_and(|leader| leader.generation > tried_generation))
                    .await;
                let Some(leader) = next.ok().and_then(|leader| *leader) else {
                    return;
                };
                tried_generation = leader.generation;
                match self.attempt(leader, &request, &mut leaders.clone()).await {
                    Attempt::Acknowledged => return,
                    Attempt::Failed(why) => {
                        last_error = why;
                        let _ = self.probe_requests.try_send(leader.id());
                    }
                    Attempt::LeaderChanged => {}
                }
            }
        };
        match timeout_at(deadline, Box::pin(acknowledged)).await {
            Ok(()) => Ok(()),
            Err(_) => Err(format!("not acknowledged within {PUT_TIMEOUT:?}: {last_error}")),
        }
    }

    /// Sends the put to one leader. Stops waiting only if the prober finds a different leader.
    async fn attempt(
        &self,
        leader: Leader,
        request: &PutRequest,
        leaders: &mut watch::Receiver<Option<Leader>>,
    ) -> Attempt {
        let Some(endpoint) = self.endpoints.get(leader.member) else {
            return Attempt::LeaderChanged;
        };
        let mut kv = endpoint.kv();
        let put = kv.put(request.clone());
        tokio::pin!(put);
        let response = loop {
            tokio::select! {
                biased;
                response = &mut put => break response,
                _ = leaders.wait_for(|current| current.is_some_and(|current| current.id() != leader.id())) => {
                    return Attempt::LeaderChanged;
                }
                () = sleep(SLOW_PUT_THRESHOLD) => { let _ = self.probe_requests.try_send(leader.id()); }
            }
        };
        response.map_or_else(
            |status| Attempt::Failed(status.message().to_owned()),
            |_| Attempt::Acknowledged,
        )
    }
}

enum Attempt {
    Acknowledged,
    Failed(String),
    /// The prober found a different leader while the put was in flight.
    LeaderChanged,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.prober.abort();
    }
}

impl WriteTarget for PutWriter {
    fn write(&self, sequence: u64) -> BoxFuture<'static, Result<u64, String>> {
        let client = Arc::clone(&self.client);
        let request = PutRequest {
            key: key(&self.prefix, sequence).into(),
            value: "written".into(),
            ..PutRequest::default()
        };
        async move { client.put(request).await.map(|()| sequence) }.boxed()
    }
}

pub(super) fn key(prefix: &str, sequence: u64) -> Vec<u8> {
    format!("{prefix}{sequence:08}").into_bytes()
}

/// Finds the leader, and repeats the search whenever a put to that leader fails or is slow.
async fn probe(
    endpoints: Arc<[Endpoint]>,
    mut request_receiver: mpsc::Receiver<LeaderId>,
    leaders: watch::Sender<Option<Leader>>,
) {
    let mut generation = 0;
    loop {
        let (member, term) = find_leader(&endpoints).await;
        generation += 1;
        leaders.send_replace(Some(Leader {
            member,
            term,
            generation,
        }));
        // Limits the probe rate when the member is still the leader but some puts fail or are slow.
        sleep(PROBE_INTERVAL).await;
        loop {
            match request_receiver.recv().await {
                Some(id) if id == (member, term) => break,
                Some(_) => {}
                None => return,
            }
        }
    }
}

/// Polls all members concurrently until one reports that it is the leader. A hung member does not delay the
/// others.
async fn find_leader(endpoints: &[Endpoint]) -> (usize, u64) {
    let query = |(member, endpoint): (usize, &Endpoint)| {
        let endpoint = endpoint.clone();
        async move {
            loop {
                if let Ok(Ok(status)) = timeout(PROBE_TIMEOUT, endpoint.status()).await
                    && is_leader(&status)
                {
                    return (member, status.raft_term);
                }
                sleep(PROBE_INTERVAL).await;
            }
        }
        .boxed()
    };
    select_all(endpoints.iter().enumerate().map(query)).await.0
}
