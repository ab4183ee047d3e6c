//! A worker's keepalives must not wait for the commits of its reports and drains.

use quorate_api::v1;
use quorate_api::v1::pools_client::PoolsClient;

use crate::cluster::{Cluster, request_stream, rpc, with_timeout};
use crate::sessions::{SessionStream, new_session, resume};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keepalive_overtakes_reports_which_keep_their_order() {
    use v1::attach_request::Kind as Request;
    use v1::attach_response::Kind as Response;

    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let mut open = new_session("q1");
    open.takes_work = Some(v1::TakeWork { revision: 0 });
    let mut stream = SessionStream::open(&cluster, 0, open).await;
    stream.expect_opened().await;
    assert!(matches!(stream.next().await, Ok(Some(Response::Assignments(_)))));

    cluster.disks[0].stall(true);
    for number in 1..=3 {
        stream
            .send(Request::Report(v1::ReportWork {
                number,
                reports: Vec::new(),
            }))
            .await;
        stream.keep_alive().await;
    }
    stream.send(Request::Close(v1::CloseSession {})).await;
    cluster.disks[0].stall(false);
    for number in 1..=3 {
        let reported = v1::WorkReported {
            number,
            stale: Vec::new(),
        };
        assert_eq!(stream.next().await.unwrap(), Some(Response::Reported(reported)));
    }
    assert_eq!(
        stream.expect_closed().await.why(),
        v1::session_closed::Why::Closed
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_workers_keepalive_overtakes_its_drain() {
    use v1::join_pool_request::Kind as Request;
    use v1::join_pool_response::Kind as Response;

    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let (requests, outgoing) = request_stream(8);
    let mut responses = rpc(PoolsClient::new(cluster.channel(0)).join_pool(outgoing)).await;
    let send = |kind| {
        requests
            .try_send(v1::JoinPoolRequest { kind: Some(kind) })
            .unwrap()
    };
    let mut next = async || {
        with_timeout(responses.message())
            .await
            .unwrap()
            .unwrap()
            .kind
            .unwrap()
    };
    send(Request::Open(v1::OpenPoolSession {
        pool: "p".to_owned(),
        name: "w".to_owned(),
        ttl_ms: 600_000,
        ..Default::default()
    }));
    assert!(matches!(next().await, Response::Opened(_)));

    cluster.disks[0].stall(true);
    send(Request::Drain(v1::DrainPoolSession {}));
    send(Request::KeepAlive(v1::KeepAlive {}));
    assert!(matches!(next().await, Response::KeptAlive(_)));
    cluster.disks[0].stall(false);
    assert!(matches!(next().await, Response::Drained(_)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_stream_abandons_its_commit() {
    use v1::attach_request::Kind as Request;
    use v1::attach_response::Kind as Response;

    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let mut open = new_session("q1");
    open.takes_work = Some(v1::TakeWork { revision: 0 });
    let mut old = SessionStream::open(&cluster, 0, open).await;
    let opened = old.expect_opened().await;
    assert!(matches!(old.next().await, Ok(Some(Response::Assignments(_)))));

    cluster.disks[0].stall(true);
    old.send(Request::Report(v1::ReportWork {
        number: 1,
        reports: Vec::new(),
    }))
    .await;
    // The response shows that the commit has begun.
    old.keep_alive().await;
    let mut new = SessionStream::open(&cluster, 0, resume(&opened)).await;
    new.expect_opened().await;
    cluster.disks[0].stall(false);
    assert_eq!(
        old.expect_closed().await.why(),
        v1::session_closed::Why::LeaderChanged
    );
    new.keep_alive().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn assignments_arrive_while_keepalives_are_always_waiting() {
    use v1::attach_request::Kind as Request;
    use v1::attach_response::Kind as Response;

    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let mut open = new_session("q1");
    open.takes_work = Some(v1::TakeWork { revision: 0 });
    let mut stream = SessionStream::open(&cluster, 0, open).await;
    stream.expect_opened().await;
    assert!(matches!(stream.next().await, Ok(Some(Response::Assignments(_)))));

    stream
        .send(Request::Drain(v1::DrainWorker { draining: true }))
        .await;
    for _ in 0..100 {
        stream.send(Request::KeepAlive(v1::KeepAlive {})).await;
    }
    let update = with_timeout(async {
        loop {
            match stream.next().await.unwrap().unwrap() {
                Response::KeptAlive(_) => stream.send(Request::KeepAlive(v1::KeepAlive {})).await,
                other => break other,
            }
        }
    })
    .await;
    assert!(matches!(update, Response::Assignments(update) if update.draining));
    cluster.stop().await;
}
