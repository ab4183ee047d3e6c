//! Calls any method, as gRPC or as JSON, and tells from the response whether the caller was admitted.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures_util::stream;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use quorate::{Network, Tcp};
use quorate_api::etcdserverpb::WatchResponse;
use quorate_api::{BytesCodec, v1};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::cluster::trailer;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The handler ran. It may have rejected the request's content.
    Served,
    Redirected,
    NeedsLogin,
    NotPermitted,
    WrongPort,
    Failed(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Direct,
    Forwarded,
}

/// One way to one port of one replica.
pub(super) struct Path {
    address: String,
    way: Way,
    channel: Channel,
}

impl Path {
    pub(super) fn new(address: &str, way: Way) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        Self {
            address: address.to_owned(),
            channel: quorate_host::connect_lazy(&endpoint, Arc::new(Tcp)),
            way,
        }
    }

    pub(super) async fn grpc(&self, method: &str, token: Option<&str>) -> Outcome {
        match self.first_response(method, token).await {
            Ok(()) => Outcome::Served,
            Err(status) if trailer(&status, "quorate-leader-id").is_some() => Outcome::Redirected,
            Err(status) => {
                let outcome = outcome_of(status.code(), status.message());
                let is_denial = !matches!(outcome, Outcome::Served | Outcome::Failed(_));
                if method.starts_with("/quorate.v1.") && is_denial {
                    let is_safe_to_resend = trailer(&status, "quorate-outcome") == Some("not-executed");
                    assert!(is_safe_to_resend, "{method}: {status:?}");
                }
                outcome
            }
        }
    }

    /// Calls a method as a bidirectional stream, which works for every kind of method.
    async fn first_response(&self, method: &str, token: Option<&str>) -> Result<(), Status> {
        let mut request = Request::new(stream::iter([protobuf_for(method)]));
        for (name, value) in [("token", token), ("quorate-forward", self.forward_header())] {
            if let Some(value) = value {
                request.metadata_mut().insert(name, value.parse().unwrap());
            }
        }
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.unwrap();
        let path = PathAndQuery::try_from(method).unwrap();
        let responses = client.streaming(request, path, BytesCodec::<Bytes>(Ok)).await?;
        // These two streams report a denial in a message.
        match (method, responses.into_inner().message().await?) {
            ("/etcdserverpb.Watch/Watch", Some(first)) => match WatchResponse::decode(first).unwrap() {
                response if response.canceled => Err(Status::cancelled(response.cancel_reason)),
                _ => Ok(()),
            },
            ("/quorate.v1.Writes/Write", Some(first)) => {
                match v1::WriteResponse::decode(first).unwrap().answer {
                    Some(v1::write_response::Answer::Error(error)) => {
                        Err(quorate_api::decode_status(&error).unwrap())
                    }
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Calls `method` at its `route` of the JSON gateway.
    pub(super) async fn post(&self, route: &str, method: &str, token: Option<&str>) -> Outcome {
        let body = json_for(method).to_string();
        let (code, line) = self.http(&format!("POST {route}"), token, &body).await;
        let response: Value = serde_json::from_str(&line).expect(&line);
        let outcome = if let Some(reason) = response["result"]["cancel_reason"].as_str() {
            outcome_of(Code::Cancelled, reason)
        } else if code == 200 {
            Outcome::Served
        } else if response["message"] == "Not Found" {
            Outcome::Failed(line)
        } else {
            let grpc_code = response["code"]
                .as_i64()
                .or(response["error"]["grpc_code"].as_i64());
            let error = response
                .get("error")
                .filter(|error| error.is_object())
                .unwrap_or(&response);
            let grpc_code = Code::from(i32::try_from(grpc_code.unwrap()).unwrap());
            outcome_of(grpc_code, error["message"].as_str().unwrap())
        };
        assert!(outcome != Outcome::WrongPort || code == 403, "{route}: {code}");
        outcome
    }

    pub(super) async fn get(&self, route: &str, token: Option<&str>) -> Outcome {
        match self.http(&format!("GET {route}"), token, "").await {
            (200, _) => Outcome::Served,
            (403, line) => outcome_of(Code::PermissionDenied, &line),
            (code, line) => Outcome::Failed(format!("{code} {line}")),
        }
    }

    /// Returns the status code and the first line of the body, which HTTP/1.0 sends without chunks.
    async fn http(&self, start: &str, token: Option<&str>, body: &str) -> (u16, String) {
        let mut request = format!("{start} HTTP/1.0\r\nContent-Length: {}\r\n", body.len());
        let forward = self.forward_header();
        for (name, value) in [
            ("Authorization", token),
            ("Quorate-Forward", forward),
            ("Grpc-Metadata-Quorate-Forward", forward),
        ] {
            request.extend(value.map(|value| format!("{name}: {value}\r\n")));
        }
        let mut stream = Tcp.dial(&self.address).await.unwrap();
        stream
            .write_all(format!("{request}\r\n{body}").as_bytes())
            .await
            .unwrap();
        let mut lines = BufReader::new(stream).lines();
        let mut next = async || lines.next_line().await.unwrap().expect(start);
        let code = next().await.split(' ').nth(1).unwrap().parse().unwrap();
        while !next().await.is_empty() {}
        (code, next().await)
    }

    fn forward_header(&self) -> Option<&'static str> {
        (self.way == Way::Forwarded).then_some("leader")
    }
}

/// etcd has several codes for a denial, so its messages decide.
fn outcome_of(code: Code, message: &str) -> Outcome {
    match code {
        Code::PermissionDenied if message.contains("operator_address") => Outcome::WrongPort,
        Code::PermissionDenied => Outcome::NotPermitted,
        Code::Unauthenticated if message.contains("needs a login") => Outcome::NeedsLogin,
        _ if message.ends_with("permission denied") => Outcome::NotPermitted,
        _ if message.ends_with("user name is empty") => Outcome::NeedsLogin,
        Code::Unauthenticated
        | Code::Unimplemented
        | Code::Unavailable
        | Code::Internal
        | Code::DeadlineExceeded
        | Code::Cancelled => Outcome::Failed(format!("{code:?}: {message}")),
        _ => Outcome::Served,
    }
}

/// The request for `method` in protobuf's JSON mapping. It names `p` as the key, the user, the pool or the role,
/// gets as far as the check of permissions, and neither waits nor changes the members or the leader.
fn json_for(method: &str) -> Value {
    /// `p` in base64.
    const P: &str = "cA==";
    const UNKNOWN: u64 = 999;
    let (service, name) = method[1..].split_once('/').unwrap();
    match (service.rsplit_once('.').unwrap().1, name) {
        ("KV", "Range" | "RangeStream" | "Put" | "DeleteRange") | ("Lock", "Unlock") => json!({ "key": P }),
        ("KV", "Txn") => json!({ "success": [{ "request_range": { "key": P } }] }),
        ("Watch", _) if service.starts_with("etcd") => json!({ "create_request": { "key": P } }),
        ("Lock", "Lock") | ("Election", "Campaign") => json!({ "name": P, "lease": UNKNOWN }),
        ("Election", "Leader" | "Observe") => json!({ "name": P }),
        ("Election", _) => json!({ "leader": { "key": P, "lease": UNKNOWN } }),
        ("Auth", "UserAdd") => json!({ "name": "p", "options": { "no_password": true } }),
        ("Auth", "UserGet" | "UserDelete" | "UserChangePassword" | "UserRevokeRole") => {
            json!({ "name": "p" })
        }
        ("Auth", "UserGrantRole") => json!({ "user": "p" }),
        // Nothing dials a member that has not started.
        ("Cluster", "MemberAdd") => json!({ "peerURLs": ["http://new.invalid:2380"], "isLearner": true }),
        ("Cluster", "TransferLeadership") => json!({ "to": UNKNOWN }),
        ("Maintenance", "MoveLeader") => json!({ "targetID": UNKNOWN }),
        ("Pools", "JoinPool") => json!({ "open": { "pool": "p", "name": "w", "ttl_ms": 60_000 } }),
        (_, "ListPools" | "ListPoolHealth") => json!({}),
        (service, _) if service.starts_with("Pool") => json!({ "pool": "p" }),
        ("Roles", "Wait") => json!({ "role": "p", "token": UNKNOWN }),
        ("Roles", _) => json!({ "role": "p" }),
        ("Writes", _) => json!({ "create_database": { "name": "p" } }),
        _ => json!({}),
    }
}

fn protobuf_for(method: &str) -> Bytes {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(quorate_api::DESCRIPTORS).unwrap());
    let (service, name) = method[1..].split_once('/').unwrap();
    let Some(service) = POOL.get_service_by_name(service) else {
        return Bytes::new();
    };
    let input = service
        .methods()
        .find(|method| method.name() == name)
        .unwrap()
        .input();
    let message = DynamicMessage::deserialize(input, json_for(method)).expect(method);
    message.encode_to_vec().into()
}
