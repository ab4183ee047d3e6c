//! Tests early lease revocation (`--lease-orphan-grace`, which revokes a lease soon after its keepalive
//! connection breaks) on a live Go client. The grace period is the one recommended for Milvus.
//!
//! The client survives one failed redial. If it stays away for longer, its lease is revoked and it keeps
//! running unaware: until its next renewal if it can reconnect, and for a whole TTL after its last renewal if
//! it cannot.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use quorate_api::etcdserverpb::LeaseGrantRequest;
use quorate_testkit::proxy::Proxy;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::resets::{Language, LeaseHolder, leases, remaining_ttl};
use crate::servers::{LONG_TIMEOUT, plan, start_quorate};

const GRACE: Duration = Duration::from_millis(1_500);
const TTL_S: u8 = 18;
const TTL: Duration = Duration::from_secs(TTL_S as u64);
/// Early revocation applies only once a keepalive stream has been open for a second. This waits longer.
const BIND_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An etcdctl process that keeps a lease alive, through a TCP proxy with its own source IP address.
struct Holder {
    server: String,
    lease: i64,
    proxy: Proxy,
    process: LeaseHolder,
    /// The time just before the first renewal.
    started: Instant,
}

impl Holder {
    async fn start(programs: &Path, server: &str, number: u8) -> Self {
        let host = Ipv4Addr::new(127, 0, 1, number);
        let proxy = Proxy::start_from(host, server.parse().unwrap()).await.unwrap();
        let (lease, ttl) = (i64::from(number), i64::from(TTL_S));
        let grant = LeaseGrantRequest { id: lease, ttl };
        leases(server).lease_grant(grant).await.unwrap();
        let started = Instant::now();
        let process = Language::Go
            .start_holder(programs, proxy.address(), lease)
            .unwrap();
        until("etcdctl connects", async || proxy.dials() == 1).await;
        sleep(BIND_TIME).await;
        Self {
            server: server.to_owned(),
            lease,
            proxy,
            process,
            started,
        }
    }

    async fn has_lease(&self) -> bool {
        remaining_ttl(&self.server, self.lease).await.unwrap() >= 0
    }

    /// Breaks the connection and refuses new ones until the lease is revoked.
    async fn lose_lease(&mut self) {
        let broke = Instant::now();
        self.proxy.refuse(usize::MAX);
        self.proxy.reset();
        until("the lease is revoked", async || !self.has_lease().await).await;
        assert!(broke.elapsed() >= GRACE, "revoked after {:?}", broke.elapsed());
        assert!(self.process.is_running(), "etcdctl exited too early");
    }

    /// Waits until etcdctl finds that its lease has ended. Returns the time since the first renewal.
    async fn time_until_exit(&mut self) -> Duration {
        until("etcdctl exits", async || !self.process.is_running()).await;
        self.started.elapsed()
    }
}

async fn until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !is_done().await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(LONG_TIMEOUT, polling).await.expect(what);
}

async fn survives_one_failed_redial(mut holder: Holder) {
    holder.proxy.refuse(1);
    holder.proxy.reset();
    sleep_until(holder.started + TTL).await;
    assert_eq!(holder.proxy.dials(), 3, "the first connection and two redials");
    assert!(holder.has_lease().await && holder.process.is_running());
}

async fn notices_at_its_next_renewal(mut holder: Holder) {
    holder.lose_lease().await;
    holder.proxy.refuse(0);
    let after = holder.time_until_exit().await;
    println!("a holder that reconnected noticed {after:?} after its last renewal");
    assert!((TTL / 3..TTL * 2 / 3).contains(&after), "{after:?}");
}

async fn notices_after_a_ttl(mut holder: Holder) {
    holder.lose_lease().await;
    let after = holder.time_until_exit().await;
    println!("a holder that could not reconnect noticed {after:?} after its last renewal");
    assert!((TTL..TTL * 4 / 3).contains(&after), "{after:?}");
}

pub(crate) async fn run(programs: &Path) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let plan = plan(directory.path()).argument(format!("--lease-orphan-grace={}ms", GRACE.as_millis()));
    let cluster = start_quorate(plan).await?;
    let seeds = cluster.seeds();
    let holder = |number: u8| Holder::start(programs, &seeds[usize::from(number) - 1], number);
    tokio::join!(
        async { survives_one_failed_redial(holder(1).await).await },
        async { notices_at_its_next_renewal(holder(2).await).await },
        async { notices_after_a_ttl(holder(3).await).await },
    );
    Ok(())
}
