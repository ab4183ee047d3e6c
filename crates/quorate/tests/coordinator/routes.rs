//! Tests the routing table through the Rust client and through raw gRPC.

use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthUserAddRequest, AuthUserDeleteRequest};
use quorate_api::v1;
use quorate_api::v1::pool_routes_client::PoolRoutesClient;
use quorate_client::{AttemptError, Client, Error, Outcome, PoolWorker, Worker};
use tonic::{Code, Request, Status, Streaming};

use crate::cluster::{Cluster, WAIT, malformed_field, receive, rpc, with_timeout};
use crate::login::{PASSWORD, client_as, enable_auth, log_in, with_token};

async fn start(size: usize) -> (Cluster, Client) {
    let cluster = Cluster::configured(size, |_, builder| builder.require_permissions(false)).await;
    cluster.wait_until_idle().await;
    let client = client_as(&cluster, "root", PASSWORD);
    (cluster, client)
}

async fn worker(client: &Client, name: &str) -> PoolWorker {
    let builder = Worker::pool(client, "p", name).address(format!("{name}:1"));
    let started = builder.start(|item| async move {
        if item.payload.is_empty() {
            item.ready();
        } else {
            item.loading();
        }
        pending().await
    });
    started.await.unwrap()
}

/// The timeout is for a call that the replica is expected to hold.
async fn watch(
    cluster: &Cluster,
    number: usize,
    position: &[u8],
    timeout: Option<Duration>,
) -> Result<Streaming<v1::WatchRoutesResponse>, Status> {
    let mut request = Request::new(v1::WatchRoutesRequest {
        pool: "p".to_owned(),
        position: position.to_vec(),
    });
    if let Some(timeout) = timeout {
        request.set_timeout(timeout);
    }
    Ok(PoolRoutesClient::new(cluster.channel(number))
        .watch_routes(request)
        .await?
        .into_inner())
}

