//! How a program's failures show, and what the replicas do about them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_util::stream;
use prost::Message;
use prost_types::{
    DescriptorProto, FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto,
};
use quorate::{Builder, LeaderGuard, TaskError, View};
use tokio::sync::Semaphore;
use tonic::{Code, Response};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;

use crate::cluster::{Cluster, NUMBERS, WAIT, put, soon};
use crate::echo;

#[derive(Default)]
struct Lucky;

/// The view panics at the number 13 if it `has_bug`. A call returns that flag.
fn with_view(builder: Builder, has_bug: bool) -> Builder {
    let view = View::of(NUMBERS, move |_: &mut Lucky, change| {
        assert!(
            !has_bug || change.new.is_none_or(|row| row.value != 13),
            "unlucky"
        );
    });
    let service = echo::service(move |_, _| async move { Ok(Response::new(has_bug.to_string())) });
    builder.http("127.0.0.1:0").view(&view).leader_service(service)
}

#[tokio::test]
async fn a_view_that_panics_everywhere_names_its_row_and_causes_no_election() {
    let cluster = Cluster::start(3, |_, builder| with_view(builder, true)).await;
    let leader = cluster.guard().await;
    let write = async { soon(put(&leader, "bad", 13)).await.unwrap() };
    // Longer than the timeout for a stalled view.
    tokio::join!(cluster.assert_no_transfer(Duration::from_secs(7)), write);
    let want = "health::Lucky panicked at the row /tables/numbers/bad: unlucky";
    assert!(cluster.call("").await.unwrap_err().message().contains(want));
    for number in 0..3 {
        assert!(
            cluster
                .warning(number, want)
                .await
                .ends_with("`etcdctl del /tables/numbers/bad`")
        );
        assert!(cluster.http_get(number, "/readyz").await.contains("200 OK"));
    }
    assert!(cluster.http_get(0, "/console.json").await.contains(want));
    let series = r#"quorate_program_problem_info{key="/tables/numbers/bad",kind="view_panic",source="embedding::health::Lucky"} 1"#;
    assert_eq!(cluster.http_get(0, "/metrics").await.matches(series).count(), 1);

    // Leader code is stopped, so only an etcd client can remove the row.
    put(&leader, "bad", 12).await.unwrap_err();
    cluster.etcd_write(&[("/tables/numbers/bad", None)]).await;
    WAIT.until("a call succeeds", async || cluster.call("").await.ok())
        .await;
}

#[tokio::test]
async fn leadership_goes_to_the_one_replica_whose_view_works() {
    let cluster = Cluster::start(3, |number, builder| with_view(builder, number != 2)).await;
    cluster.transfer_to(0).await;
    cluster.etcd_put("/tables/numbers/bad", "13").await;
    assert_eq!(cluster.call("").await.unwrap(), "false");
}

#[tokio::test]
async fn a_task_that_always_fails_is_tried_once_on_each_replica() {
    async fn oversized(leader: LeaderGuard) -> Result<(), TaskError> {
        put(&leader, &"k".repeat(5_000), 1).await?;
        Ok(())
    }
    let cluster = Cluster::start(3, |_, builder| builder.leader_task(oversized)).await;
    for number in 0..3 {
        cluster
            .warning(number, "::oversized failed repeatedly: a key has 5016 bytes")
            .await;
    }
    cluster.assert_no_transfer(Duration::from_secs(6)).await;
    assert!(
        cluster
            .http_get(0, "/metrics")
            .await
            .contains("quorate_program_failures_total{kind=\"task_failure\"")
    );
}

fn descriptors() -> &'static [u8] {
    let text = |text: &str| Some(text.to_owned());
    let method = MethodDescriptorProto {
        name: text("Unary"),
        input_type: text(".test.Text"),
        output_type: text(".test.Text"),
        ..Default::default()
    };
    let file = FileDescriptorProto {
        name: text("echo.proto"),
        package: text("test"),
        message_type: vec![DescriptorProto {
            name: text("Text"),
            ..Default::default()
        }],
        service: vec![ServiceDescriptorProto {
            name: text("Echo"),
            method: vec![method],
            options: None,
        }],
        ..Default::default()
    };
    FileDescriptorSet { file: vec![file] }.encode_to_vec().leak()
}

