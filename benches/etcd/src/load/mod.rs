//! Generates the load for one measurement of Quorate or etcd.

mod closed_loop;
mod h2_connection;
mod keepalive;
mod keys;
mod kv;
mod tonic_client;
mod watch;

use std::time::Duration;

use quorate_bench::BenchError;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::figures::Measurement;
use crate::plan::{Op, Workload};
use crate::system::{self, System};
use closed_loop::closed_loop;
use h2_connection::Connection;

pub(crate) use keys::VALUE_BYTES;

/// The number of connections that etcd's benchmark tool is usually run with.
const CONNECTIONS_MAX: usize = 100;

/// The state that is prepared in a system before its first measurement.
pub(crate) struct Fixture {
    leases: Vec<i64>,
    /// Whether to use tonic for all KV requests, instead of the cheaper client in `h2_connection`.
    uses_tonic: bool,
}

impl Fixture {
    /// For puts, which need nothing prepared.
    pub(crate) fn without_keys() -> Self {
        Self {
            leases: Vec::new(),
            uses_tonic: false,
        }
    }

    /// Writes all keys, and grants leases when `workloads` need them.
    pub(crate) async fn prepare(
        system: &System,
        workloads: &[Workload],
        uses_tonic: bool,
    ) -> Result<Self, BenchError> {
        let channels = connections(system, CONNECTIONS_MAX)?;
        keys::write_all(&channels).await?;
        let leases = if workloads.iter().any(|workload| workload.op == Op::KeepAlive) {
            keepalive::grant_leases(&channels).await?
        } else {
            Vec::new()
        };
        Ok(Self { leases, uses_tonic })
    }

    pub(crate) async fn measure(
        &self,
        system: &System,
        workload: Workload,
        duration: Duration,
    ) -> Result<Measurement, BenchError> {
        let clients = workload.clients;
        match workload.op {
            Op::Watch => watch::measure(system, &connections(system, clients)?, clients, duration).await,
            Op::KeepAlive => {
                let channels = connections(system, clients)?;
                let callers = keepalive::callers(&channels, clients, &self.leases).await?;
                Ok(closed_loop(system, callers, duration).await)
            }
            op @ (Op::Put | Op::Txn | Op::Get | Op::GetSerializable) if !self.uses_tonic => {
                let (mut raw_connections, mut connection_tasks) = (Vec::new(), JoinSet::new());
                for address in connection_addresses(system, clients) {
                    raw_connections
                        .push(Connection::open(address, kv::method(op), &mut connection_tasks).await?);
                }
                let measurement =
                    closed_loop(system, kv::callers(op, &raw_connections, clients), duration).await;
                connection_tasks.shutdown().await;
                Ok(measurement)
            }
            op @ Op::PutAtLeader => {
                let callers = tonic_client::callers(op, &[system.leader_channel().await?], clients);
                Ok(closed_loop(system, callers, duration).await)
            }
            op @ Op::PutAtFollower => {
                let callers = tonic_client::callers(op, &[system.follower_channel().await?], clients);
                Ok(closed_loop(system, callers, duration).await)
            }
            op => {
                let callers = tonic_client::callers(op, &connections(system, clients)?, clients);
                Ok(closed_loop(system, callers, duration).await)
            }
        }
    }
}

/// The address of each connection for this many clients. Connections are spread over all members, at least
/// one to each.
fn connection_addresses(system: &System, clients: usize) -> impl Iterator<Item = &String> {
    let addresses = system.addresses();
    let count = clients.clamp(addresses.len(), CONNECTIONS_MAX);
    addresses.iter().cycle().take(count)
}

fn connections(system: &System, clients: usize) -> Result<Vec<Channel>, BenchError> {
    connection_addresses(system, clients)
        .map(|address| system::channel(address))
        .collect()
}
