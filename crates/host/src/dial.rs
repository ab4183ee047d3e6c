//! Connects to a host name that has several addresses, of which some may be dead.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// gRPC waits this long for each address. Here all addresses share it, because a replica gives a dial only 500 ms.
const STAGGER_TOTAL: Duration = Duration::from_millis(250);
const STAGGER_MIN: Duration = Duration::from_millis(10);

/// Returns the first connection that opens, or else the last error. Each address is dialled as soon as an earlier
/// one has failed or is late. A late attempt continues, because its link may only be slow.
pub async fn dial_any<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    dial: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let gaps = u32::try_from(addresses.len().max(2) - 1).unwrap_or(u32::MAX);
    let stagger = (STAGGER_TOTAL / gaps).max(STAGGER_MIN);
    let (mut waiting, mut attempts) = (addresses.into_iter(), FuturesUnordered::new());
    let mut last_error = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
    loop {
        attempts.extend(waiting.next().map(&dial));
        let ended = if waiting.as_slice().is_empty() {
            Ok(attempts.next().await)
        } else {
            timeout(stagger, attempts.next()).await
        };
        match ended {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_) => {}
        }
    }
}

pub(crate) async fn dial_tcp(address: &str) -> io::Result<TcpStream> {
    let addresses = lookup_host(address).await?.collect();
    dial_any(addresses, TcpStream::connect).await
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_working_address_is_enough() {
        const DEAD: (u64, bool) = (60_000, false);
        // Each address responds after so many milliseconds, and accepts or not. Then the winner, and its time.
        let cases: &[(&[(u64, bool)], Option<u16>, u128)] = &[
            (&[], None, 0),
            (&[(200, true), (1, true)], Some(0), 200),
            (&[(1, false), (1, true)], Some(1), 2),
            (&[DEAD, (1, true)], Some(1), 251),
            (&[DEAD, DEAD, (1, true)], Some(2), 251),
            (&[(900, true), (1, false), DEAD], Some(0), 900),
            (&[(1, false), (1, false)], None, 2),
            (&[DEAD, (1, false)], None, 60_000),
        ];
        for &(hosts, winner, took_ms) in cases {
            let addresses = (0..)
                .take(hosts.len())
                .map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let began = Instant::now();
            let dialled = dial_any(addresses.collect(), |address| async move {
                let (delay_ms, accepts) = hosts[usize::from(address.port())];
                sleep(Duration::from_millis(delay_ms)).await;
                accepts
                    .then_some(address.port())
                    .ok_or(io::ErrorKind::ConnectionRefused.into())
            });
            assert_eq!(
                (dialled.await.ok(), began.elapsed().as_millis()),
                (winner, took_ms),
                "{hosts:?}"
            );
        }
    }
}
