//! A handle to a client's connection, for the handlers of its requests.
//!
//! Each subscriber is notified once of how the connection ended, even if it subscribes afterwards. The server
//! that owns the connection detects the end. If it drops the connection without reporting one, that counts as
//! [`EndReason::ClosedByServer`].

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use crate::entropy;

/// How a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndReason {
    /// The client, or something on the path to it, closed or reset the connection.
    ClosedByClient,
    /// The client sent nothing for too long.
    TimedOut,
    /// The server closed the connection, because it is stopping or rejects what the client sent.
    ClosedByServer,
}

/// A cheaply cloneable handle to a client's connection, found in the extensions of its requests.
#[derive(Clone)]
pub struct Connection(Arc<Inner>);

/// The server's handle to a connection, through which it reports the end.
#[derive(Debug)]
pub struct ServedConnection(Connection);

struct Inner {
    id: u64,
    remote: Option<SocketAddr>,
    has_short_ping_timeout: AtomicBool,
    is_forwarded: bool,
    reads: AtomicU64,
    go_away: Notify,
    state: Mutex<State>,
    /// Notifies async waiters. A cancelled waiter frees its memory, whereas a callback stays registered.
    ended: watch::Sender<Option<EndReason>>,
}

enum State {
    /// The callbacks to run when the connection ends. The list is short, as each subscriber registers once.
    Open(Vec<EndCallback>),
    Ended(EndReason),
}

type EndCallback = Box<dyn FnOnce(EndReason) + Send>;

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Connection");
        debug.field("id", &self.0.id).field("remote", &self.0.remote);
        debug.finish_non_exhaustive()
    }
}

impl Connection {
    /// The client's address, if the network has one.
    #[must_use]
    pub fn remote(&self) -> Option<SocketAddr> {
        self.0.remote
    }

