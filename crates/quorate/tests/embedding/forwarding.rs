//! A plain gRPC client that sends `quorate-forward` to a follower, and resends that meet their first attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, stream};
use quorate::{Caller, StoreError};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::cluster::{Cluster, LONG, WAIT, soon};
use crate::echo::{self, call};

fn with_header<T>(name: &'static str, value: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(name, value.parse().unwrap());
    request
}

fn to_leader<T>(message: T) -> Request<T> {
    with_header("quorate-forward", "leader", message)
}

fn outcome(status: &Status) -> &str {
    status
        .metadata()
        .get("quorate-outcome")
        .unwrap()
        .to_str()
        .unwrap()
}

async fn open(
    channel: Channel,
    path: &str,
    request: Request<impl Stream<Item = String> + Send + 'static>,
) -> Result<Streaming<String>, Status> {
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let response = grpc.streaming(request, path.parse().unwrap(), ProstCodec::default());
    Ok(response.await?.into_inner())
}

#[tokio::test]
async fn a_forwarded_call_has_only_its_clients_rights_and_unread_streams_do_not_block_it() {
    let service = echo::service_of_requests(async |request| {
        assert!(!request.metadata().contains_key("quorate-forward"));
        let caller = Caller::of(&request)?;
        Ok(Response::new(format!(
            "{:?} {}",
            caller.user,
            caller.address.unwrap().ip()
        )))
    });
    let cluster = Cluster::start(3, |_, builder| builder.leader_service(service.clone())).await;
    let leader = cluster.leader().await;
    let (follower, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let channel = || cluster.channel(follower);

    let mut unread = Vec::new();
    for _ in 0..3 {
        let flood = to_leader(
            stream::repeat("x".repeat(1 << 20))
                .take(8)
                .chain(stream::pending()),
        );
        unread.push(open(channel(), "/test.Echo/Stream", flood).await.unwrap());
    }
    let shared = channel();
    for bytes in [1 << 18; 20].into_iter().chain([1; 200]) {
        let response = soon(call(shared.clone(), to_leader("x".repeat(bytes)))).await;
        assert_eq!(response.unwrap(), "None 127.0.0.1");
    }
    let has_open = async |count| {
        let page = cluster.http_get(follower, "/metrics").await;
        page.contains(&format!("\nquorate_forwarded_calls {count}\n"))
            .then_some(())
    };
    WAIT.until("three open calls", async || has_open(3).await).await;
    drop(unread);

    // Another follower redirects, because a call makes one hop.
    let targets = [
        ((third + 1).to_string(), Code::FailedPrecondition),
        ("77".to_owned(), Code::Unavailable),
        ("yes".to_owned(), Code::InvalidArgument),
    ];
    for (target, want) in targets {
        let error = call(channel(), with_header("quorate-forward", &target, String::new()))
            .await
            .unwrap_err();
        assert_eq!(
            (error.code(), outcome(&error)),
            (want, "not-executed"),
            "{target}"
        );
    }
    let raft = open(
        channel(),
        "/quorate.peer.v1.Peer/Identify",
        to_leader(stream::iter([String::new()])),
    );
    assert_eq!(raft.await.unwrap_err().code(), Code::Unimplemented);

    let (mut auth, root) = (AuthClient::new(channel()), || "root".to_owned());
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
    let anonymous = call(channel(), to_leader(String::new())).await;
    assert_eq!(anonymous.unwrap_err().code(), Code::Unauthenticated);
    let login = auth
        .authenticate(AuthenticateRequest {
            name: root(),
            password: root(),
        })
        .await;
    let mut request = to_leader(String::new());
    request
        .metadata_mut()
        .insert("token", login.unwrap().into_inner().token.parse().unwrap());
    assert_eq!(
        call(channel(), request).await.unwrap(),
        "Some(\"root\") 127.0.0.1"
    );
}

#[tokio::test]
async fn a_follower_passes_on_a_cancellation_and_never_resends() {
    let (runs, running) = (Arc::new(AtomicU64::new(0)), Arc::new(()));
    let (counter, handlers) = (Arc::clone(&runs), Arc::downgrade(&running));
    let service = echo::service(move |_, text| {
        let (handler, run) = (handlers.upgrade(), counter.fetch_add(1, SeqCst) + 1);
        async move {
            let _handler = handler;
            if text == "hang" {
                std::future::pending::<()>().await;
            }
            Ok(Response::new(run.to_string()))
        }
    });
    let mut cluster = Cluster::start(3, |_, builder| builder.leader_service(service.clone())).await;
    let leader = cluster.leader().await;
    let channel = cluster.channel((leader + 1) % 3);
    let hang = || call(channel.clone(), to_leader("hang".to_owned()));
    let handlers = async |count: usize| {
        WAIT.until("the running calls", async || {
            Arc::strong_count(&running) == count + 1
        })
        .await
    };
    tokio::select! {
        _ = hang() => unreachable!(),
        () = handlers(1) => {}
    }
    handlers(0).await;

    let lost = async {
        let request = to_leader(stream::iter(["hang".to_owned()]));
        let response = open(channel.clone(), "/test.Echo/Unary", request).await;
        let mut response = response.expect("a mesh would repeat a call that fails in its headers");
        response.message().await
    };
    let (lost, ()) = tokio::join!(lost, async {
        handlers(1).await;
        cluster.running[leader] = None;
    });
    assert_eq!(outcome(&lost.unwrap_err()), "unknown");
    cluster.leader().await;
    assert_eq!(
        call(channel.clone(), to_leader(String::new())).await.unwrap(),
        "3"
    );
}

#[tokio::test]
async fn an_unknown_outcome_is_in_the_trailers_for_each_form_of_the_header_at_each_replica() {
    let service = echo::service(|_, _| std::future::ready(Err(StoreError::OutcomeUnknown.into())));
    let cluster = Cluster::start(3, |_, builder| builder.leader_service(service.clone())).await;
    let leader = cluster.leader().await;
    for replica in [leader, (leader + 1) % 3] {
        for target in ["leader".to_owned(), (leader + 1).to_string()] {
            let request = with_header("quorate-forward", &target, stream::iter([String::new()]));
            let response = open(cluster.channel(replica), "/test.Echo/Unary", request).await;
            let mut response = response.expect("a mesh would repeat a call that fails in its headers");
            assert_eq!(outcome(&response.message().await.unwrap_err()), "unknown");
        }
    }
    // The proxy sends no such header, and resends only after an error in the headers.
    let request = Request::new(stream::iter([String::new()]));
    let response = open(cluster.channel(leader), "/test.Echo/Unary", request).await;
    assert_eq!(outcome(&response.unwrap_err()), "unknown");
}

#[tokio::test]
async fn calls_that_wait_for_a_leader_share_one_budget_and_arrive_whole() {
    const BYTES: usize = 500 << 10;
    const CALLS: usize = 150;
    let service = echo::service(|_, text: String| async move { Ok(Response::new(text.len().to_string())) });
    let mut cluster = Cluster::start(3, |_, builder| builder.leader_service(service.clone())).await;
    let leader = cluster.leader().await;
    let (survivor, third) = ((leader + 1) % 3, (leader + 2) % 3);
    for stopped in [third, leader] {
        cluster.running[stopped].take().unwrap().shutdown().await;
    }
    // The leader has handed over to the survivor, which serves until it misses its majority.
    WAIT.until("the loss of the leader", async || {
        let page = cluster.http_get(survivor, "/metrics").await;
        page.contains("\nquorate_has_leader 0\n")
    })
    .await;
    let channels = [(); 3].map(|()| cluster.channel(survivor));
    let send = |number: usize, bytes: usize| {
        let mut request = to_leader("x".repeat(bytes));
        request.set_timeout(LONG);
        tokio::spawn(call(channels[number % 3].clone(), request))
    };
    // This call is longer than what a replica reads while it waits.
    let long = send(0, 3 * BYTES);
    WAIT.until("the waiting call", async || {
        let page = cluster.http_get(survivor, "/metrics").await;
        page.contains("\nquorate_forwarded_calls 1\n")
    })
    .await;
    let mut calls = FuturesUnordered::from_iter((0..CALLS).map(|number| send(number, BYTES)));
    let beyond_budget = CALLS - (64 << 20) / BYTES;
    for _ in 0..beyond_budget {
        let error = soon(calls.next()).await.unwrap().unwrap().unwrap_err();
        assert_eq!(
            (error.code(), outcome(&error)),
            (Code::ResourceExhausted, "not-executed")
        );
    }

    cluster.running[third] = Some(cluster.builders[third].clone().start().await.unwrap());
    assert_eq!(soon(long).await.unwrap().unwrap(), (3 * BYTES).to_string());
    let mut served = 0;
    while let Some(result) = soon(calls.next()).await {
        match result.unwrap() {
            Ok(length) => {
                assert_eq!(length, BYTES.to_string());
                served += 1;
            }
            Err(error) => assert_eq!(error.code(), Code::ResourceExhausted, "{error}"),
        }
    }
    assert!(served > 0);
}

#[tokio::test]
async fn a_call_that_was_cut_off_does_not_block_its_resend() {
    let service = echo::service(async |call, text| call.transact(|_| Ok(text.clone())).await);
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(service.clone())).await;
    // The path fails before the message, or between the message and the end of the request.
    for messages in [0, 1] {
        let id = format!("{messages:032x}-1");
        let part = stream::repeat("first".to_owned())
            .take(messages)
            .chain(stream::pending());
        let cut_off = open(
            cluster.channel(0),
            "/test.Echo/Unary",
            with_header("quorate-request-id", &id, part),
        );
        let resend = async {
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            call(
                cluster.channel(0),
                with_header("quorate-request-id", &id, "second".to_owned()),
            )
            .await
        };
        let (_, resent) = soon(async { tokio::join!(cut_off, resend) }).await;
        assert_eq!(resent.unwrap(), "second");
    }
}

#[tokio::test]
async fn a_rejected_resend_does_not_settle_an_earlier_attempt() {
    let runs = Arc::new(AtomicU64::new(0));
    let service = echo::service(move |_, _| {
        let is_first = runs.fetch_add(1, SeqCst) == 0;
        let error = if is_first {
            StoreError::OutcomeUnknown
        } else {
            StoreError::Overloaded
        };
        std::future::ready(Err(error.into()))
    });
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(service.clone())).await;
    let channel = cluster.client.leader_channel().with_request_ids();
    for want in [
        (Code::Unavailable, "unknown"),
        (Code::ResourceExhausted, "executed"),
    ] {
        let error = call(channel.clone(), String::new()).await.unwrap_err();
        assert_eq!((error.code(), outcome(&error)), want);
    }
}
