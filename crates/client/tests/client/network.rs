//! An in-memory network for tests, which can cut, freeze or refuse the connections to an address.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use quorate_host::{BoxFuture, Listen, Listener, Network, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

const BUFFER: usize = 64 * 1024;

/// An address exists once something has listened on it. Clones share the network.
#[derive(Clone, Default)]
pub(crate) struct MemoryNetwork(Arc<Mutex<BTreeMap<String, Endpoint>>>);

struct Endpoint {
    /// `None` while nothing listens: dials are refused.
    accepts: Option<mpsc::UnboundedSender<DuplexStream>>,
    relays: JoinSet<()>,
    frozen: watch::Sender<bool>,
    dial_count: usize,
}

impl MemoryNetwork {
    /// Cuts all connections to `address` and refuses new ones, as the kernel does for a killed process.
    pub(crate) fn kill(&self, address: &str) {
        let mut endpoints = self.0.lock().unwrap();
        let endpoint = endpoints.get_mut(address).expect("a known address");
        endpoint.accepts = None;
        endpoint.relays.abort_all();
    }

    /// Stops or resumes all traffic in both directions, without breaking any connection.
    pub(crate) fn freeze(&self, address: &str, frozen: bool) {
        self.0.lock().unwrap()[address].frozen.send_replace(frozen);
    }

    /// Cuts the connections to `address`; new ones are accepted.
    pub(crate) fn disconnect(&self, address: &str) {
        self.0
            .lock()
            .unwrap()
            .get_mut(address)
            .expect("a known address")
            .relays
            .abort_all();
    }

    pub(crate) fn dial_count(&self, address: &str) -> usize {
        self.0.lock().unwrap()[address].dial_count
    }

    pub(crate) fn connection_count(&self) -> usize {
        let mut endpoints = self.0.lock().unwrap();
        let open = endpoints.values_mut().map(|endpoint| {
            while endpoint.relays.try_join_next().is_some() {}
            endpoint.relays.len()
        });
        open.sum()
    }
}

impl Network for MemoryNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let message = format!("{address} cannot be resolved: the in-memory network has no IP addresses");
        Box::pin(async { Err(io::Error::other(message)) })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let mut endpoints = self.0.lock().unwrap();
            let Some(endpoint) = endpoints.get_mut(address) else {
                return Err(io::Error::other("failed to lookup address information"));
            };
            endpoint.dial_count += 1;
            let Some(accepts) = &endpoint.accepts else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            let (client_end, left) = duplex(BUFFER);
            let (right, server_end) = duplex(BUFFER);
            if accepts.send(server_end).is_err() {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let frozen = endpoint.frozen.subscribe();
            endpoint.relays.spawn(relay(left, right, frozen));
            Ok(Stream::new(client_end))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let (accepts, accepted) = mpsc::unbounded_channel();
            let mut endpoints = self.0.lock().unwrap();
            let endpoint = endpoints.entry(address.to_owned()).or_insert_with(|| Endpoint {
                accepts: None,
                relays: JoinSet::new(),
                frozen: watch::Sender::new(false),
                dial_count: 0,
            });
            endpoint.accepts = Some(accepts);
            let address = address.to_owned();
            Ok(Listener::new(MemoryListener { accepted, address }))
        })
    }
}

struct MemoryListener {
    accepted: mpsc::UnboundedReceiver<DuplexStream>,
    address: String,
}

impl Listen for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            match self.accepted.recv().await {
                Some(stream) => Ok(Stream::new(stream)),
                // The address was killed, so no more connections arrive.
                None => std::future::pending().await,
            }
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.address.clone())
    }
}

/// Relays bytes both ways until one end is dropped. Aborting it cuts the connection.
async fn relay(left: DuplexStream, right: DuplexStream, frozen: watch::Receiver<bool>) {
    let ((left_in, left_out), (right_in, right_out)) = (split(left), split(right));
    tokio::select! {
        biased;
        () = copy_bytes(left_in, right_out, frozen.clone()) => {}
        () = copy_bytes(right_in, left_out, frozen) => {}
    }
}

async fn copy_bytes(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    mut frozen: watch::Receiver<bool>,
) {
    let mut bytes = vec![0; BUFFER];
    while let Ok(read @ 1..) = from.read(&mut bytes).await {
        let thawed = frozen.wait_for(|frozen| !frozen).await.is_ok();
        if !thawed || to.write_all(&bytes[..read]).await.is_err() {
            return;
        }
    }
}
