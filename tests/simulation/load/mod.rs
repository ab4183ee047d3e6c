//! The simulation's workloads.

mod bulk;
mod catalog;
mod channel;
mod keys;
mod large;
mod operator;
mod owner;
mod roles;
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

/// The number of hosts that run workers.
pub(crate) const MACHINES: usize = 2;
/// A client abandons a call after this long.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// What a client host needs: the cluster's addresses, its view of the network, and the oracle.
#[derive(Clone)]
pub(crate) struct ClientContext {
    /// The replicas' addresses.
    pub(crate) seeds: Vec<String>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) oracle: Oracle,
}

impl ClientContext {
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

/// Runs one catalog client.
pub(crate) async fn client(number: usize, context: ClientContext) -> turmoil::Result {
    catalog::run(number, context).await
}

/// Runs a collection's owner, two watchers, and the operator that manages the membership.
pub(crate) async fn owner(context: ClientContext, changes_members: bool) -> turmoil::Result {
    let (owned, ..) = tokio::join!(
        owner::run(&context),
        watcher::run("watcher 0", &context),
        watcher::run("watcher 1", &context),
        operator::run(&context, changes_members)
    );
    Ok(owned?)
}

/// Runs the etcd clients.
pub(crate) async fn keys(context: ClientContext, compacts: bool) -> turmoil::Result {
    match compacts {
        true => bulk::run(&context).await,
        false => keys::run(&context).await,
    }
    Ok(())
}

/// Runs a host with workers and a candidate for a role.
pub(crate) async fn machine(number: usize, context: ClientContext) -> turmoil::Result {
    tokio::join!(workers::run(number, &context), roles::run(number, &context));
    Ok(())
}

/// Returns the time from which every call must succeed: the faults have ended, and TCP has recovered from
/// them.
fn serves_from() -> Duration {
    phases::calm_from() + Duration::from_secs(5)
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Returns a random duration in this range.
fn between_ms(least: u64, most: u64) -> Duration {
    Duration::from_millis(least + entropy::random_u64() % (most - least))
}

fn line(error: &Error) -> String {
    error.to_string().replace('\n', " ")
}
