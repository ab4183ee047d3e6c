//! Tests joining a cluster. While authentication is on, the root user must first add the new member.

use quorate::MemoryDisk;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::{Member, MemberAddRequest, MemberListRequest, MemberRemoveRequest};
use quorate_api::v1;

use crate::cluster::{Cluster, WAIT, rpc};
use crate::login::{PASSWORD, assert_denied, client_as, enable_auth, log_in, with_token};

pub(crate) async fn add_member(cluster: &Cluster, token: &str, number: usize, is_learner: bool) -> Member {
    let request = MemberAddRequest {
        peer_ur_ls: vec![format!("http://{}", cluster.members[number].peer_address)],
        is_learner,
    };
    let mut client = ClusterClient::new(cluster.channel(0));
    let added = rpc(client.member_add(with_token(token, request))).await;
    added.member.unwrap()
}

async fn find_member(cluster: &Cluster, id: u64) -> Option<Member> {
    let mut client = ClusterClient::new(cluster.channel(1));
    let list = rpc(client.member_list(MemberListRequest { linearizable: true })).await;
    list.members.into_iter().find(|member| member.id == id)
}

async fn assert_rejected(cluster: &Cluster, number: usize) {
    let replica = cluster.replica(number);
    let member = &cluster.members[number];
    let command = format!(
        "quorate member add {} --peer-address {}",
        member.name, member.peer_address
    );
    WAIT.until("the replica reports the command that root must run", || async {
        assert_eq!(replica.identity(), None);
        replica.waiting().borrow().contains(&command).then_some(())
    })
    .await;
}

async fn wait_for_join(cluster: &Cluster, number: usize) -> u64 {
    let replica = cluster.replica(number);
    WAIT.until("the replica has caught up", async || !replica.is_behind())
        .await;
    cluster.node_id(number)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_added_before_it_starts_keeps_its_id_and_its_learner_or_voter_role() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let (learner, voter) = (cluster.reserve_member().await, cluster.reserve_member().await);
    let added = [
        add_member(&cluster, "", learner, true).await,
        add_member(&cluster, "", voter, false).await,
    ];
    cluster.transfer_leadership().await;
    for (number, unstarted) in [learner, voter].into_iter().zip(&added) {
        assert!(unstarted.name.is_empty() && unstarted.client_ur_ls.is_empty());
        assert_eq!(&find_member(&cluster, unstarted.id).await.unwrap(), unstarted);
        cluster.start_joining(number).await;
        assert_eq!(wait_for_join(&cluster, number).await, unstarted.id);
    }
    WAIT.until("the voter is promoted", || async {
        find_member(&cluster, added[1].id)
            .await
            .filter(|member| !member.is_learner)
    })
    .await;
    let member = find_member(&cluster, added[0].id).await.unwrap();
    assert_eq!((member.name.as_str(), member.is_learner), ("r3", true));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_authentication_a_new_replica_waits_until_root_adds_it() {
    let mut cluster = Cluster::start(1).await;
    enable_auth(&cluster).await;
    let token = log_in(&cluster, 0, "root").await;

    let first = cluster.reserve_member().await;
    let id = add_member(&cluster, &token, first, true).await.id;
    let removal = with_token(&token, MemberRemoveRequest { id });
    rpc(ClusterClient::new(cluster.channel(0)).member_remove(removal)).await;
    cluster.start_joining(first).await;
    assert_rejected(&cluster, first).await;
    let again = add_member(&cluster, &token, first, true).await.id;
    assert_eq!(wait_for_join(&cluster, first).await, again);
    assert_ne!(again, id);

    let second = cluster.start_learner().await;
    let request = v1::AddPendingMemberRequest {
        name: "r2".to_owned(),
        peer_address: String::new(),
    };
    let (worker, root) = (
        client_as(&cluster, "worker", PASSWORD),
        client_as(&cluster, "root", PASSWORD),
    );
    assert_denied(
        worker.cluster().add_pending_member(request.clone()).await,
        "needs the root role",
    );
    assert_rejected(&cluster, second).await;
    root.cluster().add_pending_member(request).await.unwrap();
    wait_for_join(&cluster, second).await;
    assert_eq!(root.cluster().pending_members().await.unwrap(), []);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_authentication_a_wiped_replica_rejoins_only_at_its_old_address() {
    let mut cluster = Cluster::start(3).await;
    enable_auth(&cluster).await;
    let old = cluster.members[2].clone();
    cluster.stop_replica(2).await;

    let elsewhere = cluster.reserve_member().await;
    cluster.members.swap(2, elsewhere);
    cluster.members.truncate(3);
    cluster.members[2].name = old.name.clone();
    cluster.disks[2] = MemoryDisk::default();
    cluster.start_joining(2).await;
    assert_rejected(&cluster, 2).await;
    cluster.stop_replica(2).await;

    cluster.members[2] = old;
    cluster.start_joining(2).await;
    assert!(
        wait_for_join(&cluster, 2).await > 3,
        "the replica must get a new node id"
    );
    cluster.stop().await;
}
