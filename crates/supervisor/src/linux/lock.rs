//! Keeps a second supervisor on this host from removing the first supervisor's virtual IP addresses, or
//! running its `--on-standby` hook.
//!
//! A lock is an abstract Unix socket, so it needs no directory and is scoped to the network namespace. The
//! watchdog process, which runs the service, inherits the lock, which makes a restarted supervisor wait until
//! its predecessor's service has stopped.

use std::io::{self, ErrorKind};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_128;

use crate::settings::Service;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn acquire(service: &Service, timeout: Duration) -> Result<Vec<UnixDatagram>, String> {
    let Service {
        role,
        candidate,
        interface,
        ..
    } = service;
    let addresses = service
        .vips
        .iter()
        .map(|vip| format!("{} on {interface}", vip.ip));
    let hook = service
        .on_standby
        .iter()
        .map(|hook| format!("the hook {hook:?} of {candidate} for {role}"));
    let resources: Vec<String> = addresses.chain(hook).collect();
    let deadline = Instant::now() + timeout;
    let mut locks = Vec::new();
    for resource in resources {
        loop {
            match try_lock(&resource) {
                Ok(lock) => break locks.push(lock),
                Err(error) if error.kind() != ErrorKind::AddrInUse => {
                    return Err(format!("cannot lock {resource}: {error}"));
                }
                Err(_) if Instant::now() >= deadline => {
                    return Err(format!(
                        "another `quorate run` on this host, or its watchdog, manages {resource}"
                    ));
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }
    Ok(locks)
}

fn try_lock(resource: &str) -> io::Result<UnixDatagram> {
    let name = format!("quorate-run/{:032x}", xxh3_128(resource.as_bytes()));
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)
}
