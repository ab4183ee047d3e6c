//! A user's gRPC service, and the channel that follows its leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest};
use quorate_client::{Client, Credentials};
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, LONG, NUMBERS, WAIT, put, soon};
use crate::echo::{self, call, open_stream};

/// A cluster whose handler stores and returns the number of its run, and the count of those runs.
async fn counting_cluster(size: usize) -> (Cluster, Arc<AtomicU64>) {
    let runs = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&runs);
    let service = echo::service(move |call, text| {
        let run = counter.fetch_add(1, SeqCst) + 1;
        async move {
            match text.as_str() {
                "panic" => panic!("as requested"),
                "unavailable" => return Err(Status::unavailable(text)),
                "unauthenticated" => return Err(Status::unauthenticated(text)),
                "overloaded" => return Err(quorate_api::overloaded(text)),
                _ => {}
            }
            let store_run = call.transact(|tx| {
                tx.put(NUMBERS, &run.to_string(), &run);
                Ok(run.to_string())
            });
            let response = store_run.await?;
            let again = call.transact(|_| Ok(())).await;
            assert_eq!(again.unwrap_err().code(), Code::InvalidArgument);
            if text == "hang" {
                std::future::pending::<()>().await;
            }
            Ok(response)
        }
    });
    (
        Cluster::start(size, |_, builder| builder.leader_service(service.clone())).await,
        runs,
    )
}

fn with_id(id: &str) -> Request<String> {
    let mut request = Request::new(String::new());
    request
        .metadata_mut()
        .insert("quorate-request-id", id.parse().unwrap());
    request
}

