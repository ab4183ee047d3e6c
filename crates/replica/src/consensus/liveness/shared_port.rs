//! Serves liveness links (crash detection) and peer gRPC on one port, told apart by their first bytes.
//!
//! The liveness listener owns the socket, so the port closes last at shutdown: peers interpret a closed port
//! as a crash.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_host::{BoxFuture, Listen, Listener, Stream};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::hello::MAGIC;
use crate::base::config::Listeners;

/// The limit on connections that have not sent their first bytes, or that the peer service has not accepted
/// yet. Further connections are closed.
const PENDING_MAX: usize = 256;
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

impl Listeners {
    /// Splits one listener into a liveness listener and a peer listener.
    #[must_use]
    pub fn shared(listener: Listener) -> Self {
        let (peers, connections) = mpsc::channel(PENDING_MAX);
        let address = listener.local_address().ok();
        Self {
            liveness: Listener::new(LivenessSide {
                listener,
                pending: FuturesUnordered::new(),
                peers,
            }),
            peer: Listener::new(PeerSide { connections, address }),
        }
    }
}

struct LivenessSide {
    listener: Listener,
    pending: FuturesUnordered<BoxFuture<'static, Option<([u8; MAGIC.len()], Stream)>>>,
    peers: mpsc::Sender<Stream>,
}

impl Listen for LivenessSide {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            loop {
                tokio::select! {
                    accepted = self.listener.accept() => {
                        let stream = accepted?;
                        if self.pending.len() < PENDING_MAX {
                            self.pending.push(Box::pin(peek(stream)));
                        }
                    }
                    Some(peeked) = self.pending.next() => match peeked {
                        Some((MAGIC, stream)) => return Ok(stream),
                        // This fails once the peer service has stopped, which closes the connection.
                        Some((_, stream)) => drop(self.peers.try_send(stream)),
                        None => {}
                    },
                }
            }
        })
    }

    fn local_address(&self) -> io::Result<String> {
        self.listener.local_address()
    }
}

struct PeerSide {
    connections: mpsc::Receiver<Stream>,
    address: Option<String>,
}

impl Listen for PeerSide {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let connection = self.connections.recv().await;
            connection.ok_or_else(|| io::ErrorKind::NotConnected.into())
        })
    }

    fn local_address(&self) -> io::Result<String> {
        let address = self.address.clone();
        address.ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }
}

/// Returns the first bytes of a connection, and the connection with those bytes put back.
async fn peek(mut stream: Stream) -> Option<([u8; MAGIC.len()], Stream)> {
    let mut first = [0; MAGIC.len()];
    let read = timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut first)).await;
    read.ok()?.ok()?;
    stream.unread(&first);
    Some((first, stream))
}

#[cfg(test)]
mod tests {
    use quorate_host::{Network, Tcp};
    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn content(accepted: io::Result<Stream>) -> String {
        let mut text = String::new();
        accepted.unwrap().read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn connections_arrive_whole_and_an_idle_connection_delays_no_other() {
        let Listeners {
            mut liveness,
            mut peer,
        } = Listeners::shared(Tcp.listen("127.0.0.1:0").await.unwrap());
        let address = peer.local_address().unwrap();
        let _silent = Tcp.dial(&address).await.unwrap();
        for text in ["short", "PRI * HTTP/2.0", "QUORLIVE hello"] {
            let mut stream = Tcp.dial(&address).await.unwrap();
            stream.write_all(text.as_bytes()).await.unwrap();
        }
        assert_eq!(content(liveness.accept().await).await, "QUORLIVE hello");
        let accepted = tokio::select! {
            accepted = peer.accept() => accepted,
            _ = liveness.accept() => panic!("unexpected second liveness connection"),
        };
        assert_eq!(content(accepted).await, "PRI * HTTP/2.0");

        drop(peer);
        assert!(
            Tcp.dial(&address).await.is_ok(),
            "the port outlives the peer service"
        );
    }
}
