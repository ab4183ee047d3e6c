//! An in-process network of duplex pipes, so that tests can call a replica without sockets.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use quorate_host::{BoxFuture, Listen, Listener, Network, Stream};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

const BUFFER_BYTES: usize = 64 * 1024;
/// The maximum number of connections waiting to be accepted. Further ones are refused.
const BACKLOG: usize = 1_024;

/// The listeners, by address.
#[derive(Debug, Default)]
pub struct PipeNetwork(Mutex<BTreeMap<String, mpsc::Sender<DuplexStream>>>);

impl Network for PipeNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let resolved = address.parse().map_err(io::Error::other);
        Box::pin(async { Ok(vec![resolved?]) })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let listening = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(address)
            .cloned();
        Box::pin(async move {
            let (ours, theirs) = duplex(BUFFER_BYTES);
            let accepted = listening.is_some_and(|listening| listening.try_send(theirs).is_ok());
            if accepted {
                Ok(Stream::new(ours))
            } else {
                Err(io::ErrorKind::ConnectionRefused.into())
            }
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let (sender, incoming) = mpsc::channel(BACKLOG);
        let mut listeners = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.insert(address.to_owned(), sender);
        let address = address.to_owned();
        Box::pin(async { Ok(Listener::new(PipeListener { incoming, address })) })
    }
}

struct PipeListener {
    incoming: mpsc::Receiver<DuplexStream>,
    address: String,
}

impl Listen for PipeListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let connection = self.incoming.recv().await;
            connection
                .map(Stream::new)
                .ok_or_else(|| io::ErrorKind::NotConnected.into())
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.address.clone())
    }
}
