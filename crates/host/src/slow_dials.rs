//! Lets a dial that outlasts its caller's timeout continue, and gives the connection to a later dial.
//!
//! Timeouts can therefore be short, so that no attempt waits for TCP's backoff after a partition, and a slow
//! handshake still succeeds. Only connections are handed over. An error always comes from the caller's own
//! dial, because an old refusal would be false evidence of a crash.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::network::{BoxFuture, Listener, Network, Stream};

/// A dial that ends or is dropped within this time neither continues nor takes over an earlier one.
const SLOW_AFTER: Duration = Duration::from_millis(100);
const CONTINUE_FOR: Duration = Duration::from_secs(30);
/// Well below the ten seconds after which a replica closes a connection that has sent nothing.
const KEEP_FOR: Duration = Duration::from_secs(4);
/// The limit for each target. A replica has four connections to a peer's port.
const CONTINUED_MAX: usize = 4;

/// Wraps `network`, so that repeating a dial succeeds even if each attempt has less time than the handshakes take.
#[must_use]
pub fn continue_slow_dials(network: Arc<dyn Network>) -> Arc<dyn Network> {
    Arc::new(SlowDials {
        inner: network,
        continued: Mutex::default(),
        opened: Arc::default(),
    })
}

struct SlowDials {
    inner: Arc<dyn Network>,
    continued: Mutex<Vec<ContinuedDial>>,
    opened: Arc<Notify>,
}

#[derive(Clone, PartialEq, Eq)]
struct Target {
    /// The `host:port` against which TLS verifies the server.
    name: String,
    resolved: Option<SocketAddr>,
}

struct ContinuedDial {
    target: Target,
    stream: Arc<Mutex<Option<Stream>>>,
    task: AbortHandle,
}

impl Drop for ContinuedDial {
    fn drop(&mut self) {
        self.task.abort();
    }
}

type Dial = BoxFuture<'static, io::Result<Stream>>;

/// Continues `dial` in the background if it has not ended when the caller leaves.
struct ContinueOnDrop<'a> {
    network: &'a SlowDials,
    target: &'a Target,
    dial: Option<Dial>,
}

impl Drop for ContinueOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(dial) = self.dial.take() {
            self.network.continue_dial(self.target, dial);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl SlowDials {
    fn start(&self, target: Target) -> Dial {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            match target.resolved {
                Some(resolved) => inner.dial_place(resolved, &target.name).await,
                None => inner.dial(&target.name).await,
            }
        })
    }

    async fn connect(&self, target: Target) -> io::Result<Stream> {
        let mut dial = self.start(target.clone());
        if let Ok(result) = timeout(SLOW_AFTER, &mut dial).await {
            // The target responds quickly again, so older connections are not needed, and may be dead.
            lock(&self.continued).retain(|continued| continued.target != target);
            return result;
        }
        let mut own = ContinueOnDrop {
            network: self,
            target: &target,
            dial: None,
        };
        let result = match select(own.dial.insert(dial), pin!(self.take_over(&target))).await {
            Either::Left((result, _)) => result,
            // The caller's own dial continues, so that its next attempt finds a connection too.
            Either::Right((stream, _)) => return Ok(stream),
        };
        own.dial = None;
        result
    }

    /// Waits until a continued dial to `target` has connected.
    async fn take_over(&self, target: &Target) -> Stream {
        loop {
            let opened = self.opened.notified();
            if let Some(stream) = self.take_opened(target) {
                return stream;
            }
            opened.await;
        }
    }

    fn take_opened(&self, target: &Target) -> Option<Stream> {
        let mut all = lock(&self.continued);
        let is_open = |other: &ContinuedDial| other.target == *target && lock(&other.stream).is_some();
        let index = all.iter().rposition(is_open)?;
        let continued = all.remove(index);
        lock(&continued.stream).take()
    }

    fn continue_dial(&self, target: &Target, dial: Dial) {
        let mut all = lock(&self.continued);
        all.retain(|continued| !continued.task.is_finished());
        let count = all.iter().filter(|other| other.target == *target).count();
        // There is no runtime if the caller is dropped after it has shut down.
        let Some(runtime) = Handle::try_current().ok().filter(|_| count < CONTINUED_MAX) else {
            return;
        };
        let stream = Arc::new(Mutex::new(None));
        let (slot, opened) = (Arc::clone(&stream), Arc::clone(&self.opened));
        let task = runtime.spawn(async move {
            if let Ok(Ok(stream)) = timeout(CONTINUE_FOR, dial).await {
                *lock(&slot) = Some(stream);
                opened.notify_waiters();
                sleep(KEEP_FOR).await;
                *lock(&slot) = None;
            }
        });
        all.push(ContinuedDial {
            target: target.clone(),
            stream,
            task: task.abort_handle(),
        });
    }
}