async fn end_of(mut stream: Streaming<v1::WatchRoutesResponse>) -> Status {
    loop {
        match stream.message().await {
            Ok(response) => assert!(response.is_some()),
            Err(status) => return status,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_follows_an_item_from_its_creation_to_its_deletion() {
    let (cluster, client) = start(3).await;
    let pool = client.pool("p");
    let routes = pool.routes().await.unwrap();
    // The pool is deleted after each round.
    for _ in 0..2 {
        for key in ["k", "", &"k".repeat(300)] {
            assert!(matches!(routes.owner(key).await, Err(Error::NoSuchItem { .. })));
        }
        let a = worker(&client, "a").await;
        pool.put("k", "", 1).await.unwrap();
        let first = routes.owner("k").await.unwrap();
        let listed = pool.get("k").await.unwrap().unwrap();
        assert_eq!(
            (&*first.name, &*first.address, first.token),
            ("a", "a:1", listed.token)
        );
        assert_eq!(pool.routes().await.unwrap().get("k").as_ref(), Some(&first));
        assert_eq!(routes.next_owner(&first).await.unwrap(), first);

        let hangs_at_a = routes.call_idempotent("k", |owner| async move {
            if owner.name == "a" {
                pending::<()>().await;
            }
            Ok::<_, Error>(owner)
        });
        let mut call = hangs_at_a.boxed();
        assert!((&mut call).now_or_never().is_none());
        let mut sent_once = routes
            .call("k", |_| pending::<Result<(), AttemptError>>())
            .boxed();
        assert!((&mut sent_once).now_or_never().is_none());
        a.close().await.unwrap();
        WAIT.until("the route is gone", async || routes.get("k").is_none())
            .await;
        let b = worker(&client, "b").await;
        let second = call.await.unwrap();
        let error = sent_once.await.unwrap_err();
        assert!(
            matches!(&error, Error::Unavailable { outcome: Outcome::Unknown, why } if why.contains("the item moved")),
            "{error}"
        );
        assert!(second.name == "b" && second.token > first.token);
        assert_eq!(routes.next_owner(&first).now_or_never().unwrap().unwrap(), second);

        let mut hung = routes
            .call_idempotent("k", |_| pending::<Result<(), Error>>())
            .boxed();
        assert!((&mut hung).now_or_never().is_none());
        pool.put("k", "keeps loading", 1).await.unwrap();
        WAIT.until("the route is gone", async || routes.get("k").is_none())
            .await;
        let (waited, deleted) = tokio::join!(routes.next_owner(&second), pool.delete("k"));
        deleted.unwrap();
        assert!(matches!(waited, Err(Error::NoSuchItem { .. })));
        assert!(matches!(hung.await, Err(Error::NoSuchItem { .. })));
        b.close().await.unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_table_sends_a_snapshot_only_to_a_reader_that_has_missed_a_change() {
    let (cluster, client) = start(3).await;
    client
        .pool("p")
        .put_all(["kept", "old"].map(|key| (key, "", 1)))
        .await
        .unwrap();
    let first = receive(&mut watch(&cluster, 0, &[], None).await.unwrap()).await;
    let resume_at = async |number| {
        client
            .pool("q")
            .put(&format!("foreign-{number}"), "", 1)
            .await
            .unwrap();
        cluster.wait_until_idle().await;
        watch(&cluster, number, &[], None).await.unwrap();
        receive(&mut watch(&cluster, number, &first.position, None).await.unwrap()).await
    };
    let unchanged = resume_at(1).await;
    assert!(
        !unchanged.snapshot && unchanged.unserved.is_empty(),
        "{unchanged:?}"
    );
    client.pool("p").delete("old").await.unwrap();
    let changed = resume_at(2).await;
    assert!(changed.snapshot && changed.unserved == ["kept"], "{changed:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_resumes_with_only_the_changes_and_never_goes_back() {
    let (mut cluster, client) = start(3).await;
    let pool = client.pool("p");
    pool.put_all(["kept", "old"].map(|key| (key, "", 1)))
        .await
        .unwrap();
    let other = watch(&cluster, 1, &[], None).await.unwrap();
    let first = receive(&mut watch(&cluster, 0, &[], None).await.unwrap()).await;
    assert!(first.snapshot && first.unserved == ["kept", "old"]);
    pool.delete("old").await.unwrap();
    pool.put("new", "", 1).await.unwrap();
    client.pool("q").put("foreign", "", 1).await.unwrap();
    // This waits until the replica's table has the changes.
    watch(&cluster, 1, &[], None).await.unwrap();
    let next = receive(&mut watch(&cluster, 1, &first.position, None).await.unwrap()).await;
    assert!(
        !next.snapshot && next.unserved == ["new"] && next.deleted == ["old"],
        "{next:?}"
    );

    let mut foreign = next.position.clone();
    foreign[0] ^= 1;
    assert_eq!(
        malformed_field(&watch(&cluster, 1, &foreign, None).await.unwrap_err()),
        "position"
    );
    let mut ahead = next.position.clone();
    ahead[next.position.len() - 8..].fill(0xff);
    let held = watch(&cluster, 1, &ahead, Some(Duration::from_millis(300)))
        .await
        .unwrap_err();
    assert!(
        matches!(held.code(), Code::Unavailable | Code::Cancelled),
        "{held:?}"
    );

    cluster.stop_replica(0).await;
    cluster.stop_replica(2).await;
    let ended = with_timeout(end_of(other)).await;
    assert!(ended.message().contains("behind the leader"), "{ended:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_table_outlasts_the_cluster_and_a_timeout_gives_the_cause() {
    let (mut cluster, client) = start(1).await;
    let _worker = worker(&client, "a").await;
    client.pool("p").put("k", "", 1).await.unwrap();
    let routes = client.pool("p").routes().await.unwrap();
    let owner = routes.owner("k").await.unwrap();
    cluster.stop_replica(0).await;
    let mut results = [Err("refused"), Ok(7)].into_iter();
    assert_eq!(
        routes
            .call_idempotent("k", |_| std::future::ready(results.next().unwrap()))
            .await
            .unwrap(),
        7
    );
    let hurried = routes.with_deadline(Duration::from_millis(300));
    let error = hurried
        .call_idempotent("k", |_| async { Err::<(), _>("refused") })
        .await
        .unwrap_err();
    assert!(
        matches!(&error, Error::Unavailable { outcome: Outcome::Unknown, why } if why.contains("300ms: refused")),
        "{error}"
    );
    let mut results = [
        Err(AttemptError::not_executed("refused")),
        Err("reset".into()),
        Ok(7),
    ]
    .into_iter();
    let reset = routes.call("k", |_| std::future::ready(results.next().unwrap()));
    let error = reset.await.unwrap_err();
    assert!(
        matches!(&error, Error::Unavailable { outcome: Outcome::Unknown, why } if why.ends_with("reset")),
        "{error}"
    );
    let refused = hurried.call("k", |_| async {
        Err::<(), _>(AttemptError::not_executed("refused"))
    });
    let error = refused.await.unwrap_err();
    assert!(
        matches!(
            &error,
            Error::Unavailable {
                outcome: Outcome::NotExecuted,
                ..
            }
        ),
        "{error}"
    );
    assert!(matches!(
        hurried.owner("new").await,
        Err(Error::Unavailable { .. })
    ));
    assert_eq!(routes.get("k"), Some(owner));

    cluster.start_replica(0).await;
    client.pool("p").put("new", "", 1).await.unwrap();
    routes.owner("new").await.unwrap();
    with_timeout(client.close()).await;
    assert!(
        routes
            .owner("other")
            .await
            .unwrap_err()
            .to_string()
            .contains("closed")
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_valid_login_gets_changes() {
    let (cluster, root) = start(1).await;
    let anonymous = watch(&cluster, 0, &[], None).await.unwrap();
    enable_auth(&cluster).await;
    assert_eq!(with_timeout(end_of(anonymous)).await.code(), Code::Unavailable);
    for client in [cluster.client(), client_as(&cluster, "worker", "wrong")] {
        assert!(matches!(
            client.pool("p").routes().await,
            Err(Error::Denied { .. })
        ));
    }
    let _worker = worker(&root, "a").await;
    root.pool("p").put("k", "", 1).await.unwrap();
    let routes = client_as(&cluster, "worker", PASSWORD)
        .pool("p")
        .routes()
        .await
        .unwrap();
    let owner = routes.owner("k").await.unwrap();

    let (mut auth, name) = (AuthClient::new(cluster.channel(0)), "worker".to_owned());
    let delete = AuthUserDeleteRequest { name: name.clone() };
    rpc(auth.user_delete(with_token(&log_in(&cluster, 0, "root").await, delete))).await;
    WAIT.until("the table is stale", async || {
        routes.staleness() > Duration::from_secs(2)
    })
    .await;
    root.pool("p").delete("k").await.unwrap();
    let token = log_in(&cluster, 0, "root").await;
    assert_eq!(routes.get("k"), Some(owner));

    let add = AuthUserAddRequest {
        name,
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    rpc(auth.user_add(with_token(&token, add))).await;
    WAIT.until("the table catches up", async || routes.get("k").is_none())
        .await;
    cluster.stop().await;
}
