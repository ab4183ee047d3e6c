//! Tests that a replica stops if its settings would lock clients out, and only then.

use std::sync::Arc;

use quorate::{Builder, Coordinator, MemberConfig};
use quorate_kv::{KvAuthChange, KvSigningKey};
use quorate_machine::{Command, Machine};
use quorate_replica::LoadedBackup;
use quorate_state::feature::ETCD_OPERATIONS;
use quorate_types::Index;
use tempfile::TempDir;

use crate::closed::on_network;
use crate::cluster::{Cluster, ReservedPorts, with_timeout};
use crate::login::enable_auth;

/// The feature level of release 0.9.0.
const PREVIOUS: u32 = 14;

/// The data directory of a cluster of one.
struct Data {
    directory: TempDir,
    member: MemberConfig,
    network: Arc<ReservedPorts>,
}

impl Data {
    async fn at_level(level: u32, has_auth: bool) -> Self {
        let root = || "root".to_owned();
        let enabling = [
            KvAuthChange::AddUser {
                name: root(),
                no_password: true,
                password: None,
            },
            KvAuthChange::GrantRole {
                user: root(),
                role: root(),
            },
            KvAuthChange::Enable {
                signing_key: KvSigningKey(vec![7; 32].into()),
            },
        ];
        let enabling = enabling.into_iter().filter(|_| has_auth).map(Command::from);
        let mut machine = Machine::genesis();
        machine.skip(Index(0)).unwrap();
        for (index, command) in (1..).zip([Command::RaiseFeatureLevel { level }].into_iter().chain(enabling))
        {
            machine
                .apply(Index(index), &command.encode(0, None))
                .unwrap()
                .outcome
                .unwrap();
        }
        let (directory, network) = (tempfile::tempdir().unwrap(), Arc::new(ReservedPorts::default()));
        let member = network.member("a").await;
        let (backup, listed) = (
            LoadedBackup::imported(machine.image(), &[1; 32]),
            [member.clone()],
        );
        backup
            .restore(&directory.path().join("data"), &member.name, &listed, "")
            .await
            .unwrap();
        Self {
            directory,
            member,
            network,
        }
    }

    fn builder(&self) -> Builder {
        let builder = Coordinator::builder()
            .name("a")
            .replicas([self.member.clone()])
            .bind("127.0.0.1");
        builder
            .network(self.network.clone())
            .data_dir(self.directory.path().join("data"))
    }
}

/// Returns the error of the start, or nothing once the replica has been ready.
async fn refusal(builder: Builder) -> String {
    match builder.start().await {
        Ok(coordinator) => {
            with_timeout(coordinator.ready()).await.unwrap();
            with_timeout(coordinator.shutdown()).await;
            String::new()
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_replica_needs_a_secret_or_stored_users() {
    let mut cluster = Cluster::unstarted(1).await;
    let closed = |cluster: &Cluster| on_network(cluster.builder(0), &cluster.members[0].client_address);
    let why = refusal(closed(&cluster)).await;
    assert!(
        why.contains("quorate secret create") && why.contains("--open-client-port"),
        "{why}"
    );
    assert_eq!(refusal(closed(&cluster).open_client_port(true)).await, "");
    assert_eq!(refusal(closed(&cluster)).await, why);

    cluster.start_replica(0).await;
    enable_auth(&cluster).await;
    cluster.stop_replica(0).await;
    assert_eq!(refusal(closed(&cluster)).await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_data_with_authentication_needs_stated_permissions_until_it_is_upgraded() {
    let data = Data::at_level(PREVIOUS, true).await;
    // A refusal that had raised the level would not be repeated.
    for builder in [data.builder(), data.builder().require_login(true)] {
        let why = refusal(builder).await;
        assert!(why.contains("--require-permissions=false"), "{why}");
    }
    let coordinator = data.builder().require_login(false).start().await.unwrap();
    let mut cluster = Cluster::unstarted(1).await;
    cluster.insert_replica(0, coordinator);
    cluster.wait_until_idle().await;
    cluster.stop().await;
    assert_eq!(refusal(data.builder()).await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stated_settings_other_old_data_and_imports_from_etcd_start() {
    let cases: [(u32, bool, fn(Builder) -> Builder); 4] = [
        (PREVIOUS, true, |builder| builder.require_permissions(true)),
        (PREVIOUS, true, |builder| builder.require_permissions(false)),
        (PREVIOUS, false, |builder| builder),
        (ETCD_OPERATIONS, true, |builder| builder),
    ];
    for (level, has_auth, configure) in cases {
        let data = Data::at_level(level, has_auth).await;
        assert_eq!(refusal(configure(data.builder())).await, "", "{level} {has_auth}");
    }
}
