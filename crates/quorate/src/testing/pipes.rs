//! An in-process network of duplex pipes, so that tests can call a replica without sockets.

use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;

use quorate_host::{BoxFuture, Listener, Network, Pipes, Stream};

const BUFFER_BYTES: usize = 64 * 1024;

/// The listeners, by address.
// This type was released as unwind safe, which parking_lot's locks are not.
#[derive(Debug, Default)]
pub struct PipeNetwork(AssertUnwindSafe<Pipes>);

impl Network for PipeNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let resolved = address.parse().map_err(io::Error::other);
        Box::pin(async { Ok(vec![resolved?]) })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move { self.0.connect(address, None, BUFFER_BYTES).map(Stream::new) })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let listener = self.0.listen(address.to_owned());
        Box::pin(async { Ok(listener) })
    }
}
