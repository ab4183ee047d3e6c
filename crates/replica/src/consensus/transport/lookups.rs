//! Looks up host names in the background, so that a caller's timeout does not throw a slow lookup away.
//!
//! While DNS is fast, each caller gets a fresh result. While it is slow, callers get the last one, as from a
//! DNS cache. A stale address costs only a failed dial: a crash is proved only at the address of a broken link.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use parking_lot::Mutex;
use quorate_host::{BoxFuture, Listener, Network, Stream, dial_any};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::peer_ips::host_name;

/// No caller waits longer for a lookup if there is an earlier result.
const SLOW_AFTER: Duration = Duration::from_millis(100);
/// How long a result may stand in for a slow lookup. Kubernetes caches a record as long.
const RESULT_TTL: Duration = Duration::from_secs(30);
/// Callers share a lookup for this long. A resolver repeats a lost query only after five seconds.
const SHARE_FOR: Duration = Duration::from_secs(1);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
const WARN_AFTER: Duration = Duration::from_millis(500);
const WARN_EVERY: Duration = Duration::from_secs(600);
/// A name server that does not respond delays the start by this much.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Wraps `network`, so that repeating a lookup or a dial succeeds even if each attempt has less time than DNS takes.
pub(crate) fn continue_slow_lookups(network: Arc<dyn Network>) -> Arc<dyn Network> {
    Arc::new(Lookups {
        inner: network,
        hosts: Mutex::default(),
    })
}

/// Starts a lookup of each host name in `addresses`, and waits until one has succeeded or all have failed. The
/// checks at startup run only once, and would otherwise take all peers for absent while DNS is slow.
pub(crate) async fn wait_for_dns(network: &dyn Network, addresses: impl Iterator<Item = &str>) {
    let names = addresses.filter(|address| host_name(address).is_some());
    let lookups: Vec<_> = names.map(|name| network.resolve(name)).collect();
    if !lookups.is_empty() {
        let _ = timeout(FIRST_LOOKUP_TIMEOUT, select_ok(lookups)).await;
    }
}

struct Lookups {
    inner: Arc<dyn Network>,
    hosts: Mutex<BTreeMap<String, watch::Sender<Host>>>,
}

#[derive(Default)]
struct Host {
    /// When the newest lookup began, if it is still in flight.
    pending_since: Option<Instant>,
    last: Option<Lookup>,
    warned_at: Option<Instant>,
}

struct Lookup {
    result: io::Result<Vec<SocketAddr>>,
    began: Instant,
    ended: Instant,
}

impl Host {
    fn recent(&self) -> Option<&Lookup> {
        self.last
            .as_ref()
            .filter(|last| last.ended.elapsed() < RESULT_TTL)
    }

    /// Until when a caller waits for the lookup in flight. `None` if it has no other result.
    fn deadline(&self) -> Option<Instant> {
        let (last, began) = (self.recent()?, self.pending_since.unwrap_or_else(Instant::now));
        let was_slow = last.ended - last.began > SLOW_AFTER;
        Some(if was_slow { began } else { began + SLOW_AFTER })
    }

    /// Returns false if a later lookup has already ended.
    fn record(&mut self, name: &str, lookup: Lookup) -> bool {
        let took = lookup.ended - lookup.began;
        if took > WARN_AFTER && self.warned_at.is_none_or(|at| at.elapsed() > WARN_EVERY) {
            self.warned_at = Some(lookup.ended);
            let error = lookup.result.as_ref().err().map(tracing::field::display);
            tracing::warn!(name, ?took, error, "a DNS lookup was slow; check the name server");
        }
        self.pending_since.take_if(|since| *since == lookup.began);
        let is_newest = self.last.as_ref().is_none_or(|last| last.began <= lookup.began);
        if is_newest {
            self.last = Some(lookup);
        }
        is_newest
    }
}

impl Lookups {
    /// Starts a lookup of `address`, unless one of the same host has just begun. The receiver changes with the
    /// next result.
    fn start(&self, name: &str, address: &str) -> watch::Receiver<Host> {
        let mut hosts = self.hosts.lock();
        hosts.retain(|_, host| {
            let host = host.borrow();
            host.pending_since.is_some()
                || host
                    .last
                    .as_ref()
                    .is_some_and(|last| last.ended.elapsed() < WARN_EVERY)
        });
        let host = hosts.entry(name.to_owned()).or_default();
        let results = host.subscribe();
        let pending_since = host.borrow().pending_since;
        if pending_since.is_some_and(|since| since.elapsed() < SHARE_FOR) {
            return results;
        }
        let began = Instant::now();
        host.send_if_modified(|host| {
            host.pending_since = Some(began);
            false
        });
        let (inner, host) = (Arc::clone(&self.inner), host.clone());
        let (name, address) = (name.to_owned(), address.to_owned());
        tokio::spawn(async move {
            let result = timeout(LOOKUP_TIMEOUT, inner.resolve(&address)).await;
            let lookup = Lookup {
                result: result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())),
                began,
                ended: Instant::now(),
            };
            host.send_if_modified(|host| host.record(&name, lookup));
        });
        results
    }

    async fn look_up(&self, address: &str, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut results = self.start(name, address);
        let deadline = results.borrow().deadline();
        match deadline {
            Some(deadline) => _ = timeout_at(deadline, results.changed()).await,
            None => _ = results.changed().await,
        }
        let host = results.borrow();
        let last = host.last.as_ref().ok_or(io::ErrorKind::Interrupted)?;
        let mut addresses = match &last.result {
            Ok(addresses) => addresses.clone(),
            Err(error) => return Err(io::Error::other(format!("cannot resolve {name}: {error}"))),
        };
        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(addresses)
    }
}

