//! Links that work in part: they drop large packets, lose some, or are slow.
//!
//! The simulator has no packets, so a write waits for as long as TCP would need to deliver it.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_host::{Io, entropy};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

const PACKET_BYTES: usize = 1_400;
/// TCP's shortest retransmission timeout. It doubles with each loss of the same packet.
const RETRANSMISSION: Duration = Duration::from_millis(200);
const RETRANSMISSIONS_MAX: u32 = 5;
/// As in TCP, a write that waits for its retransmission does not notice a repair.
pub(crate) const LOSS_DELAY_MAX: Duration = RETRANSMISSION.saturating_mul((1 << RETRANSMISSIONS_MAX) - 1);

/// A fault of one direction of a link.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Impairment {
    LargePacketsDropped,
    Loss {
        percent: u8,
    },
    /// All such links of the sender share this bandwidth.
    Slow {
        bytes_per_second: u32,
    },
}

#[derive(Debug, Default)]
struct State {
    /// By sender and receiver.
    impairments: BTreeMap<(IpAddr, IpAddr), Impairment>,
    /// By sender: the simulated time at which its slow link has sent all queued bytes.
    busy_until: BTreeMap<IpAddr, Duration>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct BadLinks(Arc<Mutex<State>>);

enum Fate {
    LeavesAfter(Duration),
    /// The connection is stuck for as long as the fault lasts.
    Dropped,
}

impl BadLinks {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(crate) fn impair(&self, from: IpAddr, to: IpAddr, impairment: Impairment) {
        self.lock().impairments.insert((from, to), impairment);
    }

    pub(crate) fn repair_all(&self) {
        *self.lock() = State::default();
    }

    pub(crate) fn wrap<S: Io>(&self, inner: S, from: IpAddr, to: IpAddr) -> ImpairedStream<S> {
        ImpairedStream {
            inner,
            links: self.clone(),
            route: (from, to),
            waiting: None,
        }
    }

    /// `None` if the link is good.
    fn fate(&self, route: (IpAddr, IpAddr), bytes: usize) -> Option<Fate> {
        let mut state = self.lock();
        match *state.impairments.get(&route)? {
            Impairment::LargePacketsDropped => (bytes > PACKET_BYTES).then_some(Fate::Dropped),
            Impairment::Loss { percent } => {
                let is_lost = |_: &u32| entropy::random_fraction() * 100.0 < f64::from(percent);
                let losses = |_| (0..RETRANSMISSIONS_MAX).take_while(is_lost).count();
                let most = (0..bytes.div_ceil(PACKET_BYTES)).map(losses).max()?;
                (most > 0).then(|| Fate::LeavesAfter(RETRANSMISSION * ((1 << most) - 1)))
            }
            Impairment::Slow { bytes_per_second } => {
                let now = turmoil::sim_elapsed()?;
                let busy_until = state.busy_until.entry(route.0).or_default();
                *busy_until = now.max(*busy_until) + Duration::from_secs(bytes as u64) / bytes_per_second;
                Some(Fate::LeavesAfter(*busy_until - now))
            }
        }
    }
}

pub(crate) struct ImpairedStream<S> {
    inner: S,
    links: BadLinks,
    route: (IpAddr, IpAddr),
    /// The timer of the current write, and the bytes that may leave after it.
    waiting: Option<(Pin<Box<Sleep>>, usize)>,
}

impl<S> ImpairedStream<S> {
    /// Waits until the link delivers, and returns how many of `bytes` may be written.
    fn poll_delivery(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<usize> {
        loop {
            if let Some((timer, allowed)) = &mut self.waiting {
                ready!(timer.as_mut().poll(cx));
                let allowed = bytes.min(*allowed);
                self.waiting = None;
                if allowed > 0 {
                    return Poll::Ready(allowed);
                }
            }
            self.waiting = Some(match self.links.fate(self.route, bytes) {
                Some(Fate::LeavesAfter(delay)) if bytes > 0 => (Box::pin(sleep(delay)), bytes),
                Some(Fate::Dropped) => (Box::pin(sleep(RETRANSMISSION)), 0),
                _ => return Poll::Ready(bytes),
            });
        }
    }
}

impl<S: Io> AsyncRead for ImpairedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: Io> AsyncWrite for ImpairedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let length = ready!(self.poll_delivery(cx, bytes.len()));
        Pin::new(&mut self.inner).poll_write(cx, &bytes[..length])
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
