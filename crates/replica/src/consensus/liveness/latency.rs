//! Measures the round trip to the other replicas at startup, before there is a connection to any of them.
//!
//! A host responds to a dial within one round trip even if nothing listens, so replicas that start together
//! can measure too. A host that does not respond within [`DIAL_TIMEOUT`] is not counted; the replica's status
//! shows a warning if that host's round trip later turns out to be too long.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_host::Network;
use tokio::time::{Instant, timeout};

/// The fastest of this many dials counts, so that a brief overload is not mistaken for network latency.
const DIALS: usize = 3;
const DIAL_TIMEOUT: Duration = Duration::from_millis(250);

/// The longest round trip to any of these `host:port` addresses, or zero if none responds.
pub(crate) async fn max_round_trip(network: &dyn Network, addresses: impl Iterator<Item = &str>) -> Duration {
    let round_trips = join_all(addresses.map(|address| round_trip(network, address))).await;
    round_trips.into_iter().flatten().max().unwrap_or_default()
}

/// The round trip to the first of the name's addresses that responds, which is the one that a link will use.
async fn round_trip(network: &dyn Network, address: &str) -> Option<Duration> {
    let addresses = timeout(DIAL_TIMEOUT, network.resolve(address)).await.ok()?.ok()?;
    let round_trips = join_all(addresses.into_iter().map(|resolved| measure(network, resolved))).await;
    round_trips.into_iter().flatten().next()
}

/// The result sets the timeouts for the life of the process, so a single response is not enough.
async fn measure(network: &dyn Network, resolved: SocketAddr) -> Option<Duration> {
    let mut samples = Vec::new();
    for _ in 0..DIALS {
        let began = Instant::now();
        // `knock` only checks whether the port accepts a connection.
        match timeout(DIAL_TIMEOUT, network.knock(resolved)).await {
            Ok(Err(error)) if error.kind() != io::ErrorKind::ConnectionRefused => break,
            Ok(_) => samples.push(began.elapsed()),
            // A host that is down must delay the start by only one timeout.
            Err(_) if samples.is_empty() => break,
            Err(_) => {}
        }
    }
    samples.iter().copied().min().filter(|_| samples.len() > 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Mutex;

    use quorate_host::{BoxFuture, Listener, Stream};
    use tokio::time::sleep;

    use super::*;

    /// For each port, the delay of each dial in milliseconds, and the error that it returns, if any.
    struct FakeNetwork(Mutex<BTreeMap<u16, (Vec<u64>, Option<io::ErrorKind>)>>);

    impl Network for FakeNetwork {
        fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            let addresses = address.parse().map(|socket| vec![socket]);
            Box::pin(async move { addresses.map_err(|_| io::ErrorKind::NotFound.into()) })
        }

        fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
            let socket: SocketAddr = address.parse().expect("a socket address");
            let (took_ms, error_kind) = {
                let mut machines = self.0.lock().expect("not poisoned");
                let (took_ms, error_kind) = machines.get_mut(&socket.port()).expect("a machine");
                (took_ms.pop(), *error_kind)
            };
            Box::pin(async move {
                match took_ms {
                    Some(ms) => sleep(Duration::from_millis(ms)).await,
                    None => std::future::pending().await,
                }
                match error_kind {
                    Some(kind) => Err(kind.into()),
                    None => Ok(Stream::new(tokio::io::empty())),
                }
            })
        }

        fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
            unreachable!("this test does not listen")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_farthest_host_counts_with_its_fastest_dial() {
        type Machine = (&'static str, &'static [u64], Option<io::ErrorKind>);
        let (refused, unreachable) = (
            Some(io::ErrorKind::ConnectionRefused),
            Some(io::ErrorKind::HostUnreachable),
        );
        // (case, hosts, expected round trip, expected duration). Each host's delays are used in reverse.
        let cases: &[(&str, &[Machine], u64, u64)] = &[
            ("no peers", &[], 0, 0),
            ("one peer", &[("127.0.0.1:1", &[4, 4, 4], None)], 4, 12),
            (
                "nothing listens there yet",
                &[("127.0.0.1:1", &[4, 4, 4], refused)],
                4,
                12,
            ),
            ("one slow dial", &[("127.0.0.1:1", &[2, 2, 90], None)], 2, 94),
            (
                "the farther of two hosts counts",
                &[
                    ("127.0.0.1:1", &[1, 1, 1], None),
                    ("127.0.0.1:2", &[30, 30, 30], refused),
                ],
                30,
                90,
            ),
            (
                "a host that is switched off is ignored",
                &[("127.0.0.1:1", &[1, 1, 1], None), ("127.0.0.1:2", &[], None)],
                1,
                250,
            ),
            (
                "a distant host",
                &[("127.0.0.1:1", &[150, 150, 150], None)],
                150,
                450,
            ),
            (
                "a pause during the first dial",
                &[("127.0.0.1:1", &[2, 2, 249], None)],
                2,
                253,
            ),
            (
                "one slow dial, and then silence",
                &[("127.0.0.1:1", &[200], None)],
                0,
                700,
            ),
            ("a lost dial", &[("127.0.0.1:1", &[80, 1_000, 80], None)], 80, 410),
            ("unreachable", &[("127.0.0.1:1", &[7, 7, 7], unreachable)], 0, 7),
            ("an unknown name", &[("nobody", &[], None)], 0, 0),
        ];
        for (name, machines, want_ms, elapsed_ms) in cases {
            let dials = machines.iter().filter_map(|(address, took_ms, error_kind)| {
                let socket: SocketAddr = address.parse().ok()?;
                Some((socket.port(), (took_ms.to_vec(), *error_kind)))
            });
            let network = FakeNetwork(Mutex::new(dials.collect()));
            let began = Instant::now();
            let measured = max_round_trip(&network, machines.iter().map(|(address, ..)| *address)).await;
            assert_eq!(measured, Duration::from_millis(*want_ms), "{name}");
            assert_eq!(began.elapsed(), Duration::from_millis(*elapsed_ms), "{name}");
        }
    }
}
