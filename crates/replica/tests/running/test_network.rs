//! An in-memory network on which a test can block chosen connections, delay them, or limit their bandwidth.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_host::{BoxFuture, Listen, Listener, Network, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

const BUFFER_BYTES: usize = 64 * 1024;
/// On a limited link, a connection waits for a larger write to arrive before it sends the next one.
const SMALL_BYTES: usize = 4 * 1024;
/// TCP's initial congestion window. On a limited link it doubles with each round trip, up to
/// [`BUFFER_BYTES`].
const INITIAL_WINDOW_BYTES: usize = 14_600;

const QUEUED_WRITES_MAX: usize = 256;

/// One direction of the connections that one host opened to another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flow {
    pub(crate) caller: usize,
    pub(crate) callee: usize,
    pub(crate) is_response: bool,
    /// The size of the write that is about to be sent.
    pub(crate) bytes: usize,
}

impl Flow {
    pub(crate) fn touches(self, host: usize) -> bool {
        self.caller == host || self.callee == host
    }

    pub(crate) fn sender(self) -> usize {
        if self.is_response {
            self.callee
        } else {
            self.caller
        }
    }
}

type IsBlocked = Box<dyn Fn(Flow) -> bool + Send + Sync>;
type DelayOf = Box<dyn Fn(Flow) -> Duration + Send>;

/// A link that carries everything that one host sends, in the order in which it was sent.
struct Uplink {
    host: usize,
    bytes_per_second: f64,
    busy_until: Instant,
}

impl Uplink {
    /// Queues `bytes` and returns their arrival time, or `None` if `sender` does not use this link.
    fn enqueue(&mut self, sender: usize, bytes: usize) -> Option<Instant> {
        (sender == self.host).then(|| {
            let takes = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
            self.busy_until = self.busy_until.max(Instant::now()) + takes;
            self.busy_until
        })
    }
}

pub(crate) struct TestNetwork {
    /// By address: the listening host and its backlog.
    listeners: Mutex<BTreeMap<String, (usize, mpsc::UnboundedSender<DuplexStream>)>>,
    is_blocked: watch::Sender<IsBlocked>,
    delay_of: Arc<Mutex<Option<DelayOf>>>,
    crashed: watch::Sender<Option<usize>>,
    uplink: Arc<Mutex<Option<Uplink>>>,
    breaks_after: Arc<Mutex<Duration>>,
}

impl TestNetwork {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            listeners: Mutex::default(),
            is_blocked: watch::Sender::new(Box::new(|_| false)),
            delay_of: Arc::default(),
            crashed: watch::Sender::new(None),
            uplink: Arc::default(),
            breaks_after: Arc::new(Mutex::new(Duration::MAX)),
        })
    }

    pub(crate) fn unblock_all(&self) {
        self.block(|_| false);
    }

    /// Delays the bytes of the matching flows until a later call unblocks them. Replaces the previous rule.
    pub(crate) fn block(&self, is_blocked: impl Fn(Flow) -> bool + Send + Sync + 'static) {
        drop(self.is_blocked.send_replace(Box::new(is_blocked)));
    }

    /// Delays each write, and those behind it on its connection. Replaces the previous rule.
    pub(crate) fn delay(&self, delay_of: impl Fn(Flow) -> Duration + Send + 'static) {
        *self.delay_of.lock().unwrap() = Some(Box::new(delay_of));
    }

    /// Closes the connections of `host` and refuses new ones, as the kernel does for a process that has died.
    pub(crate) fn crash(&self, host: usize) {
        self.crashed.send_replace(Some(host));
    }

    /// Lets the host of [`Self::crash`] connect again.
    pub(crate) fn reconnect(&self) {
        self.crashed.send_replace(None);
    }

    /// From now on, a connection breaks when its bytes have been blocked for this long.
    pub(crate) fn break_blocked_after(&self, limit: Duration) {
        *self.breaks_after.lock().unwrap() = limit;
    }

    /// Limits the total outgoing bandwidth of `host`. Each busy connection queues up to 64 KiB.
    pub(crate) fn limit_bandwidth(&self, host: usize, bytes_per_second: f64) {
        *self.uplink.lock().unwrap() = Some(Uplink {
            host,
            bytes_per_second,
            busy_until: Instant::now(),
        });
    }

    pub(crate) fn host(self: &Arc<Self>, index: usize) -> Arc<dyn Network> {
        let network = Arc::clone(self);
        Arc::new(Host { network, index })
    }

    fn connect(&self, caller: usize, address: &str) -> Option<DuplexStream> {
        let (callee, backlog) = self.listeners.lock().unwrap().get(address)?.clone();
        let is_down = move |crashed: &Option<usize>| [Some(caller), Some(callee)].contains(crashed);
        if is_down(&self.crashed.borrow()) {
            return None;
        }
        let ((dialled, near), (far, accepted)) = (duplex(BUFFER_BYTES), duplex(BUFFER_BYTES));
        backlog.send(accepted).ok()?;
        let ((from_caller, to_caller), (from_callee, to_callee)) = (split(near), split(far));
        for (from, to, is_response) in [(from_caller, to_callee, false), (from_callee, to_caller, true)] {
            let flow = Flow {
                caller,
                callee,
                is_response,
                bytes: 0,
            };
            let delivery = deliver(
                from,
                to,
                flow,
                self.is_blocked.subscribe(),
                Arc::clone(&self.delay_of),
                Arc::clone(&self.uplink),
                Arc::clone(&self.breaks_after),
            );
            let mut crashed = self.crashed.subscribe();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    Ok(_) = crashed.wait_for(is_down) => {}
                    _ = delivery => {}
                }
            });
        }
        Some(dialled)
    }
}

