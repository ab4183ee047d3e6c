//! A TCP proxy that can reset its connections.
//!
//! Bytes pass unchanged, without delay or loss. [`Proxy::reset`] resets both sides of every connection, as a
//! firewall or a dying proxy does, and new connections work at once. The proxy can connect from another
//! loopback address, to pose as a separate host. Dropping it closes all connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// A running proxy to one target address.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    /// Cancelled to reset the current connections.
    reset_token: Arc<Mutex<CancellationToken>>,
    dials: Arc<Dials>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Dials {
    count: AtomicUsize,
    /// Connections are refused until `count` reaches this.
    refused_until: AtomicUsize,
}

impl Proxy {
    /// Listens on a free loopback port and forwards every connection to `target`.
    pub async fn start(target: SocketAddr) -> io::Result<Self> {
        Self::start_from(Ipv4Addr::LOCALHOST, target).await
    }

    /// Like [`Self::start`], but connects to `target` from `host`, which must be a loopback address.
    pub async fn start_from(host: Ipv4Addr, target: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let reset_token = Arc::new(Mutex::new(CancellationToken::new()));
        let dials = Arc::<Dials>::default();
        let task = tokio::spawn(accept(
            listener,
            host,
            target,
            Arc::clone(&reset_token),
            Arc::clone(&dials),
        ));
        Ok(Self {
            address,
            reset_token,
            dials,
            task,
        })
    }

    /// The address that the proxy listens on.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns how many connections clients have opened, including refused ones.
    #[must_use]
    pub fn dials(&self) -> usize {
        self.dials.count.load(Ordering::SeqCst)
    }

    /// Closes the next `count` connections as soon as they open. Replaces any earlier count.
    pub fn refuse(&self, count: usize) {
        let until = self.dials().saturating_add(count);
        self.dials.refused_until.store(until, Ordering::SeqCst);
    }

    /// Resets all connections.
    pub fn reset(&self) {
        let mut reset_token = self.reset_token.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *reset_token).cancel();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(
    listener: TcpListener,
    host: Ipv4Addr,
    target: SocketAddr,
    reset_token: Arc<Mutex<CancellationToken>>,
    dials: Arc<Dials>,
) {
    // This set is dropped with the task, which aborts the connections.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Ok((client, _)) = listener.accept() => {
                if dials.count.fetch_add(1, Ordering::SeqCst) < dials.refused_until.load(Ordering::SeqCst) {
                    continue;
                }
                let reset_token = reset_token.lock().unwrap_or_else(PoisonError::into_inner).clone();
                connections.spawn(relay(client, host, target, reset_token));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn dial(host: Ipv4Addr, target: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(IpAddr::V4(host), 0))?;
    socket.connect(target).await
}

async fn relay(mut client: TcpStream, host: Ipv4Addr, target: SocketAddr, reset_token: CancellationToken) {
    let Ok(mut server) = dial(host, target).await else {
        return;
    };
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    tokio::select! {
        _ = copy_bidirectional(&mut client, &mut server) => {}
        () = reset_token.cancelled() => {
            // Closing a socket with a linger time of zero sends a reset.
            let _ = client.set_zero_linger();
            let _ = server.set_zero_linger();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn reset_breaks_connections_and_new_ones_work() {
        let echo = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let target = echo.local_addr().expect("an address");
        let echoing = tokio::spawn(async move {
            let mut tasks = JoinSet::new();
            while let Ok((mut stream, _)) = echo.accept().await {
                tasks.spawn(async move {
                    let (mut read, mut write) = stream.split();
                    tokio::io::copy(&mut read, &mut write).await
                });
            }
        });
        let proxy = Proxy::start(target).await.expect("a proxy");
        for _ in 0..3 {
            let mut stream = TcpStream::connect(proxy.address()).await.expect("connected");
            stream.write_all(b"ping").await.expect("written");
            let mut four = [0; 4];
            stream.read_exact(&mut four).await.expect("read");
            assert_eq!(&four, b"ping");
            proxy.reset();
            let error = stream.read(&mut four).await.expect_err("the connection is reset");
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        }
        echoing.abort();
    }
}
