//! The simulation's workloads.

mod bulk;
mod catalog;
mod channel;
mod collection_owner;
pub(crate) mod etcd;
mod former_owners;
mod large_values;
mod leader_writes;
mod operator;
mod pools;
mod program;
mod proxy;
mod roles;
mod watcher;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, Error};
use quorate_host::{Network, entropy};

use super::oracle::Oracle;
use super::phases::{self, now};

pub(crate) use catalog::{CLIENTS, READERS, run as run_catalog_client};
pub(crate) use large_values::large_values;
pub(crate) use leader_writes::leader_writes;
pub(crate) use program::replica::Program;
pub(crate) use proxy::run as run_proxy;

pub(crate) const WORKER_HOSTS: usize = 2;
/// A client abandons a call after this long.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// What a client host needs: the cluster's addresses, its view of the network, and the test oracle.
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

    fn violation(&self, what: impl Into<String>) {
        self.oracle.violation(what);
    }

    fn trace(&self, what: &str) {
        self.oracle.trace(now(), what);
    }
}

/// Runs a collection's owner, the embedding program's client, two watchers, and the operator that manages the membership.
pub(crate) async fn run_owner(context: ClientContext, changes_members: bool) -> turmoil::Result {
    let (owned, called, ..) = tokio::join!(
        collection_owner::run(&context),
        Box::pin(program::client::run(&context)),
        watcher::run("watcher 0", &context),
        watcher::run("watcher 1", &context),
        operator::run(&context, changes_members)
    );
    Ok(owned.and(called)?)
}

pub(crate) async fn run_etcd(context: ClientContext, uses_bulk_client: bool) -> turmoil::Result {
    if uses_bulk_client {
        bulk::run(&context).await
    } else {
        etcd::run(&context).await
    }
    Ok(())
}

/// Runs a host with workers and a candidate for an elected role.
pub(crate) async fn run_worker_host(number: usize, context: ClientContext) -> turmoil::Result {
    tokio::join!(
        workers::run(number, &context),
        roles::run(number, &context),
        pools::run(number, &context)
    );
    if number == 0 {
        former_owners::check_coverage(&context);
    }
    Ok(())
}

/// Every call must succeed from this time on: the faults have ended, and TCP has recovered from them.
fn recovery_deadline() -> Duration {
    phases::faults_end() + Duration::from_secs(5)
}

fn random_ms(least: u64, most: u64) -> Duration {
    Duration::from_millis(least + entropy::random_u64() % (most - least))
}

fn error_line(error: &Error) -> String {
    error.to_string().replace('\n', " ")
}
