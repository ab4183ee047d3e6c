//! Keeps a connection to one address.
//!
//! A connection that breaks, falls silent or leads to the wrong replica is replaced by a new channel, so that requests never queue behind
//! a reconnection attempt. The host name is resolved each time. One late attempt continues beside the newer
//! ones, because its path may only be slow.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_host::{Network, entropy};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::backoff::Backoff;
use super::breaker::Breaker;
use super::connection::{Connection, RETIRED, Successor};
use super::rotation::network_after;
use super::state::Topology;
use crate::deadline::lenient_timeout;
use crate::timers::jittered;

/// An address that has failed for this long is logged as a warning, once. A restart takes less.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// A proxy's limit on requests can retire many connections a second, so this does not grow.
const DELAY_AFTER_GOAWAY: Duration = Duration::from_millis(1);
/// The longest delay while a call waits for a particular replica.
const DELAY_ON_DEMAND: Duration = Duration::from_millis(200);

type Attempt<'a> = BoxFuture<'a, Result<Connection, String>>;

enum Failure<'a> {
    Ended(String),
    Late(String, Attempt<'a>),
}

/// Keeps a connection to `address` until the task is aborted.
pub(super) async fn keep_connected(
    topology: Arc<Topology>,
    network: Arc<dyn Network>,
    successor: Successor,
    address: Arc<str>,
) {
    let mut urgent_redials = topology.urgent_redials();
    let mut backoff = Backoff::default();
    // Counted only while no replica responds: one that does names the others.
    let mut failures = 0;
    let (mut delay, mut late_attempt) = (None, None);
    let mut warn_at = Some(Instant::now() + WARN_AFTER);
    let (mut has_responded, mut is_hidden) = (false, false);
    loop {
        let (network, limit) = (network_after(failures, &network), backoff.response_timeout());
        let next_attempt = async {
            if let Some(delay) = delay.filter(|_| is_hidden) {
                sleep(delay).await;
            } else if let Some(delay) = delay {
                wait_to_redial(&topology, delay, &mut urgent_redials).await;
            }
            connect(&topology, network, &address, limit).await
        };
        let connected = tokio::select! {
            biased;
            connection = success_of(&mut late_attempt) => Ok(connection),
            connected = next_attempt => connected,
        };
        let mut lifetime = Duration::ZERO;
        let why = match connected {
            Ok(connection) if connection.first_report.cluster.is_none() => {
                "has not joined a cluster yet".to_owned()
            }
            Ok(connection) => {
                (late_attempt, has_responded) = (None, true);
                let began = Instant::now();
                let why = watch_with_successors(&topology, connection, &successor).await;
                (lifetime, warn_at) = (began.elapsed(), Some(Instant::now() + WARN_AFTER));
                why
            }
            Err(Failure::Ended(why)) => why,
            Err(Failure::Late(why, attempt)) => {
                backoff.record_timeout();
                late_attempt.get_or_insert(attempt);
                why
            }
        };
        if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
            tracing::warn!(%address, why, "cannot connect to a replica");
        } else {
            tracing::debug!(%address, why, "no connection to a replica");
        }
        let is_retired = why == RETIRED;
        topology.on_connection_lost(&address, why);
        let is_disconnected = topology.is_disconnected();
        failures = if is_disconnected { failures + 1 } else { 0 };
        // Redials skip their backoff when the leader becomes unreachable. Ignore the signal that this
        // disconnect caused, or a replica that breaks every connection would be dialled in a tight loop.
        urgent_redials.mark_unchanged();
        is_hidden = !has_responded && topology.is_behind_balancer() && !topology.is_seed(&address);
        let is_needed = is_disconnected && !is_hidden;
        delay = Some(match is_retired {
            true => DELAY_AFTER_GOAWAY,
            false => backoff.next_delay(lifetime, is_needed, entropy::random_fraction()),
        });
    }
}

/// Returns why the last connection has ended.
async fn watch_with_successors(
    topology: &Topology,
    mut connection: Connection,
    successor: &Successor,
) -> String {
    loop {
        let id = connection.link.id;
        let why = connection.watch(topology).await;
        match successor.take(id) {
            Some(next) => connection = next,
            None => return why,
        }
    }
}

async fn wait_to_redial(topology: &Topology, delay: Duration, urgent_redials: &mut watch::Receiver<u64>) {
    let demanded = async {
        sleep(jittered(DELAY_ON_DEMAND, entropy::random_fraction())).await;
        topology.demand.wait_for_call().await;
    };
    tokio::select! {
        biased;
        Ok(()) = urgent_redials.changed() => {
            sleep(delay.min(Backoff::urgent_delay(entropy::random_fraction()))).await;
        }
        () = demanded => {}
        () = sleep(delay) => {}
    }
}

/// An attempt is late if it has no response within `limit`, or no connection within half of that.
async fn connect<'a>(
    topology: &'a Topology,
    network: Arc<dyn Network>,
    address: &Arc<str>,
    limit: Duration,
) -> Result<Connection, Failure<'a>> {
    let breaker = Breaker::default();
    let mut attempt = Connection::open(topology, network, Arc::clone(address), breaker.clone());
    for _ in 0..2 {
        if let Some(ended) = lenient_timeout(limit / 2, &mut attempt).await {
            return ended.map_err(Failure::Ended);
        }
        if !breaker.is_dialled() {
            let why = format!("no connection within {:?}", limit / 2);
            return Err(Failure::Late(why, attempt));
        }
    }
    Err(Failure::Late(format!("no response within {limit:?}"), attempt))
}

/// Never returns if there is no attempt, or if it fails. The newer attempts report why the address fails.
async fn success_of(slot: &mut Option<Attempt<'_>>) -> Connection {
    if let Some(attempt) = slot {
        let ended = attempt.await;
        *slot = None;
        if let Ok(connection) = ended {
            return connection;
        }
    }
    std::future::pending().await
}
