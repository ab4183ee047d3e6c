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
use tokio::time::{Instant, sleep, sleep_until};

use crate::resets::{ClientLibrary, LeaseHolder, lease_client, remaining_ttl};
use crate::servers::{WAIT, cluster_config, start_quorate};

const GRACE: Duration = Duration::from_millis(1_500);
const TTL_S: u8 = 18;
const TTL: Duration = Duration::from_secs(TTL_S as u64);
/// Early revocation applies only once a keepalive stream has been open for a second. This waits longer.
const BIND_TIME: Duration = Duration::from_secs(2);

/// An etcdctl process that keeps a lease alive, through a TCP proxy with its own source IP address.
struct ProxiedHolder {
    server: String,
    lease: i64,
    proxy: Proxy,
    process: LeaseHolder,
    /// The time just before the first renewal.
    started: Instant,
}

impl ProxiedHolder {
    async fn start(etcd_dir: &Path, server: &str, number: u8) -> Self {
        let host = Ipv4Addr::new(127, 0, 1, number);
        let proxy = Proxy::start_from(host, server.parse().unwrap()).await.unwrap();
        let (lease, ttl) = (i64::from(number), i64::from(TTL_S));
        let grant = LeaseGrantRequest { id: lease, ttl };
        lease_client(server).lease_grant(grant).await.unwrap();
        let started = Instant::now();
        let process = ClientLibrary::Go
            .start_holder(etcd_dir, proxy.address(), lease)
            .unwrap();
        WAIT.until("etcdctl connects", async || proxy.dials() == 1).await;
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
        WAIT.until("the lease is revoked", async || !self.has_lease().await)
            .await;
        assert!(broke.elapsed() >= GRACE, "revoked after {:?}", broke.elapsed());
        assert!(self.process.is_running(), "etcdctl exited too early");
    }

    /// Waits until etcdctl finds that its lease has ended. Returns the time since the first renewal.
    async fn time_until_exit(&mut self) -> Duration {
        WAIT.until("etcdctl exits", async || !self.process.is_running())
            .await;
        self.started.elapsed()
    }
}

async fn survives_one_failed_redial(mut holder: ProxiedHolder) {
    holder.proxy.refuse(1);
    holder.proxy.reset();
    sleep_until(holder.started + TTL).await;
    assert_eq!(holder.proxy.dials(), 3, "the first connection and two redials");
    assert!(holder.has_lease().await && holder.process.is_running());
}

async fn notices_at_its_next_renewal(mut holder: ProxiedHolder) {
    holder.lose_lease().await;
    holder.proxy.refuse(0);
    let elapsed = holder.time_until_exit().await;
    println!("a holder that reconnected noticed {elapsed:?} after its last renewal");
    assert!((TTL / 3..TTL * 2 / 3).contains(&elapsed), "{elapsed:?}");
}

async fn notices_after_a_ttl(mut holder: ProxiedHolder) {
    holder.lose_lease().await;
    let elapsed = holder.time_until_exit().await;
    println!("a holder that could not reconnect noticed {elapsed:?} after its last renewal");
    assert!((TTL..TTL * 4 / 3).contains(&elapsed), "{elapsed:?}");
}

pub(crate) async fn run(etcd_dir: &Path) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let config =
        cluster_config(directory.path()).argument(format!("--lease-orphan-grace={}ms", GRACE.as_millis()));
    let cluster = start_quorate(config).await?;
    let seeds = cluster.seeds();
    let holder = |number: u8| ProxiedHolder::start(etcd_dir, &seeds[usize::from(number) - 1], number);
    tokio::join!(
        async { survives_one_failed_redial(holder(1).await).await },
        async { notices_at_its_next_renewal(holder(2).await).await },
        async { notices_after_a_ttl(holder(3).await).await },
    );
    Ok(())
}