#[tokio::test]
async fn a_follower_redirects_and_a_stream_ends_with_the_term() {
    let (cluster, runs) = counting_cluster(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let redirect = call(cluster.channel(follower), String::new()).await.unwrap_err();
    assert_eq!(
        redirect.metadata().get("quorate-leader-address").unwrap(),
        cluster.seeds[leader].as_str()
    );
    assert_eq!(runs.load(SeqCst), 0);

    let channel = Client::connect([cluster.seeds[follower].clone()])
        .unwrap()
        .leader_channel();
    let streams = [
        open_stream(channel.clone(), "a").await,
        open_stream(cluster.channel(leader), "a").await,
    ];
    let mut open = Vec::new();
    for mut stream in streams {
        assert_eq!(soon(stream.message()).await.unwrap().unwrap(), "a");
        open.push(stream);
    }
    cluster.transfer_to(follower).await;
    for mut stream in open {
        assert_eq!(
            soon(stream.message()).await.unwrap_err().code(),
            Code::Unavailable
        );
    }
    assert_eq!(
        call(channel.with_request_ids(), String::new()).await.unwrap(),
        "1"
    );
}

#[tokio::test]
async fn a_call_whose_leader_dies_after_the_commit_is_resent_only_with_a_request_id() {
    let (mut cluster, runs) = counting_cluster(3).await;
    let (leader, channel) = (cluster.leader().await, cluster.client.leader_channel());
    let store = cluster.at(leader).store();
    let committed = async |key| {
        WAIT.until("the commit", async || store.get(NUMBERS, key).await.unwrap())
            .await
    };
    let (resent, not_resent, ()) = tokio::join!(
        call(channel.clone().with_request_ids(), "hang".to_owned()),
        async {
            committed("1").await;
            call(channel.clone(), "hang".to_owned()).await
        },
        async {
            committed("2").await;
            cluster.running[leader] = None;
        }
    );
    assert_eq!(resent.unwrap(), "1");
    assert_eq!(
        not_resent.unwrap_err().metadata().get("quorate-outcome").unwrap(),
        "unknown"
    );
    assert_eq!(runs.load(SeqCst), 2);
}

#[tokio::test]
async fn copies_of_a_call_run_once_and_a_late_or_malformed_id_is_rejected() {
    let (cluster, runs) = counting_cluster(1).await;
    let id = |sequence: u64| format!("{:032x}-{sequence}", 7);
    let copies = (0..8).map(|_| call(cluster.channel(0), with_id(&id(1))));
    for response in futures_util::future::join_all(copies).await {
        assert_eq!(response.unwrap(), "1");
    }
    assert_eq!(call(cluster.channel(0), with_id(&id(2))).await.unwrap(), "2");
    for id in [id(1), id(0), "7-1".to_owned(), String::new()] {
        assert_eq!(
            call(cluster.channel(0), with_id(&id)).await.unwrap_err().code(),
            Code::InvalidArgument,
            "{id}"
        );
    }
    assert_eq!(runs.load(SeqCst), 2);

    let stored = cluster
        .at(0)
        .store()
        .get(quorate::Table::raw("/quorate/responses/"), &id(2)[..32])
        .await;
    assert_eq!(
        stored.unwrap().unwrap().value,
        b"\x08\x02\x12\x10/test.Echo/Unary\x1a\x03\x0a\x012",
        "the stored format"
    );
}

#[tokio::test]
async fn a_service_needs_a_login_and_its_own_errors_are_final() {
    let (cluster, runs) = counting_cluster(1).await;
    let (mut auth, root) = (AuthClient::new(cluster.channel(0)), || "root".to_owned());
    auth.user_add(AuthUserAddRequest {
        name: root(),
        password: root(),
        ..Default::default()
    })
    .await
    .unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    })
    .await
    .unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    let channel = |password| {
        let builder = Client::builder(cluster.seeds.clone()).deadline(LONG);
        builder
            .credentials(Credentials::new("root", password))
            .connect()
            .unwrap()
            .leader_channel()
            .with_request_ids()
    };
    for denied in [cluster.client.leader_channel(), channel("wrong")] {
        assert_eq!(
            call(denied, String::new()).await.unwrap_err().code(),
            Code::Unauthenticated
        );
    }
    // The first attempt has no token, so the stream's first message is sent again.
    let channel = channel("root");
    assert_eq!(
        soon(open_stream(channel.clone(), "a").await.message())
            .await
            .unwrap()
            .unwrap(),
        "a"
    );
    for (text, code) in [
        ("panic", Code::Internal),
        ("unavailable", Code::Unavailable),
        ("unauthenticated", Code::Unauthenticated),
        ("overloaded", Code::ResourceExhausted),
    ] {
        assert_eq!(
            call(channel.clone(), text.to_owned()).await.unwrap_err().code(),
            code
        );
        assert_eq!(runs.swap(0, SeqCst), 1, "{text}");
    }
    assert_eq!(
        call(channel.clone(), "x".repeat(5 << 20))
            .await
            .unwrap_err()
            .code(),
        Code::OutOfRange
    );
    assert_eq!(call(channel, String::new()).await.unwrap(), "1");
    put(&cluster.guard().await, "needs no login", 1).await.unwrap();
}

#[tokio::test]
async fn the_response_of_an_idle_slot_is_deleted_but_not_early() {
    let service = echo::service(async |call, text| call.transact(|_| Ok(text.clone())).await);
    let cluster = Cluster::start(1, |_, builder| {
        builder.own_threads(false).leader_service(service.clone())
    })
    .await;
    call(cluster.client.leader_channel().with_request_ids(), String::new())
        .await
        .unwrap();
    let store = cluster.at(0).store();
    let slots = || {
        store
            .read_local()
            .unwrap()
            .range(quorate::Table::raw("/quorate/responses/"), ..)
            .count()
    };
    for _ in 0..2 {
        put(&cluster.guard().await, "a", 1).await.unwrap();
        put(&cluster.guard().await, "a", 2).await.unwrap();
        assert_eq!(slots(), 1);
        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_secs(300)).await;
        tokio::time::resume();
    }
    WAIT.until("no slot is taken", async || slots() == 0).await;
}
