//! Real TCP whose end is seen before that of everything else.
//!
//! A replica that dies is replaced once the others see its connections break and its port refuse them. Linux closes the files of a
//! process that was killed one after the other, beginning with the highest number, and a new file has the lowest that is free
//! (seen with Linux 6.18). A leader opens these connections before it has any clients, so they broke after those of all its clients.
//!
//! Promises: these connections have higher numbers than all others, and listeners have higher ones still, so that whoever sees a connection
//! break and dials again is refused. Where numbers are short they stay as they are, which costs time and nothing else.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream};

use crate::network::{BoxFuture, Listen, Listener, Network, Stream, Tcp};

/// Numbers end here, or where the process may have no more. Above all that a replica opens for clients; the kernel keeps eight bytes for each
/// number up to the highest.
const END: u32 = 32_768;
/// Listeners have the last so many numbers,
const LISTENERS: u32 = 16;
/// and connections the ones before these.
const CONNECTIONS: u32 = 512;

/// See the module.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TcpFirstToEnd;

/// A listener whose connections are such, too.
struct Raised(TcpListener);

/// The first of the last `places` numbers.
fn first(places: u32) -> u32 {
    let limit = getrlimit(Resource::Nofile).current;
    let end = limit.map_or(END, |limit| {
        u32::try_from(limit).map_or(END, |limit| limit.min(END))
    });
    end.saturating_sub(places)
}

/// The same socket under one of the last `places` numbers.
fn raised(socket: OwnedFd, places: u32) -> OwnedFd {
    let first = i32::try_from(first(places)).unwrap_or(i32::MAX);
    fcntl_dupfd_cloexec(&socket, first).unwrap_or(socket)
}

fn connection(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    let raised = raised(stream.into_std()?.into(), LISTENERS + CONNECTIONS);
    TcpStream::from_std(raised.into())
}

impl Network for TcpFirstToEnd {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Tcp.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move { Ok(Stream::new(connection(TcpStream::connect(address).await?)?)) })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?.into_std()?;
            let raised = raised(listener.into(), LISTENERS);
            Ok(Listener::new(Raised(TcpListener::from_std(raised.into())?)))
        })
    }
}

impl Listen for Raised {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let (stream, remote) = self.0.accept().await?;
            Ok(Stream::new(connection(stream)?).coming_from(remote))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Listen::local_address(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[tokio::test]
    async fn connections_have_high_numbers_and_listeners_higher_ones() {
        let bound = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = bound.local_addr().expect("an address");
        let listener = raised(bound.into_std().expect("a socket").into(), LISTENERS);
        let dialled = TcpStream::connect(address)
            .await
            .expect("the same socket listens");
        let before = dialled.as_raw_fd();
        let dialled = connection(dialled).expect("raised");
        assert!(before < dialled.as_raw_fd(), "it had {before}");
        assert!(dialled.as_raw_fd() < listener.as_raw_fd());
        let other = TcpStream::connect(address).await.expect("dialled");
        assert!(other.as_raw_fd() < dialled.as_raw_fd(), "others are below");
    }
}
