//! Tests etcd's administrative calls: members, status, hashes, snapshots and leadership transfer.

use std::collections::BTreeSet;

use quorate::MemberName;
use quorate::unstable;
use quorate::unstable::backup::{inspect, restore};
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{
    AlarmRequest, HashKvRequest, Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MoveLeaderRequest, SnapshotRequest, StatusRequest,
};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::cluster::{Cluster, WAIT, rpc, with_timeout};
use crate::etcd;

struct AdminClients {
    members: Vec<ClusterClient<Channel>>,
    maintenance: Vec<MaintenanceClient<Channel>>,
}

impl AdminClients {
    fn connect(cluster: &Cluster, size: usize) -> Self {
        let channels = || (0..size).map(|number| cluster.channel(number));
        Self {
            members: channels().map(ClusterClient::new).collect(),
            maintenance: channels().map(MaintenanceClient::new).collect(),
        }
    }

    async fn list(&mut self, replica: usize) -> Vec<Member> {
        let request = MemberListRequest { linearizable: true };
        rpc(self.members[replica].member_list(request)).await.members
    }
}

async fn put_keys(cluster: &Cluster, keys: usize) {
    let mut client = KvClient::new(cluster.channel(0));
    for number in 0..keys {
        let request = etcd::put(&format!("k{number}"), vec![7; 20_000]);
        rpc(client.put(request)).await;
    }
}

