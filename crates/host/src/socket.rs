//! The kernel's counters of a TCP connection.
//!
//! Socket buffers hold megabytes, so on a slow link only the kernel knows whether data still moves.

use std::os::fd::RawFd;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Up to this many unacknowledged segments may be due to delayed ACKs; more count as a send backlog.
#[cfg(target_os = "linux")]
const SEGMENTS_WITHOUT_BACKLOG_MAX: u32 = 4;

/// The TCP socket below a [`Stream`](crate::Stream), if there is one. It does not keep the socket open.
#[derive(Debug, Clone, Default)]
pub struct Socket(Weak<RawFd>);

/// What a connection has transferred so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TcpCounters {
    /// Bytes from the peer, whether or not this process has read them.
    pub(crate) received: u64,
    /// Bytes that the peer's host has acknowledged.
    pub(crate) acknowledged: u64,
    /// Whether a ping that is written now would wait behind other data.
    pub(crate) has_backlog: bool,
    /// TCP's initial retransmission timeout (RFC 6298), without the backoff that a dead peer causes.
    pub retransmission_timeout: Duration,
}

impl TcpCounters {
    /// Whether the peer has sent something since `earlier`, or has acknowledged part of a backlog. Other
    /// acknowledgements do not count, because the host of a frozen process sends them too.
    #[must_use]
    pub fn shows_progress_since(self, earlier: Self) -> bool {
        self.received > earlier.received || (earlier.has_backlog && self.acknowledged > earlier.acknowledged)
    }
}

impl Socket {
    pub(crate) fn of(descriptor: &Arc<RawFd>) -> Self {
        Self(Arc::downgrade(descriptor))
    }

    /// Reads the socket's counters. They are all zero if they cannot be read.
    #[doc(hidden)]
    #[must_use]
    pub fn counters(&self) -> TcpCounters {
        let counters = self.0.upgrade().and_then(|descriptor| read_counters(*descriptor));
        counters.unwrap_or_default()
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "neither rustix nor socket2 reads TCP_INFO")]
fn read_counters(descriptor: RawFd) -> Option<TcpCounters> {
    let mut length = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).ok()?;
    // SAFETY: `tcp_info` consists of integers, for which all zeros are valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let value = (&raw mut info).cast();
    // SAFETY: the kernel writes at most `length` bytes, which is the size of `info`.
    let result = unsafe {
        libc::getsockopt(
            descriptor,
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            value,
            &raw mut length,
        )
    };
    (result == 0).then_some(TcpCounters {
        received: info.tcpi_bytes_received,
        acknowledged: info.tcpi_bytes_acked,
        has_backlog: info.tcpi_notsent_bytes > 0 || info.tcpi_unacked > SEGMENTS_WITHOUT_BACKLOG_MAX,
        retransmission_timeout: Duration::from_micros(
            u64::from(info.tcpi_rtt) + 4 * u64::from(info.tcpi_rttvar),
        ),
    })
}

#[cfg(not(target_os = "linux"))]
fn read_counters(_: RawFd) -> Option<TcpCounters> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_count_as_progress_only_with_a_send_backlog() {
        let counters = |received, acknowledged, has_backlog| TcpCounters {
            received,
            acknowledged,
            has_backlog,
            ..TcpCounters::default()
        };
        for (name, earlier, later, want) in [
            ("a slow link", counters(5, 5, true), counters(5, 9, true), true),
            (
                "the last bytes of a backlog are acknowledged",
                counters(5, 5, true),
                counters(5, 9, false),
                true,
            ),
            (
                "the peer sent data that this process has not read",
                counters(5, 5, false),
                counters(9, 5, false),
                true,
            ),
            (
                "a frozen peer process, whose kernel still acknowledges",
                counters(5, 5, false),
                counters(5, 9, false),
                false,
            ),
            ("a dead host", counters(5, 5, true), counters(5, 5, true), false),
        ] {
            assert_eq!(later.shows_progress_since(earlier), want, "{name}");
        }
    }
}