    /// A random id, so that it is unique across machines. Never 0.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.0.id
    }

    /// Returns a number derived from the client's IP address, without the port; 0 if it is unknown.
    #[must_use]
    pub fn host_id(&self) -> u64 {
        match self.0.remote.map(|remote| remote.ip().to_canonical()) {
            None => 0,
            // Set bit 32, so that 0.0.0.0 differs from an unknown host.
            Some(IpAddr::V4(address)) => 1 << 32 | u64::from(address.to_bits()),
            Some(IpAddr::V6(address)) => {
                let bits = address.to_bits();
                #[allow(clippy::cast_possible_truncation, reason = "both halves are used")]
                let (network, interface) = ((bits >> 64) as u64, bits as u64);
                (network.rotate_left(1) ^ interface) | 1 << 63
            }
        }
    }

    /// Makes the server time the connection out within seconds of an unanswered ping.
    pub fn use_short_ping_timeout(&self) {
        self.0.has_short_ping_timeout.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::use_short_ping_timeout`] was called.
    #[must_use]
    pub fn has_short_ping_timeout(&self) -> bool {
        self.0.has_short_ping_timeout.load(Ordering::Relaxed)
    }

    /// Whether this stands for a call that another replica has forwarded. Its end says nothing about the client.
    #[must_use]
    pub fn is_forwarded(&self) -> bool {
        self.0.is_forwarded
    }

    /// A number that rises whenever the client has sent something, which includes responses to pings.
    #[must_use]
    pub fn read_count(&self) -> u64 {
        self.0.reads.load(Ordering::Relaxed)
    }

    pub(crate) fn count_read(&self) {
        self.0.reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Makes the server ask the client to use a new connection for further calls. Calls in flight continue.
    pub fn go_away(&self) {
        self.0.go_away.notify_one();
    }

    /// Waits for [`Self::go_away`]. Only the server of the connection may call this.
    pub async fn go_away_requested(&self) {
        self.0.go_away.notified().await;
    }

    /// Calls `callback` once when the connection ends, or at once if it has ended already. It must not block.
    pub fn when_ended(&self, callback: impl FnOnce(EndReason) + Send + 'static) {
        let ended = match &mut *self.state() {
            State::Open(callbacks) => {
                callbacks.push(Box::new(callback));
                return;
            }
            State::Ended(ended) => *ended,
        };
        callback(ended);
    }

    /// Waits until the connection has ended, and returns how.
    pub async fn wait_for_end(&self) -> EndReason {
        let mut ended = self.0.ended.subscribe();
        let ended = ended.wait_for(Option::is_some).await.ok();
        // The wait cannot fail, because `self` holds the sender.
        ended.and_then(|r| *r).unwrap_or(EndReason::ClosedByServer)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    fn end(&self, ended: EndReason) {
        let before = match &mut *self.state() {
            State::Ended(_) => return,
            open @ State::Open(_) => std::mem::replace(open, State::Ended(ended)),
        };
        self.0.ended.send_replace(Some(ended));
        if let State::Open(callbacks) = before {
            for callback in callbacks {
                callback(ended);
            }
        }
    }
}

impl ServedConnection {
    /// A new connection from the `remote` address.
    #[must_use]
    pub fn new(remote: Option<SocketAddr>) -> Self {
        Self::open(remote, false)
    }

    /// Stands for the connection of a client at `remote`, whose call another replica has forwarded.
    #[must_use]
    pub fn forwarded(remote: Option<SocketAddr>) -> Self {
        Self::open(remote, true)
    }

    fn open(remote: Option<SocketAddr>, is_forwarded: bool) -> Self {
        Self(Connection(Arc::new(Inner {
            id: entropy::random_u64().max(1),
            remote,
            has_short_ping_timeout: AtomicBool::new(false),
            is_forwarded,
            reads: AtomicU64::new(0),
            go_away: Notify::new(),
            state: Mutex::new(State::Open(Vec::new())),
            ended: watch::Sender::default(),
        })))
    }

    /// The handle for the connection's request handlers.
    #[must_use]
    pub fn connection(&self) -> Connection {
        self.0.clone()
    }

    /// Reports how the connection ended.
    pub fn report_end(self, ended: EndReason) {
        self.0.end(ended);
    }
}

impl Drop for ServedConnection {
    fn drop(&mut self) {
        self.0.end(EndReason::ClosedByServer);
    }
}

#[cfg(test)]
mod tests {
    use super::EndReason::{ClosedByClient, ClosedByServer, TimedOut};
    use super::*;

    fn record_ends(connection: &Connection) -> Arc<Mutex<Vec<EndReason>>> {
        let observed = Arc::new(Mutex::new(Vec::new()));
        let recorder = Arc::clone(&observed);
        connection.when_ended(move |ended| recorder.lock().push(ended));
        observed
    }

    #[tokio::test]
    async fn a_waiter_learns_how_the_connection_ended() {
        let served = ServedConnection::new(None);
        let connection = served.connection();
        let waiter = connection.clone();
        let (observed, ()) =
            tokio::join!(biased; waiter.wait_for_end(), async { served.report_end(TimedOut) });
        assert_eq!((observed, connection.wait_for_end().await), (TimedOut, TimedOut));
    }

    #[test]
    fn callbacks_registered_before_or_after_the_end_run_once() {
        for want in [ClosedByClient, TimedOut, ClosedByServer] {
            let served = ServedConnection::new(None);
            let connection = served.connection();
            let before = record_ends(&connection);
            assert!(before.lock().is_empty());
            served.report_end(want);
            let after = record_ends(&connection);
            for observed in [before, after] {
                assert_eq!(*observed.lock(), [want]);
            }
        }
    }

    #[test]
    fn a_dropped_connection_counts_as_closed_by_the_server() {
        let served = ServedConnection::new(None);
        let observed = record_ends(&served.connection());
        drop(served);
        assert_eq!(*observed.lock(), [ClosedByServer]);
    }

    #[test]
    fn the_host_id_depends_on_the_address_and_not_on_the_port() {
        let host = |address: Option<&str>| {
            let address = address.map(|address| address.parse().expect("an address"));
            ServedConnection::new(address).connection().host_id()
        };
        assert_eq!(host(None), 0);
        assert_eq!(host(Some("10.0.0.1:1")), host(Some("10.0.0.1:2")));
        assert_eq!(host(Some("10.0.0.1:1")), host(Some("[::ffff:10.0.0.1]:2")));
        let hosts = ["0.0.0.0:1", "10.0.0.1:1", "10.0.0.2:1", "[::1]:1", "[fe80::1]:1"];
        let mut numbers: Vec<u64> = hosts.iter().map(|address| host(Some(address))).collect();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), hosts.len());
        assert!(!numbers.contains(&0));
    }
}
