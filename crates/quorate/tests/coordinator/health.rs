//! Tests the gRPC health and reflection services.

use std::collections::BTreeSet;

use futures_util::stream;
use prost::Message;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

use crate::cluster::{Cluster, receive, rpc};

fn request_for(service: &str) -> HealthCheckRequest {
    HealthCheckRequest {
        service: service.to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_is_serving_only_while_the_replica_is_ready() {
    let mut cluster = Cluster::start(3).await;
    let mut health = HealthClient::new(cluster.channel(0));
    for service in ["", "quorate.v1.Root", "quorate.v1.Writes"] {
        let response = rpc(health.check(request_for(service))).await;
        assert_eq!(response.status(), ServingStatus::Serving, "{service:?}");
    }
    let unknown = health.check(request_for("quorate.v2.Root")).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);
    let mut watched = rpc(health.watch(request_for("quorate.v2.Root"))).await;
    let first = receive(&mut watched).await;
    assert_eq!(first.status(), ServingStatus::ServiceUnknown);

    // Without a majority there is no leader, so no replica is ready.
    let mut watched = rpc(health.watch(request_for(""))).await;
    assert_eq!(receive(&mut watched).await.status(), ServingStatus::Serving);
    cluster.stop_replica(1).await;
    cluster.stop_replica(2).await;
    assert_eq!(receive(&mut watched).await.status(), ServingStatus::NotServing);
    let response = rpc(health.check(request_for(""))).await;
    assert_eq!(response.status(), ServingStatus::NotServing);
    cluster.stop().await;
}

async fn reflect(cluster: &Cluster, query: MessageRequest) -> ServerReflectionResponse {
    let mut client = ServerReflectionClient::new(cluster.channel(0));
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(query),
    };
    let mut responses = rpc(client.server_reflection_info(stream::iter([request]))).await;
    receive(&mut responses).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reflection_lists_all_services_and_serves_their_proto_files_with_all_imports() {
    let cluster = Cluster::start(1).await;
    let listed = reflect(&cluster, MessageRequest::ListServices(String::new())).await;
    let Some(MessageResponse::ListServicesResponse(listed)) = listed.message_response else {
        panic!("{listed:?}");
    };
    let names: BTreeSet<String> = listed.service.into_iter().map(|service| service.name).collect();
    let ours = [
        "Clients",
        "Cluster",
        "Ids",
        "Root",
        "Sessions",
        "Snapshots",
        "StaleRoot",
        "Watch",
        "Writes",
    ];
    for name in ours.map(|name| format!("quorate.v1.{name}")) {
        assert!(names.contains(&name), "{name} is missing in {names:?}");
    }
    for service in ["etcdserverpb.KV", "v3lockpb.Lock", "v3electionpb.Election"] {
        assert!(names.contains(service), "{service} is missing in {names:?}");
    }
    assert!(names.contains("grpc.health.v1.Health"));
    let mut health = HealthClient::new(cluster.channel(0));
    for name in names.iter().filter(|name| !name.starts_with("grpc.")) {
        let response = health.check(request_for(name)).await;
        assert!(
            response.is_ok(),
            "{name} is served, but its health check fails: {response:?}"
        );
    }

    // Fetch proto files by name and follow their imports, as a tool would. None may be missing.
    let mut to_fetch = vec![
        "quorate/v1/write.proto".to_owned(),
        "google/rpc/status.proto".to_owned(),
    ];
    let mut fetched = BTreeSet::new();
    while let Some(name) = to_fetch.pop() {
        if !fetched.insert(name.clone()) {
            continue;
        }
        let response = reflect(&cluster, MessageRequest::FileByFilename(name.clone())).await;
        let Some(MessageResponse::FileDescriptorResponse(files)) = response.message_response else {
            panic!("{name} is missing: {response:?}");
        };
        for bytes in files.file_descriptor_proto {
            let file = prost_types::FileDescriptorProto::decode(bytes.as_slice()).unwrap();
            to_fetch.extend(file.dependency);
        }
    }
    assert!(
        fetched.contains("quorate/v1/catalog.proto") && fetched.contains("google/protobuf/any.proto"),
        "{fetched:?}"
    );
    let symbol = MessageRequest::FileContainingSymbol("quorate.v1.ErrorDetail".to_owned());
    let response = reflect(&cluster, symbol).await;
    assert!(
        matches!(
            response.message_response,
            Some(MessageResponse::FileDescriptorResponse(_))
        ),
        "{response:?}"
    );
    cluster.stop().await;
}
