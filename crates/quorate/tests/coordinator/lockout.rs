//! Tests that a replica stops if its settings would lock clients out, and only then.

use std::sync::Arc;

use quorate::{Builder, Coordinator, MemberConfig, MemoryDisk};
use quorate_api::etcdserverpb::AuthDisableRequest;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_kv::{KvAuthChange, KvSigningKey};
use quorate_machine::{Command, Machine};
use quorate_replica::LoadedBackup;
use quorate_state::feature::ETCD_OPERATIONS;
use quorate_types::Index;
use tempfile::TempDir;
use tonic::Code;

use crate::closed::on_network;
use crate::cluster::{Cluster, ReservedPorts, with_timeout};
use crate::login::{enable_auth, log_in, with_token};

/// The feature level of release 0.9.0.
const BEFORE_PERMISSIONS: u32 = 14;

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
    // With data, the step of the upgrade comes first.
    let why = refusal(closed(&cluster)).await;
    let (upgrade, _) = why.split_once("quorate secret create").unwrap();
    assert!(upgrade.contains("--open-client-port"), "{why}");

    cluster.start_replica(0).await;
    enable_auth(&cluster).await;
    cluster.stop_replica(0).await;
    assert_eq!(refusal(closed(&cluster)).await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_data_with_authentication_needs_stated_permissions_until_it_is_upgraded() {
    let data = Data::at_level(BEFORE_PERMISSIONS, true).await;
    // A refusal that had raised the level would not be repeated.
    for builder in [data.builder(), data.builder().require_login(true)] {
        let why = refusal(builder).await;
        assert!(why.contains("--require-permissions=false"), "{why}");
        assert!(why.contains("not of `quorate etcd`"), "{why}");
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
        (BEFORE_PERMISSIONS, true, |builder| {
            builder.require_permissions(true)
        }),
        (BEFORE_PERMISSIONS, true, |builder| {
            builder.require_permissions(false)
        }),
        (BEFORE_PERMISSIONS, false, |builder| builder),
        (ETCD_OPERATIONS, true, |builder| builder),
    ];
    for (level, has_auth, configure) in cases {
        let data = Data::at_level(level, has_auth).await;
        assert_eq!(refusal(configure(data.builder())).await, "", "{level} {has_auth}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_replica_that_joins_looks_for_stored_users_once_it_has_caught_up() {
    for has_auth in [true, false] {
        let mut cluster = Cluster::start(3).await;
        cluster.wait_until_idle().await;
        if has_auth {
            enable_auth(&cluster).await;
        }
        cluster.stop_replica(2).await;
        cluster.disks[2] = MemoryDisk::default();
        let closed = |cluster: &Cluster| on_network(cluster.builder(2), &cluster.members[2].client_address);
        let why = refusal(closed(&cluster)).await;
        assert!(why.contains("--join"), "{why}");

        let coordinator = closed(&cluster).joins(true).start().await.unwrap();
        cluster.insert_replica(2, coordinator);
        if has_auth {
            with_timeout(cluster.coordinator(2).ready()).await.unwrap();
            assert_ne!(log_in(&cluster, 2, "root").await, "");
        } else {
            let fault = with_timeout(cluster.coordinator(2).fault()).await;
            assert!(fault.to_string().contains("no client could log in"), "{fault}");
        }
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_replica_without_a_secret_refuses_auth_disable() {
    let mut cluster = Cluster::start(1).await;
    enable_auth(&cluster).await;
    for (is_open, want) in [(false, Err(Code::FailedPrecondition)), (true, Ok(()))] {
        cluster.stop_replica(0).await;
        let builder = on_network(cluster.builder(0), &cluster.members[0].client_address);
        let coordinator = builder.open_client_port(is_open).start().await.unwrap();
        with_timeout(coordinator.ready()).await.unwrap();
        cluster.insert_replica(0, coordinator);
        let request = with_token(&log_in(&cluster, 0, "root").await, AuthDisableRequest {});
        let response = with_timeout(AuthClient::new(cluster.channel(0)).auth_disable(request)).await;
        assert_eq!(response.map(drop).map_err(|status| status.code()), want);
    }
    cluster.stop().await;
}
