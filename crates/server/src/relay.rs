//! Relays the bytes of a client that cannot reach the leader. `path.proto` describes the protocol.
//!
//! The client runs its own TLS and HTTP/2 through the tunnel, so the relay has no identity to pass on and no
//! request to resend. It dials only its current leader, never an address that the client chooses.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use quorate_host::{Network, Stream};
use quorate_replica::{Leadership, Replica};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::limits::{
    PREFACE_TIMEOUT, TUNNEL_DIAL_TIMEOUT, TUNNEL_LINGER, TUNNEL_REQUEST_BYTES_MAX, TUNNELS_MAX,
};

/// The first byte of a TLS handshake, and of the HTTP/2 preface.
const TLS_START: u8 = 0x16;
const HTTP2_START: u8 = b'P';

/// A replica's tunnels to its leader. It opens none until the server has started. Clones share them.
#[derive(Clone)]
pub struct Relay {
    network: Arc<dyn Network>,
    running: Arc<OnceLock<Running>>,
}

struct Running {
    replica: Replica,
    /// The permits of the client port. A tunnel takes one for each of its two sockets.
    connections: Arc<Semaphore>,
    tunnels: Arc<Semaphore>,
    tunnels_max: usize,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Relay {
    /// `network` must not add TLS, which is the client's job.
    #[must_use]
    pub fn new(network: Arc<dyn Network>) -> Self {
        Self {
            network,
            running: Arc::default(),
        }
    }

    pub(crate) fn start(
        &self,
        replica: Replica,
        connections: Arc<Semaphore>,
        tasks: TaskTracker,
        stopping: CancellationToken,
    ) {
        // Half of the port's connections remain for this replica's own clients.
        let tunnels_max = TUNNELS_MAX.min(connections.available_permits() / 4);
        self.running.get_or_init(|| Running {
            replica,
            connections,
            tunnels: Arc::new(Semaphore::new(tunnels_max)),
            tunnels_max,
            tasks,
            stopping,
        });
    }

    pub(crate) fn tunnel_count(&self) -> usize {
        let open = |running: &Running| running.tunnels_max - running.tunnels.available_permits();
        self.running.get().map_or(0, open)
    }

    /// Serves a client's request for a tunnel in a new task. At a limit, it closes the connection.
    pub(crate) fn spawn(&self, client: Stream, requires_tls: bool) {
        let Some(running) = self.running.get() else {
            return;
        };
        let (Ok(tunnel), Ok(sockets)) = (
            Arc::clone(&running.tunnels).try_acquire_owned(),
            Arc::clone(&running.connections).try_acquire_many_owned(2),
        ) else {
            tracing::debug!("too many connections to relay another");
            return;
        };
        let (replica, network) = (running.replica.clone(), Arc::clone(&self.network));
        let serving = async move {
            let _permits = (tunnel, sockets);
            if let Err(error) = serve(client, requires_tls, &replica, &*network).await {
                tracing::debug!(%error, "a relayed connection failed");
            }
        };
        running
            .tasks
            .spawn(running.stopping.clone().run_until_cancelled_owned(serving));
    }
}

async fn serve(
    mut client: Stream,
    requires_tls: bool,
    replica: &Replica,
    network: &dyn Network,
) -> io::Result<()> {
    let Some(node) = timeout(PREFACE_TIMEOUT, read_request(&mut client)).await?? else {
        return respond(&mut client, "400 Bad Request").await;
    };
    let mut leadership = replica.leadership();
    // That may be this replica, because a load balancer chooses where a request arrives.
    let leader = leadership.borrow().leader.clone();
    let Some(leader) = leader.filter(|leader| leader.node.0 == node) else {
        return respond(&mut client, "421 Misdirected Request").await;
    };
    let relaying = async {
        let dialling = dial(replica, network, &leader.client_address);
        let Ok(Ok(server)) = timeout(TUNNEL_DIAL_TIMEOUT, dialling).await else {
            return respond(&mut client, "502 Bad Gateway").await;
        };
        respond(&mut client, "200 OK").await?;
        copy_both_ways(client, server, requires_tls).await
    };
    let replaced = async {
        let is_replaced = |now: &Leadership| now.leader.as_ref() != Some(&leader);
        // The same leader can be back after the linger, as when it has won another election.
        while leadership.wait_for(is_replaced).await.is_ok() {
            sleep(TUNNEL_LINGER).await;
            if is_replaced(&leadership.borrow()) {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = replaced => Ok(()),
        ended = relaying => ended,
    }
}

/// Returns the node id that the request names, or `None` if it is no request for a tunnel.
async fn read_request(client: &mut Stream) -> io::Result<Option<u64>> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let left = TUNNEL_REQUEST_BYTES_MAX.saturating_sub(request.len());
        if (&mut *client).take(left as u64).read_buf(&mut request).await? == 0 {
            return Ok(None);
        }
    }
    let request = String::from_utf8_lossy(&request);
    let target = request.strip_prefix("CONNECT node-");
    let node = target.and_then(|target| target.split_once(".quorate.invalid:443 HTTP/1."));
    Ok(node.and_then(|(node, _)| node.parse().ok()))
}

async fn respond(client: &mut Stream, status: &str) -> io::Result<()> {
    let response = format!("HTTP/1.1 {status}\r\n\r\n");
    client.write_all(response.as_bytes()).await?;
    client.flush().await
}

/// Prefers the IP address at which this replica reaches the leader, because DNS may be slow or stale.
async fn dial(replica: &Replica, network: &dyn Network, address: &str) -> io::Result<Stream> {
    let ip = replica.client_ips().into_iter().find(|(name, _)| name == address);
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    match ip.zip(port) {
        Some(((_, ip), port)) => network.dial_place(SocketAddr::new(ip, port), address).await,
        None => network.dial(address).await,
    }
}

/// Copies with fixed buffers until either side closes. The leader closes a connection that stays silent.
async fn copy_both_ways(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
    requires_tls: bool,
) -> io::Result<()> {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (split(client), split(server));
    let requests = async {
        // This rules out a second hop. It also keeps a port with TLS from leading to a port without.
        let first = from_client.read_u8().await?;
        if first != TLS_START && (requires_tls || first != HTTP2_START) {
            return Err(io::Error::other("the client does not use the port's protocol"));
        }
        to_server.write_u8(first).await?;
        copy(&mut from_client, &mut to_server).await
    };
    tokio::select! {
        biased;
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
        ended = requests => ended.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test]
    async fn only_a_short_request_that_names_a_node_is_accepted() {
        let request = |target: &str, headers: &str| format!("CONNECT {target} HTTP/1.1\r\n{headers}\r\n");
        let long = format!("A: {}\r\n", "a".repeat(TUNNEL_REQUEST_BYTES_MAX));
        for (request, want) in [
            (request("node-7.quorate.invalid:443", ""), Some(7)),
            (request("node-7.quorate.invalid:443", "Host: a\r\n"), Some(7)),
            (request("node-7.quorate.invalid:443", &long), None),
            (request("node-x.quorate.invalid:443", ""), None),
            (request("127.0.0.1:2379", ""), None),
            ("CONNECT node-7.quorate.invalid:443 HTTP/1.1\r\n".to_owned(), None),
        ] {
            let (mut client, server) = duplex(2 * TUNNEL_REQUEST_BYTES_MAX);
            client.write_all(request.as_bytes()).await.unwrap();
            drop(client);
            let node = read_request(&mut Stream::new(server)).await.unwrap();
            assert_eq!(node, want, "{request}");
        }
    }

    #[tokio::test]
    async fn a_tunnel_carries_no_second_tunnel_and_no_plaintext_from_a_port_with_tls() {
        for (sent, requires_tls, passes) in [
            ("\x16hello", true, true),
            ("\x16hello", false, true),
            ("PRI * HTTP/2.0", false, true),
            ("PRI * HTTP/2.0", true, false),
            ("CONNECT node-1", false, false),
        ] {
            let ((mut client, near), (far, mut leader)) = (duplex(64), duplex(64));
            client.write_all(sent.as_bytes()).await.unwrap();
            drop(client);
            assert_eq!(copy_both_ways(near, far, requires_tls).await.is_ok(), passes);
            let mut received = String::new();
            leader.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, if passes { sent } else { "" });
        }
    }
}