impl Network for Lookups {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        match host_name(address) {
            Some((name, port)) => Box::pin(self.look_up(address, name, port)),
            None => self.inner.resolve(address),
        }
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        if host_name(address).is_none() {
            return self.inner.dial(address);
        }
        Box::pin(async move {
            let resolved = self.resolve(address).await?;
            dial_any(resolved, |resolved| self.inner.dial_place(resolved, address)).await
        })
    }

    fn dial_place<'a>(&'a self, address: SocketAddr, name: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        self.inner.dial_place(address, name)
    }

    fn knock(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        self.inner.knock(address)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::time::sleep;

    use super::*;

    const SLOW: Duration = Duration::from_secs(3);

    #[derive(Default)]
    struct NameServer {
        /// How long a lookup that starts now takes, and the last byte of its address. 0 is an error.
        next: Mutex<(Duration, u8)>,
        lookups: AtomicU32,
    }

    impl Network for NameServer {
        fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            let (delay, last) = *self.next.lock();
            self.lookups.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                sleep(delay).await;
                let found = (last != 0).then(|| vec![SocketAddr::from(([10, 0, 0, last], 1))]);
                found.ok_or(io::ErrorKind::NotFound.into())
            })
        }

        fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
            unreachable!("this test does not dial")
        }

        fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
            unreachable!("this test does not listen")
        }
    }

    struct Setup(Arc<NameServer>, Arc<dyn Network>);

    impl Setup {
        fn new() -> Self {
            let server = Arc::new(NameServer::default());
            Self(Arc::clone(&server), continue_slow_lookups(server))
        }

        /// Returns the result, which is empty after an error, and the time that it took.
        async fn resolve(&self, delay: Duration, last: u8) -> (String, Duration) {
            *self.0.next.lock() = (delay, last);
            let began = Instant::now();
            let found = self.1.resolve("a:7").await.unwrap_or_default();
            (found.iter().map(ToString::to_string).collect(), began.elapsed())
        }
    }

    fn at(last: u8, took: Duration) -> (String, Duration) {
        (format!("10.0.0.{last}:7"), took)
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_lookup_is_always_fresh() {
        let (setup, fast) = (Setup::new(), Duration::from_millis(5));
        assert_eq!(setup.resolve(fast, 1).await, at(1, fast));
        assert_eq!(setup.resolve(fast, 0).await, (String::new(), fast));
        assert_eq!(setup.resolve(fast, 2).await, at(2, fast));
    }

    #[tokio::test(start_paused = true)]
    async fn a_recent_result_stands_in_for_a_slow_lookup() {
        let setup = Setup::new();
        setup.resolve(Duration::ZERO, 1).await;
        assert_eq!(setup.resolve(SLOW, 2).await, at(1, SLOW_AFTER));
        sleep(SLOW).await;
        assert_eq!(setup.resolve(SLOW, 3).await, at(2, Duration::ZERO));
        sleep(2 * SLOW + RESULT_TTL).await;
        assert_eq!(setup.resolve(SLOW, 4).await, at(4, SLOW));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_query_is_repeated_and_its_late_result_is_ignored() {
        let setup = Setup::new();
        assert!(timeout(SHARE_FOR, setup.resolve(SLOW, 1)).await.is_err());
        assert_eq!(setup.resolve(Duration::ZERO, 2).await, at(2, Duration::ZERO));
        sleep(SLOW).await;
        assert_eq!(setup.resolve(SLOW, 3).await, at(2, SLOW_AFTER));
    }

    #[tokio::test(start_paused = true)]
    async fn short_attempts_share_their_lookups_and_succeed() {
        let (setup, began) = (Setup::new(), Instant::now());
        while timeout(SLOW_AFTER / 3, setup.resolve(SLOW, 1)).await.is_err() {
            assert!(began.elapsed() <= SLOW);
        }
        assert_eq!(setup.0.lookups.load(Ordering::Relaxed), 3);
    }
}
