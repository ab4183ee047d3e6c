//! Finds free ports for replicas.
//!
//! The ports are distinct, and were free when checked. They are below the kernel's ephemeral range (32768 and
//! up by default), so an outgoing connection cannot take the port of a replica that is down. They are not
//! reserved: a replica that finds its port in use reports that and exits.

use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};

use rand::RngExt;

use crate::error::LocalError;

const FIRST_PORT: u16 = 15_000;
const LAST_PORT: u16 = 31_999;
const ATTEMPTS: usize = 200;

/// Finds `count` consecutive free ports on 127.0.0.1. They are not reserved against other processes.
pub fn free(count: usize) -> Result<Vec<u16>, LocalError> {
    // Ports are taken in turn, so that a cluster does not get those of a stopped replica of another in this process.
    static NEXT: Mutex<Option<u16>> = Mutex::new(None);
    let error = LocalError::Ports { wanted: count };
    let Some(last_start) = u16::try_from(count)
        .ok()
        .and_then(|count| LAST_PORT.checked_sub(count))
    else {
        return Err(error);
    };
    let mut next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..ATTEMPTS {
        let start = match next.take() {
            Some(port) if port <= last_start => port,
            Some(_) => FIRST_PORT,
            None => rand::rng().random_range(FIRST_PORT..=last_start),
        };
        let ports: Vec<u16> = (start..).take(count).collect();
        let listeners: Result<Vec<_>, _> = ports
            .iter()
            .map(|port| TcpListener::bind(("127.0.0.1", *port)))
            .collect();
        if listeners.is_ok() {
            *next = ports.last().map(|port| port + 1);
            return Ok(ports);
        }
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use std::thread::sleep;
    use std::time::{Duration, Instant};

    use super::*;

    const BIND_TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn ports_are_free_and_below_the_ephemeral_ones() {
        let ports = free(20).expect("free ports");
        assert_eq!(ports.len(), 20);
        assert!(ports.iter().all(|port| (FIRST_PORT..=LAST_PORT).contains(port)));
        for port in ports {
            // Another test may have just forked a child, which holds copies of this process's sockets until
            // it calls exec.
            let started = Instant::now();
            while let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
                assert!(started.elapsed() < BIND_TIMEOUT, "port {port}: {error}");
                sleep(Duration::from_millis(1));
            }
        }
        assert!(matches!(free(60_000), Err(LocalError::Ports { wanted: 60_000 })));
    }
}
