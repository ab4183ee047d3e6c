//! The real network: TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, lookup_host};

use crate::dial::dial_tcp;
use crate::high_descriptors::HighDescriptorTcp;
use crate::network::{BoxFuture, Listen, Listener, Network, Stream};

/// All clients dial at once after a restart, and those beyond the backlog lose a second or more. The default is
/// 128. The kernel lowers this value to `net.core.somaxconn`.
const BACKLOG: i32 = 16_384;

/// Real TCP, without Nagle's delay: every message here is small and urgent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl Network for Tcp {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(lookup_host(address).await?.collect()) })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = dial_tcp(address).await?;
            stream.set_nodelay(true)?;
            Ok(Stream::tcp(stream))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            SockRef::from(&listener).listen(BACKLOG)?;
            Ok(Listener::new(listener))
        })
    }

    /// Returns the variant whose sockets the kernel closes first when the process dies.
    fn first_to_end(&self) -> Option<Arc<dyn Network>> {
        Some(Arc::new(HighDescriptorTcp))
    }
}

/// HTTP/1 has no pings, so only TCP keepalive ends the idle watch of a client whose host is gone.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(120);

/// How long the peer may leave sent data unread. Without this limit, a client that stops reading would keep a
/// large response in the server's memory forever.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(60);

impl Listen for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let (stream, remote) = TcpListener::accept(self).await?;
            stream.set_nodelay(true)?;
            SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER))?;
            #[cfg(target_os = "linux")]
            SockRef::from(&stream).set_tcp_user_timeout(Some(USER_TIMEOUT))?;
            let local = stream.local_addr()?.ip();
            Ok(Stream::tcp(stream).coming_from(remote).arriving_at(local))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.local_addr()?.to_string())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn bytes_go_both_ways_and_a_closed_listener_refuses_connections() {
        assert_round_trip(&Tcp).await;
        assert_round_trip(&*Tcp.first_to_end().expect("a variant whose sockets close first")).await;
    }

    #[tokio::test]
    async fn is_write_vectored_is_false_only_on_the_first_call() {
        let mut listener = Tcp.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_address().expect("an address");
        let (dialed, accepted) = tokio::join!(Tcp.dial(&address), listener.accept());
        for stream in [dialed.expect("dialed"), accepted.expect("accepted")] {
            let results = [(); 3].map(|()| stream.is_write_vectored());
            assert_eq!(results, [false, true, true]);
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn hundreds_of_connections_can_wait_to_be_accepted() {
        let kernel_max = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let listener = Tcp.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_address().expect("an address");
        for _ in 0..kernel_max.trim().parse::<usize>().unwrap().min(500) {
            let dialed = tokio::time::timeout(Duration::from_secs(30), Tcp.dial(&address)).await;
            assert!(matches!(dialed, Ok(Ok(_))));
        }
    }

    async fn assert_round_trip(tcp: &dyn Network) {
        let mut listener = tcp.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_address().expect("an address");
        let (dialed, accepted) = tokio::join!(tcp.dial(&address), listener.accept());
        let (mut dialed, mut accepted) = (dialed.expect("dialed"), accepted.expect("accepted"));
        dialed.write_all(b"ping").await.expect("written");
        let mut received = [0; 4];
        accepted.read_exact(&mut received).await.expect("read");
        assert_eq!(&received, b"ping");

        drop(listener);
        let refused = tcp.dial(&address).await.map(|_| ()).expect_err("nothing listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
