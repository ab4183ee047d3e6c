//! Carries a connection's bytes from one pipe to another, under the faults that the test has set.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(crate) const BUFFER_BYTES: usize = 64 * 1024;
/// TCP's initial congestion window. On a limited link it doubles with each round trip, up to
/// [`BUFFER_BYTES`].
pub(crate) const INITIAL_WINDOW_BYTES: usize = 14_600;
/// On a limited link, a connection waits for a larger write to arrive before it sends the next one.
const SMALL_BYTES: usize = 4 * 1024;
const QUEUED_WRITES_MAX: usize = 256;

/// One direction of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Flow {
    /// The host that dialled; `usize::MAX` for a caller without a host.
    pub caller: usize,
    /// The host that was dialled.
    pub callee: usize,
    /// The address that was dialled.
    pub address: SocketAddr,
    /// Dials to relayed ports are numbered from 1.
    pub connection: usize,
    /// Whether the callee sends.
    pub is_response: bool,
    /// The size of the write that is about to be sent; zero for a dial or a close.
    pub bytes: usize,
}

impl Flow {
    /// Whether `host` is at either end.
    pub fn touches(self, host: usize) -> bool {
        self.caller == host || self.callee == host
    }

    /// The host that sends in this direction.
    pub fn sender(self) -> usize {
        if self.is_response {
            self.callee
        } else {
            self.caller
        }
    }
}

/// What happens to a dial or a write.
pub enum Action {
    /// Nothing.
    Pass,
    /// The next write is read only after this time, so that delays add up.
    Delay(Duration),
    /// Nothing more passes in this direction, even after the fault.
    Stall,
    /// Refuses the dial, or closes this direction.
    Reset,
}

/// A link that carries everything that one host sends, in the order in which it was sent.
pub(crate) struct Uplink {
    pub(crate) host: usize,
    pub(crate) bytes_per_second: f64,
    pub(crate) busy_until: Instant,
}

/// The methods of `TestNetwork` that set these rules describe them.
#[derive(Default)]
pub(crate) struct Rules {
    pub(crate) is_blocked: Option<Box<dyn Fn(Flow) -> bool + Send>>,
    pub(crate) frozen: BTreeSet<SocketAddr>,
    pub(crate) breaks_after: Option<Duration>,
    pub(crate) fault: Option<Box<dyn Fn(Flow, &mut Vec<u8>) -> Action + Send>>,
    pub(crate) delay_of: Option<Box<dyn Fn(Flow) -> Duration + Send>>,
    pub(crate) uplink: Option<Uplink>,
}

#[derive(Default)]
pub(crate) struct Faults {
    rules: Mutex<Rules>,
    changed: watch::Sender<()>,
}

impl Faults {
    pub(crate) fn change(&self, change: impl FnOnce(&mut Rules)) {
        change(&mut self.rules.lock());
        self.changed.send_replace(());
    }

    /// Applies the test's [`Action`]. Returns false for a reset.
    pub(crate) async fn passes(&self, flow: Flow, bytes: &mut Vec<u8>) -> bool {
        let action = self.rules.lock().fault.as_ref().map(|fault| fault(flow, bytes));
        match action {
            None | Some(Action::Pass) => {}
            Some(Action::Delay(delay)) => sleep(delay).await,
            Some(Action::Stall) => pending().await,
            Some(Action::Reset) => return false,
        }
        true
    }

    fn is_blocked(&self, flow: Flow) -> bool {
        let rules = self.rules.lock();
        let is_frozen = flow.bytes > 0 && rules.frozen.contains(&flow.address);
        is_frozen || rules.is_blocked.as_ref().is_some_and(|rule| rule(flow))
    }

    /// Returns false if the connection breaks first.
    async fn wait_until_unblocked(&self, flow: Flow) -> bool {
        let limit = self.rules.lock().breaks_after.unwrap_or(Duration::MAX);
        let mut changed = self.changed.subscribe();
        let unblocked = changed.wait_for(|()| !self.is_blocked(flow));
        timeout(limit, unblocked).await.is_ok()
    }

    /// Queues a write on its sender's limited link, if it has one, and returns when it will have crossed it.
    fn enqueue(&self, flow: Flow) -> Option<Instant> {
        let mut rules = self.rules.lock();
        let link = rules.uplink.as_mut().filter(|link| link.host == flow.sender())?;
        let takes = Duration::from_secs_f64(flow.bytes as f64 / link.bytes_per_second);
        link.busy_until = link.busy_until.max(Instant::now()) + takes;
        Some(link.busy_until)
    }

    fn delayed_until(&self, flow: Flow) -> Option<Instant> {
        let delay = self.rules.lock().delay_of.as_ref()?(flow);
        Some(Instant::now() + delay)
    }

    /// Carries one direction until it closes. It reads at most `window` bytes at once.
    pub(crate) async fn relay(
        &self,
        mut flow: Flow,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
        mut window: usize,
    ) -> io::Result<()> {
        let (queue, mut queued) = mpsc::channel::<(Option<Instant>, Vec<u8>)>(QUEUED_WRITES_MAX);
        let send = async move {
            let mut buffer = vec![0; BUFFER_BYTES];
            loop {
                flow.bytes = from.read(&mut buffer[..window]).await?;
                let mut bytes = buffer[..flow.bytes].to_vec();
                let is_open = self.wait_until_unblocked(flow).await && flow.bytes > 0;
                if !is_open || !self.passes(flow, &mut bytes).await {
                    // The close waits behind an empty write, so that it is delayed too.
                    let last = (self.delayed_until(flow), Vec::new());
                    return queue.send(last).await.map_err(io::Error::other);
                }
                let crossed = self.enqueue(flow);
                let arrival = crossed.max(self.delayed_until(flow));
                queue.send((arrival, bytes)).await.map_err(io::Error::other)?;
                if let Some(crossed) = crossed.filter(|_| flow.bytes > SMALL_BYTES) {
                    sleep_until(crossed).await;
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
}
