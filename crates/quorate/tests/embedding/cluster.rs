//! Replicas in this process, started as a user's program starts them.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use quorate::{
    Builder, Coordinator, LeaderGuard, MemberConfig, MemberName, NodeId, Profile, StoreError, Table,
    Transaction, unstable,
};
use quorate_api::etcdserverpb::{CompactionRequest, kv_client::KvClient};
use quorate_client::Client;
use quorate_wait::Wait;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};

/// A timeout that only a hanging test reaches.
pub(crate) const LONG: Duration = Duration::from_secs(60);
pub(crate) const WAIT: Wait = Wait::new(LONG, Duration::from_millis(5));
pub(crate) const NUMBERS: Table<u64> = Table::new("numbers");

pub(crate) struct Cluster {
    pub(crate) builders: Vec<Builder>,
    pub(crate) running: Vec<Option<Coordinator>>,
    pub(crate) seeds: Vec<String>,
    pub(crate) client: Client,
    _directory: TempDir,
}

impl Cluster {
    pub(crate) async fn start(size: usize, mut configure: impl FnMut(usize, Builder) -> Builder) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let ports = quorate_local::free_ports(3 * size).unwrap();
        let members = Vec::from_iter(ports.chunks(3).enumerate().map(|(number, ports)| MemberConfig {
            name: MemberName::new(format!("r{number}")).unwrap(),
            client_address: format!("127.0.0.1:{}", ports[0]),
            peer_address: format!("127.0.0.1:{}", ports[1]),
            liveness_address: format!("127.0.0.1:{}", ports[2]),
        }));
        let (mut builders, mut running) = (Vec::new(), Vec::new());
        for (number, member) in members.iter().enumerate() {
            let builder = Coordinator::builder()
                .name(member.name.as_str())
                .replicas(members.clone())
                .data_dir(directory.path().join(member.name.as_str()))
                .profile(Profile::Region)
                .bind("127.0.0.1");
            builders.push(configure(number, builder));
            running.push(Some(builders[number].clone().start().await.unwrap()));
        }
        for coordinator in running.iter().flatten() {
            soon(coordinator.ready()).await.unwrap();
        }
        let seeds = Vec::from_iter(members.into_iter().map(|member| member.client_address));
        let client = Client::builder(seeds.clone()).deadline(LONG).connect().unwrap();
        Self {
            builders,
            running,
            seeds,
            client,
            _directory: directory,
        }
    }

    pub(crate) fn at(&self, number: usize) -> &Coordinator {
        self.running[number].as_ref().unwrap()
    }

    pub(crate) fn leads(&self, number: usize) -> bool {
        self.running[number].is_some()
            && self
                .at(number)
                .leadership()
                .next()
                .now_or_never()
                .flatten()
                .unwrap()
                .serving
    }

    pub(crate) async fn leader(&self) -> usize {
        WAIT.until("a leader", async || {
            (0..self.running.len()).find(|number| self.leads(*number))
        })
        .await
    }

    pub(crate) async fn guard(&self) -> LeaderGuard {
        let (sender, mut guards) = mpsc::unbounded_channel();
        let report = |guard| async { sender.send(guard).unwrap() };
        let tasks = self
            .running
            .iter()
            .flatten()
            .map(|replica| replica.while_leader(report));
        tokio::select! {
            _ = futures_util::future::join_all(tasks) => unreachable!(),
            guard = soon(guards.recv()) => guard.unwrap(),
        }
    }

    pub(crate) async fn transfer_to(&self, number: usize) {
        let leader = unstable::replica(self.at(self.leader().await));
        let transfer = leader.transfer_leadership(
            Some(NodeId(number as u64 + 1)),
            tokio::time::Instant::now() + LONG,
        );
        transfer.await.unwrap();
        WAIT.until("the replica leads", async || self.leads(number)).await;
    }

    pub(crate) fn channel(&self, number: usize) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.seeds[number]))
            .unwrap()
            .connect_lazy()
    }

    pub(crate) async fn compact(&self, revision: u64) {
        let request = CompactionRequest {
            revision: revision.cast_signed(),
            physical: true,
        };
        KvClient::new(self.channel(self.leader().await))
            .compact(request)
            .await
            .unwrap();
    }
}

/// Commits a transaction whose closure cannot fail.
pub(crate) async fn write(
    leader: &LeaderGuard,
    mut change: impl FnMut(&mut Transaction<'_>) + Send,
) -> Result<(), StoreError> {
    let body = move |tx: &mut Transaction<'_>| {
        change(tx);
        Ok(())
    };
    leader.transact(body).await
}

pub(crate) async fn put(leader: &LeaderGuard, key: &str, value: u64) -> Result<(), StoreError> {
    write(leader, |tx| tx.put(NUMBERS, key, &value)).await
}

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LONG, future)
        .await
        .expect("it completes in time")
}