fn code_and_message(status: &Status) -> (Code, &str) {
    (status.code(), status.message())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_status_and_hashes_agree_at_every_replica() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    put_keys(&cluster, 5).await;
    let leader = cluster.leader().await;
    let mut clients = AdminClients::connect(&cluster, 3);
    let mut hashes = BTreeSet::new();
    for replica in 0..3 {
        let mut members = clients.list(replica).await;
        members.sort_by(|one, other| one.name.cmp(&other.name));
        for (number, member) in members.iter().enumerate() {
            let config = &cluster.members[number];
            let want = Member {
                id: cluster.node_id(number),
                name: config.name.to_string(),
                peer_ur_ls: vec![format!("http://{}", config.peer_address)],
                client_ur_ls: vec![format!("http://{}", config.client_address)],
                is_learner: false,
            };
            assert_eq!(*member, want, "at {replica}");
        }
        assert_eq!(members.len(), 3);

        let maintenance = &mut clients.maintenance[replica];
        let alarms = rpc(maintenance.alarm(AlarmRequest::default())).await;
        let header = alarms.header.unwrap();
        assert_eq!((header.revision, header.member_id), (6, cluster.node_id(replica)));
        let status = rpc(maintenance.status(StatusRequest {})).await;
        assert_eq!(status.leader, cluster.node_id(leader));
        assert_eq!(status.header.unwrap().member_id, cluster.node_id(replica));
        assert!(
            status.db_size > 100_000 && status.raft_applied_index > 0,
            "{status:?}"
        );
        let hash = rpc(maintenance.hash_kv(HashKvRequest { revision: 5 })).await;
        assert_eq!(hash.hash_revision, 5);
        hashes.insert(hash.hash);
    }
    assert_eq!(hashes.len(), 1, "all replicas must report the same hash");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_from_a_follower_can_be_restored_as_a_backup() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    put_keys(&cluster, 40).await;
    let follower = cluster.follower().await;
    let mut clients = AdminClients::connect(&cluster, 3);
    let mut stream = rpc(clients.maintenance[follower].snapshot(SnapshotRequest {})).await;
    let (mut bytes, mut remaining) = (Vec::new(), None);
    while let Some(chunk) = with_timeout(stream.message()).await.unwrap() {
        let size = chunk.blob.len() as u64;
        assert!(remaining.is_none_or(|remaining| remaining == chunk.remaining_bytes + size));
        remaining = Some(chunk.remaining_bytes);
        bytes.extend(chunk.blob);
    }
    // etcd's tools expect a multiple of 512 bytes, followed by a 32-byte SHA-256.
    assert_eq!((remaining, bytes.len() % 512), (Some(0), 32));
    assert!(bytes.len() > 800_000);

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("from-etcdctl.db");
    std::fs::write(&path, &bytes).unwrap();
    let contents = inspect(&path).unwrap();
    let image = cluster.replica(follower).read_stale().unwrap().image;
    assert_eq!(contents.content_digest, image.content_digest());
    assert_eq!(contents.members.len(), 3);
    let name = MemberName::new("r0").unwrap();
    let data = directory.path().join("r0");
    let restored = restore(&path, &data, &name, &cluster.members, "").await.unwrap();
    assert_eq!(restored.contents, contents);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_accepts_move_leader() {
    let cluster = Cluster::start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let mut clients = AdminClients::connect(&cluster, 3);
    let request = MoveLeaderRequest {
        target_id: cluster.node_id(follower),
    };
    let rejected = with_timeout(clients.maintenance[follower].move_leader(request)).await;
    let not_leader = (Code::FailedPrecondition, "etcdserver: not leader");
    assert_eq!(code_and_message(&rejected.unwrap_err()), not_leader);
    let unknown_target = MoveLeaderRequest { target_id: 77 };
    let rejected = with_timeout(clients.maintenance[leader].move_leader(unknown_target)).await;
    let bad = (Code::FailedPrecondition, "etcdserver: bad leader transferee");
    assert_eq!(code_and_message(&rejected.unwrap_err()), bad);
    rpc(clients.maintenance[leader].move_leader(request)).await;
    WAIT.until("the former follower leads", || async {
        (cluster.leader().await == follower).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_is_added_and_promoted_through_a_follower() {
    let mut cluster = Cluster::start(3).await;
    let members = ClusterClient::new(cluster.channel(cluster.follower().await));
    let number = cluster.start_learner().await;
    let add = MemberAddRequest {
        peer_ur_ls: vec![format!("http://{}", cluster.members[number].peer_address)],
        is_learner: true,
    };
    WAIT.until("the learner has joined", || async {
        cluster.replica(number).identity()
    })
    .await;
    let added = with_timeout(members.clone().member_add(add)).await;
    let learner = added.unwrap().into_inner().member.unwrap();
    assert_eq!((learner.name.as_str(), learner.is_learner), ("r3", true));
    let promote = MemberPromoteRequest { id: learner.id };
    let promoted = WAIT
        .until("the learner has caught up", || async {
            members.clone().member_promote(promote).await.ok()
        })
        .await;
    let all = promoted.into_inner().members;
    assert_eq!(all.iter().filter(|member| !member.is_learner).count(), 4);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_removed_through_a_follower() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    WAIT.until("all replicas are connected", || async {
        let mut peers = cluster
            .running()
            .flat_map(|member| unstable::replica(member).status().peers);
        peers.all(|peer| peer.linked).then_some(())
    })
    .await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let mut clients = AdminClients::connect(&cluster, 3);
    let id = cluster.node_id(leader);
    let voter = with_timeout(clients.members[follower].member_promote(MemberPromoteRequest { id })).await;
    let not_learner = (
        Code::FailedPrecondition,
        "etcdserver: can only promote a learner member",
    );
    assert_eq!(code_and_message(&voter.unwrap_err()), not_learner);

    let removed = with_timeout(clients.members[follower].member_remove(MemberRemoveRequest { id })).await;
    let remaining = removed.unwrap().into_inner().members;
    let ids: BTreeSet<u64> = remaining.iter().map(|member| member.id).collect();
    let others: BTreeSet<u64> = (0..3)
        .map(|number| cluster.node_id(number))
        .filter(|node| *node != id)
        .collect();
    assert_eq!(ids, others);
    let again = with_timeout(clients.members[follower].member_remove(MemberRemoveRequest { id })).await;
    assert_eq!(
        code_and_message(&again.unwrap_err()),
        (Code::NotFound, "etcdserver: member not found")
    );
    with_timeout(cluster.coordinator(leader).fault()).await;
    cluster.stop_replica(leader).await;
    assert_eq!(clients.list(follower).await.len(), 2);
    cluster.stop().await;
}
