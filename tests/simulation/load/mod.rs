//! Whoever uses the cluster, and when.

mod bulk;
mod catalog;
mod channel;
mod keys;
mod large;
mod operator;
mod owner;
mod watcher;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, Error};
use quorate_host::{Network, entropy};

use super::oracle::Oracle;
use super::phases;

pub(crate) use catalog::{CLIENTS, READERS};
pub(crate) use large::large_values;

/// Machines with workers on them.
pub(crate) const MACHINES: usize = 2;
/// A call that gets no answer for this long is given up.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Where a client stands.
#[derive(Clone)]
pub(crate) struct Desk {
    /// The replicas' addresses.
    pub(crate) seeds: Vec<String>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) oracle: Oracle,
}

impl Desk {
    fn client(&self, deadline: Duration) -> Result<Client, Error> {
        let builder = Client::builder(self.seeds.clone());
        builder
            .network(Arc::clone(&self.network))
            .deadline(deadline)
            .connect()
    }

    fn note(&self, what: &str) {
        self.oracle.note(now(), what);
    }
}

/// One of the clients that create, count, read.
pub(crate) async fn client(number: usize, desk: Desk) -> turmoil::Result {
    catalog::run(number, desk).await
}

/// The owner of a collection, two who watch the cluster's changes, and the one who sees to its members.
pub(crate) async fn owner(desk: Desk, changes_members: bool) -> turmoil::Result {
    let (owned, ..) = tokio::join!(
        owner::run(&desk),
        watcher::run("watcher 0", &desk),
        watcher::run("watcher 1", &desk),
        operator::run(&desk, changes_members)
    );
    Ok(owned?)
}

/// Programs that take the cluster for an etcd.
pub(crate) async fn keys(desk: Desk, compacts: bool) -> turmoil::Result {
    match compacts {
        true => bulk::run(&desk).await,
        false => keys::run(&desk).await,
    }
    Ok(())
}

/// A machine with workers on it.
pub(crate) async fn machine(number: usize, desk: Desk) -> turmoil::Result {
    workers::run(number, &desk).await;
    Ok(())
}

/// From here on every call must be answered: the longest fault is over, and so is what TCP makes of it.
fn serves_from() -> Duration {
    phases::calm_from() + Duration::from_secs(5)
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// A time between the two, drawn.
fn between_ms(least: u64, most: u64) -> Duration {
    Duration::from_millis(least + entropy::random_u64() % (most - least))
}

fn line(error: &Error) -> String {
    error.to_string().replace('\n', " ")
}
