//! Connections within one process, so that tests can call a replica without sockets.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::SocketAddr;

use parking_lot::Mutex;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use crate::network::{BoxFuture, Listen, Listener, Stream};

/// The maximum number of connections waiting to be accepted. Further ones are refused.
const BACKLOG: usize = 1_024;

/// The listeners of an in-memory network, by address.
#[derive(Debug, Default)]
pub struct Pipes(Mutex<BTreeMap<String, mpsc::Sender<Stream>>>);

impl Pipes {
    /// Takes over `address`. An earlier listener there gets no further connections.
    pub fn listen(&self, address: String) -> Listener {
        let (sender, incoming) = mpsc::channel(BACKLOG);
        self.0.lock().insert(address.clone(), sender);
        Listener::new(PipeListener { incoming, address })
    }

    /// Opens a pipe that buffers `buffer_bytes` in each direction. The listener sees `source` as its remote
    /// address.
    pub fn connect(
        &self,
        address: &str,
        source: Option<SocketAddr>,
        buffer_bytes: usize,
    ) -> io::Result<DuplexStream> {
        let (ours, theirs) = duplex(buffer_bytes);
        let theirs = match source {
            Some(source) => Stream::new(theirs).coming_from(source),
            None => Stream::new(theirs),
        };
        match self.0.lock().get(address) {
            Some(backlog) if backlog.try_send(theirs).is_ok() => Ok(ours),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }
}

struct PipeListener {
    incoming: mpsc::Receiver<Stream>,
    address: String,
}

impl Listen for PipeListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            match self.incoming.recv().await {
                Some(stream) => Ok(stream),
                // After an error, a server would call again at once.
                None => pending().await,
            }
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.address.clone())
    }
}