impl Network for SlowDials {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(self.connect(Target {
            name: address.to_owned(),
            resolved: None,
        }))
    }

    fn dial_place<'a>(&'a self, address: SocketAddr, name: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(self.connect(Target {
            name: name.to_owned(),
            resolved: Some(address),
        }))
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
    use tokio::io::{DuplexStream, duplex};
    use tokio::time::Instant;

    use super::*;

    const ATTEMPT: Duration = Duration::from_millis(500);
    const SLOW: Duration = Duration::from_secs(8);

    #[derive(Default)]
    struct Server {
        /// How long a dial that starts now takes, and whether it is refused.
        next: Mutex<(Duration, bool)>,
        /// Each dial in flight holds a clone.
        dials: Arc<()>,
        accepted: Mutex<Vec<DuplexStream>>,
    }

    impl Network for Server {
        fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            unreachable!("this test resolves nothing")
        }

        fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
            let ((delay, is_refused), dial) = (*lock(&self.next), Arc::clone(&self.dials));
            Box::pin(async move {
                sleep(delay).await;
                drop(dial);
                if is_refused {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                let (near, far) = duplex(1);
                lock(&self.accepted).push(far);
                Ok(Stream::new(near))
            })
        }

        fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
            unreachable!("this test does not listen")
        }
    }

    fn server(delay: Duration, is_refused: bool) -> (Arc<Server>, Arc<dyn Network>) {
        let server = Arc::new(Server::default());
        *lock(&server.next) = (delay, is_refused);
        (Arc::clone(&server), continue_slow_dials(server))
    }

    /// `None` after a timeout.
    async fn attempt(network: &dyn Network, name: &str) -> Option<Result<(), io::ErrorKind>> {
        let dialled = timeout(ATTEMPT, network.dial(name)).await.ok()?;
        Some(dialled.map(drop).map_err(|error| error.kind()))
    }

    #[tokio::test(start_paused = true)]
    async fn short_attempts_complete_a_slow_dial_again_and_again() {
        let (_, network) = server(SLOW, false);
        for _ in 0..2 * CONTINUED_MAX + 1 {
            let began = Instant::now();
            while attempt(&*network, "a:1").await != Some(Ok(())) {
                assert!(began.elapsed() <= SLOW + ATTEMPT);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_refusal_is_not_reported() {
        let (server, network) = server(2 * ATTEMPT - SLOW_AFTER, true);
        assert_eq!(attempt(&*network, "a:1").await, None);
        *lock(&server.next) = (SLOW, false);
        assert_eq!(attempt(&*network, "a:1").await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_connection_hides_no_refusal_and_serves_no_other_name() {
        let (server, network) = server(SLOW, false);
        assert_eq!(attempt(&*network, "a:1").await, None);
        sleep(SLOW).await;
        assert_eq!(attempt(&*network, "b:1").await, None);
        *lock(&server.next) = (Duration::from_millis(1), true);
        let refused = Some(Err(io::ErrorKind::ConnectionRefused));
        assert_eq!(attempt(&*network, "a:1").await, refused);
        *lock(&server.next) = (SLOW, false);
        assert_eq!(attempt(&*network, "a:1").await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unused_connection_is_closed() {
        let (server, network) = server(SLOW, false);
        assert_eq!(attempt(&*network, "a:1").await, None);
        sleep(SLOW).await;
        let mut accepted = lock(&server.accepted).remove(0);
        let end = timeout(KEEP_FOR, tokio::io::AsyncReadExt::read(&mut accepted, &mut [0])).await;
        assert!(matches!(end, Ok(Ok(0))));
    }

    #[tokio::test(start_paused = true)]
    async fn dials_into_a_partition_are_bounded_and_do_not_delay_its_end() {
        let (server, network) = server(Duration::from_secs(3_600), false);
        let in_flight = || Arc::strong_count(&server.dials) - 1;
        for _ in 0..200 {
            assert_eq!(attempt(&*network, "a:1").await, None);
            assert!(in_flight() <= CONTINUED_MAX);
        }
        *lock(&server.next) = (Duration::ZERO, false);
        assert_eq!(attempt(&*network, "a:1").await, Some(Ok(())));
        sleep(SLOW_AFTER).await;
        assert_eq!(in_flight(), 0);
    }
}