#[tokio::test]
async fn calls_and_own_metrics_are_exported_and_the_service_is_in_reflection() {
    let service = echo::service(async |call, key| {
        call.leader().store().get(NUMBERS, &key).await?;
        Ok(Response::new(key))
    });
    let cluster = Cluster::start(1, |_, builder| {
        builder
            .leader_service(service.clone())
            .descriptors(descriptors())
            .check_table(NUMBERS)
            .metrics(|| panic!("as planned"))
            .metrics(|| "foo bar baz".to_owned())
            .metrics(|| "# HELP jobs Jobs.\n# TYPE jobs counter\njobs_total 7\n# EOF\n".to_owned())
    })
    .await;
    cluster.etcd_put("/tables/numbers/typo", "x").await;
    cluster.etcd_put("/quorate/skip-undecodable-rows", "now").await;
    cluster.call("typo").await.unwrap_err();
    cluster
        .warning(
            0,
            "/test.Echo/Unary: the row /tables/numbers/typo cannot be decoded",
        )
        .await;
    echo::open_stream(cluster.channel(0), "").await;
    cluster.warning(0, "a call of metrics failed").await;
    let page = cluster.http_get(0, "/metrics").await;
    assert!(!page.contains("foo bar"), "{page}");
    for want in [
        "# TYPE jobs_total counter\njobs_total 7\n# HELP",
        r#"{grpc_code="Internal",grpc_method="Unary",grpc_service="test.Echo",grpc_type="unary"} 1"#,
        r#"started_total{grpc_method="unknown",grpc_service="test.Echo",grpc_type="unknown"} 1"#,
        r#"quorate_program_undecodable_rows{table="/tables/numbers/"} 1"#,
    ] {
        assert!(page.contains(want), "{want} in {page}");
    }

    let request = ServerReflectionRequest {
        message_request: Some(MessageRequest::ListServices(String::new())),
        ..Default::default()
    };
    let mut reflection = ServerReflectionClient::new(cluster.channel(0));
    let responses = reflection.server_reflection_info(stream::iter([request])).await;
    let listed = format!("{:?}", responses.unwrap().into_inner().message().await);
    assert!(listed.contains("test.Echo") && listed.contains("etcdserverpb.KV"));
}

#[test]
#[should_panic(expected = "the descriptor set must be valid")]
fn malformed_descriptors_are_rejected_before_the_start() {
    let _ = quorate::Coordinator::builder().descriptors(b"\xff");
}

#[tokio::test]
async fn requests_in_flight_are_limited_and_idle_streams_do_not_count() {
    let shared = Arc::new((AtomicUsize::new(0), Semaphore::new(0)));
    let ((started, release), shared) = (&*shared, Arc::clone(&shared));
    let service = echo::service(move |_, _| {
        let shared = Arc::clone(&shared);
        async move {
            shared.0.fetch_add(1, SeqCst);
            drop(shared.1.acquire().await);
            Ok(Response::new(String::new()))
        }
    });
    let cluster = Cluster::start(1, |_, builder| {
        builder
            .request_bytes_in_flight_max(350_000)
            .leader_service(service.clone())
    })
    .await;
    let text = "x".repeat(100_000);
    let mut idle = echo::open_stream(cluster.channel(0), &text).await;
    idle.message().await.unwrap();
    let slow = [(); 3].map(|()| tokio::spawn(echo::call(cluster.channel(0), text.clone())));
    WAIT.until("three calls start", async || started.load(SeqCst) == 3)
        .await;
    assert_eq!(
        cluster.call(&text).await.unwrap_err().code(),
        Code::ResourceExhausted
    );
    assert_eq!(started.load(SeqCst), 3);

    slow.iter().for_each(tokio::task::JoinHandle::abort);
    WAIT.until("no request bytes", async || {
        cluster
            .http_get(0, "/metrics")
            .await
            .find("\nquorate_program_request_bytes 0\n")
    })
    .await;
    release.close();
    for _ in 0..2 {
        cluster.call(&text.repeat(5)).await.unwrap();
    }
}
