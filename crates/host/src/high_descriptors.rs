//! TCP sockets that the kernel closes first when the process dies.
//!
//! Failover starts when the peers see a replica's connections break and its port refuse new ones. Linux
//! closes the files of a killed process one by one, starting with the highest descriptor, and a new file gets
//! the lowest free one (observed on Linux 6.18). A leader opens its peer connections before it has any
//! clients, so by default they would close after all client connections.
//!
//! This module moves those connections to descriptors above all others. Listeners get higher ones still, so
//! that a peer that sees a connection break and redials is refused. If no high descriptor is free, a socket
//! keeps its original descriptor, which only delays detection.
//!
//! These connections also have a reserve of descriptors, so that clients cannot keep the replicas apart.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::pin::pin;

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream, lookup_host};

use crate::descriptor_reserve::{DescriptorReserve, is_descriptor_shortage};
use crate::dial::dial_tcp;
use crate::network::{BoxFuture, Listen, Listener, Network, Stream};

/// The end of the descriptor range, unless the process's limit is lower. It is above the descriptors that a
/// replica uses for clients. The kernel keeps eight bytes for each descriptor up to the highest.
const DESCRIPTOR_END: u32 = 32_768;
/// The number of descriptors at the end of the range that are for listeners.
const LISTENER_DESCRIPTORS: u32 = 16;
/// The number of descriptors, just below the listeners' range, that are reserved for connections.
const CONNECTION_DESCRIPTORS: u32 = 512;

/// Enough for four connections to each of four peers, and as many from them.
static RESERVE: DescriptorReserve = DescriptorReserve::new(32);

#[derive(Debug, Clone, Copy)]
pub(crate) struct HighDescriptorTcp;

/// A listener that also moves its accepted connections to high descriptors.
struct HighDescriptorListener(TcpListener);

/// Returns the lowest of the last `count` descriptors of the range.
fn first_high_fd(count: u32) -> u32 {
    let limit = getrlimit(Resource::Nofile).current;
    let end = limit.map_or(DESCRIPTOR_END, |limit| {
        u32::try_from(limit).map_or(DESCRIPTOR_END, |limit| limit.min(DESCRIPTOR_END))
    });
    end.saturating_sub(count)
}

/// Moves a socket to one of the last `count` descriptors, if possible.
fn move_to_high_fd(socket: OwnedFd, count: u32) -> OwnedFd {
    let first = i32::try_from(first_high_fd(count)).unwrap_or(i32::MAX);
    fcntl_dupfd_cloexec(&socket, first).unwrap_or(socket)
}

fn prepare_stream(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    let socket = move_to_high_fd(
        stream.into_std()?.into(),
        LISTENER_DESCRIPTORS + CONNECTION_DESCRIPTORS,
    );
    TcpStream::from_std(socket.into())
}

/// Runs `open_socket`, and once more with a reserved descriptor if the process has no other.
async fn with_reserve<T, F: Future<Output = io::Result<T>>>(open_socket: impl Fn() -> F) -> io::Result<T> {
    RESERVE.refill();
    match open_socket().await {
        Err(error) if is_descriptor_shortage(&error) => {}
        opened => return opened,
    }
    let mut retry = pin!(open_socket());
    // A client would take a descriptor that stayed free while this waits.
    poll_fn(|context| {
        RESERVE.release_one();
        let opened = retry.as_mut().poll(context);
        RESERVE.refill();
        opened
    })
    .await
}

impl Network for HighDescriptorTcp {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(lookup_host(address).await?.collect()) })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            Ok(Stream::new(prepare_stream(
                with_reserve(|| dial_tcp(address)).await?,
            )?))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?.into_std()?;
            let socket = move_to_high_fd(listener.into(), LISTENER_DESCRIPTORS);
            Ok(Listener::new(HighDescriptorListener(TcpListener::from_std(
                socket.into(),
            )?)))
        })
    }
}

impl Listen for HighDescriptorListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let (stream, remote) = with_reserve(|| self.0.accept()).await?;
            Ok(Stream::new(prepare_stream(stream)?).coming_from(remote))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.0.local_addr()?.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[tokio::test]
    async fn connections_get_high_descriptors_and_listeners_higher_ones() {
        let bound = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = bound.local_addr().expect("an address");
        let listener = move_to_high_fd(bound.into_std().expect("a socket").into(), LISTENER_DESCRIPTORS);
        let dialled = TcpStream::connect(address)
            .await
            .expect("the same socket listens");
        let before = dialled.as_raw_fd();
        let dialled = prepare_stream(dialled).expect("the descriptor is moved");
        assert!(
            before < dialled.as_raw_fd(),
            "the original descriptor was {before}"
        );
        assert!(dialled.as_raw_fd() < listener.as_raw_fd());
        let other = TcpStream::connect(address).await.expect("dialled");
        assert!(
            other.as_raw_fd() < dialled.as_raw_fd(),
            "ordinary sockets get lower descriptors"
        );
    }
}
