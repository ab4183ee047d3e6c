//! A network that reaches the leader through another replica. `path.proto` describes the protocol.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_host::{BoxFuture, Listener, Network, Stream};
use quorate_types::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const RESPONSE_BYTES_MAX: usize = 1_024;

/// Every dial leads to `leader`. TLS goes on top of this network, so that it verifies the leader.
pub(super) struct TunnelNetwork {
    pub(super) inner: Arc<dyn Network>,
    pub(super) relay: Arc<str>,
    pub(super) leader: NodeId,
}

impl Network for TunnelNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let mut stream = self.inner.dial(&self.relay).await?;
            let target = format!("node-{}.quorate.invalid:443", self.leader.0);
            let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n");
            stream.write_all(request.as_bytes()).await?;
            stream.flush().await?;
            let mut response = Vec::new();
            while !response.ends_with(b"\r\n\r\n") && response.len() < RESPONSE_BYTES_MAX {
                response.push(stream.read_u8().await?);
            }
            if response.starts_with(b"HTTP/1.1 200 ") {
                return Ok(stream);
            }
            let response = String::from_utf8_lossy(&response);
            let status = response.lines().next().unwrap_or_default();
            Err(io::Error::other(format!("the relay responded with {status:?}")))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}
