//! Clients that keep leases alive. Each has a stream, on which it renews its leases one at a time.
//!
//! A lone client has a stream to each member, and rotates through them. etcd's leader renews a lease four
//! times as fast as its followers, so with one stream the result would depend on which member is the leader.

use std::time::Duration;

use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use quorate_bench::BenchError;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::closed_loop::Caller;
use super::kv::connections_of;

/// The number of leases, which are divided among the clients.
const LEASES: usize = 10_000;
/// Long enough that no lease expires during a run.
const TTL: Duration = Duration::from_secs(3_600);
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct KeepAliveCaller {
    leases: Vec<i64>,
    streams: Vec<RenewalStream>,
}

struct RenewalStream {
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

pub(super) async fn grant_leases(channels: &[Channel]) -> Result<Vec<i64>, BenchError> {
    let (mut tasks, clients) = (JoinSet::new(), channels.len());
    for (number, channel) in channels.iter().enumerate() {
        let mut client = LeaseClient::new(channel.clone());
        tasks.spawn(async move {
            let mut granted = Vec::new();
            for _ in (number..LEASES).step_by(clients) {
                let request = LeaseGrantRequest {
                    ttl: i64::try_from(TTL.as_secs()).unwrap_or(i64::MAX),
                    ..Default::default()
                };
                granted.push(client.lease_grant(request).await?.get_ref().id);
            }
            Ok::<_, Status>(granted)
        });
    }
    let mut leases = Vec::new();
    while let Some(joined) = tasks.join_next().await {
        let granted = joined?;
        leases.extend(granted.map_err(BenchError::etcd("grant leases"))?);
    }
    Ok(leases)
}

/// Creates `clients` clients. Each of their streams has completed one renewal.
pub(super) async fn callers(
    channels: &[Channel],
    clients: usize,
    leases: &[i64],
) -> Result<Vec<KeepAliveCaller>, BenchError> {
    let (mut tasks, mut callers) = (JoinSet::new(), Vec::new());
    for number in 0..clients {
        let own = leases.iter().skip(number).step_by(clients).copied().collect();
        tasks.spawn(timeout(
            OPEN_TIMEOUT,
            open(connections_of(channels, number, clients), own),
        ));
    }
    while let Some(joined) = tasks.join_next().await {
        let opened = joined?;
        let opened =
            opened.map_err(|_| BenchError::Etcd("a stream of keepalives does not open".to_owned()))?;
        callers.push(opened.map_err(BenchError::etcd("open a stream of keepalives"))?);
    }
    Ok(callers)
}

/// Queues the first request before awaiting the response headers, because etcd sends them only with its first
/// response.
async fn open(channels: Vec<Channel>, leases: Vec<i64>) -> Result<KeepAliveCaller, Status> {
    let id = leases
        .first()
        .copied()
        .ok_or_else(|| Status::internal("more clients than leases"))?;
    let mut streams = Vec::new();
    for channel in channels {
        let (requests, request_queue) = mpsc::channel(1);
        // Cannot fail, because the channel is empty.
        let _ = requests.try_send(LeaseKeepAliveRequest { id });
        let responses = LeaseClient::new(channel)
            .lease_keep_alive(ReceiverStream::new(request_queue))
            .await?
            .into_inner();
        let mut stream = RenewalStream { requests, responses };
        stream.read_response().await?;
        streams.push(stream);
    }
    Ok(KeepAliveCaller { leases, streams })
}

impl RenewalStream {
    async fn read_response(&mut self) -> Result<(), Status> {
        let response = self.responses.message().await?;
        let alive = response.is_some_and(|response| response.ttl > 0);
        alive
            .then_some(())
            .ok_or_else(|| Status::internal("the lease or the stream is gone"))
    }
}

impl Caller for KeepAliveCaller {
    async fn call(&mut self, iteration: usize) -> Result<(), Status> {
        let id = self.leases[iteration % self.leases.len()];
        let index = iteration % self.streams.len();
        let stream = &mut self.streams[index];
        let sent = stream.requests.send(LeaseKeepAliveRequest { id }).await;
        sent.map_err(|_| Status::unavailable("the stream is gone"))?;
        stream.read_response().await
    }
}