async fn deliver(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    flow: Flow,
    mut is_blocked: watch::Receiver<IsBlocked>,
    delay_of: Arc<Mutex<Option<DelayOf>>>,
    uplink: Arc<Mutex<Option<Uplink>>>,
    breaks_after: Arc<Mutex<Duration>>,
) -> io::Result<()> {
    let (queue, mut queued) = mpsc::channel::<(Option<Instant>, Vec<u8>)>(QUEUED_WRITES_MAX);
    let send = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut window = INITIAL_WINDOW_BYTES;
        loop {
            let length = from.read(&mut buffer[..window]).await?;
            let flow = Flow {
                bytes: length,
                ..flow
            };
            let limit = *breaks_after.lock().unwrap();
            let released = is_blocked.wait_for(|is_blocked| !is_blocked(flow));
            let is_open = matches!(timeout(limit, released).await, Ok(Ok(_)));
            if length == 0 || !is_open {
                return io::Result::Ok(());
            }
            let arrival = uplink
                .lock()
                .unwrap()
                .as_mut()
                .and_then(|link| link.enqueue(flow.sender(), length));
            let delay = delay_of.lock().unwrap().as_ref().map(|delay_of| delay_of(flow));
            let delayed = delay.map(|delay| Instant::now() + delay);
            queue
                .send((arrival.max(delayed), buffer[..length].to_vec()))
                .await
                .map_err(io::Error::other)?;
            if let Some(arrival) = arrival.filter(|_| length > SMALL_BYTES) {
                sleep_until(arrival).await;
                window = BUFFER_BYTES.min(2 * window);
            }
        }
    };
    let receive = async move {
        while let Some((arrival, bytes)) = queued.recv().await {
            if let Some(arrival) = arrival {
                sleep_until(arrival).await;
            }
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(send, receive).map(drop)
}

struct Host {
    network: Arc<TestNetwork>,
    index: usize,
}

impl Network for Host {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(vec![address.parse().map_err(io::Error::other)?]) })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let connection = self.network.connect(self.index, address);
            Ok(Stream::new(connection.ok_or(io::ErrorKind::ConnectionRefused)?))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let (dialled, backlog) = mpsc::unbounded_channel();
        let address = address.to_owned();
        let mut listeners = self.network.listeners.lock().unwrap();
        listeners.insert(address.clone(), (self.index, dialled));
        Box::pin(async { Ok(Listener::new(Backlog { backlog, address })) })
    }
}

struct Backlog {
    backlog: mpsc::UnboundedReceiver<DuplexStream>,
    address: String,
}

impl Listen for Backlog {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let connection = self.backlog.recv().await;
            Ok(Stream::new(connection.ok_or(io::ErrorKind::NotConnected)?))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.address.clone())
    }
}
