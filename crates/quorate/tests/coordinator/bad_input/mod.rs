//! Bad input for every call: unknown ids and names, invalid state changes, expired sessions, names of 10,000
//! characters, lists of 10,000 entries, and missing fields. Each error must have the right code, name the
//! field or the reason, and explain what is wrong.
//!
//! A case is a request and its expected error. It is sent to every method that takes that request type, so
//! `StaleRoot` gets the cases of `Root`. A method that has no case fails the test. Bytes that are not a valid
//! message are tested in `hostile`.
#![allow(
    clippy::field_reassign_with_default,
    reason = "`cases!` also builds messages that are not exhaustive"
)]

/// Builds [`Case`]s from lines of `"label" Request { fields } => code, field or reason, message part;`.
macro_rules! cases {
    ($(
        $case:literal $request:ident { $($field:ident: $value:expr),* $(,)? }
            => $code:ident, $field_or_reason:literal, $message_part:expr;
    )*) => {
        vec![$($crate::bad_input::Case::new::<_, ()>(
            stringify!($request),
            $case,
            vec![{
                #[allow(unused_mut)]
                let mut request = quorate_api::v1::$request::default();
                $(request.$field = $value;)*
                request
            }],
            (tonic::Code::$code, $field_or_reason, $message_part),
        )),*]
    };
}

mod catalog;
mod data;
mod fixture;
mod index;
mod other_services;
mod pools;
mod query;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream;
use prost::Message;
use prost_types::FileDescriptorSet;
use quorate_api::v1::error_detail::Kind;
use quorate_api::{SmallBufferCodec, v1};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, trailer, with_timeout};
use crate::hostile::assert_still_serving;
use fixture::Fixture;

/// The requests of these methods are empty, or hold only a field without invalid values.
const METHODS_WITHOUT_BAD_INPUT: [&str; 14] = [
    "/quorate.v1.Activity/ListBusyClients",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/WatchTopology",
    "/quorate.v1.FencedPrograms/ListFencedPrograms",
    "/quorate.v1.LeaderPriorities/ListLeaderPriorities",
    "/quorate.v1.Paths/Probe",
    "/quorate.v1.PendingMembers/List",
    "/quorate.v1.PoolHealth/ListPoolHealth",
    "/quorate.v1.Pools/ListPools",
    "/quorate.v1.Query/CheckBalanceStatus",
    "/quorate.v1.Query/ListResourceGroups",
    "/quorate.v1.Snapshots/Save",
    "/quorate.v1.Tables/ListTables",
    "/quorate.v1.WorkerHealth/ListSickWorkers",
];

/// An object id that does not exist.
const UNKNOWN: u64 = 999_999;
/// The error for [`long`] as a name.
const TOO_LONG: &str = "has 10000 bytes; at most 255 are allowed";
/// The error for [`invalid_token`].
const BAD_TOKEN: &str = "page.token is not a page token of this listing";

/// The expected error: its code, the invalid field or the rejection's reason, and a part of its message.
type Expected = (Code, &'static str, &'static str);
/// Sends a case's request to the gRPC method at the given path.
type Call = Box<dyn Fn(Channel, PathAndQuery) -> LocalBoxFuture<'static, Result<(), Status>>>;

struct Case {
    request: &'static str,
    label: &'static str,
    call: Call,
    want: Expected,
}

impl Case {
    /// Streaming methods may get several messages. `R` is the response type, for methods that report failures
    /// inside their responses.
    fn new<M, R>(request: &'static str, case: &'static str, messages: Vec<M>, want: Expected) -> Self
    where
        M: Message + Clone + 'static,
        R: Response,
    {
        let call: Call =
            Box::new(move |channel, path| call::<M, R>(channel, path, messages.clone()).boxed_local());
        Self {
            request,
            label: case,
            call,
            want,
        }
    }

    /// Describes the result if it differs from the expected error.
    fn mismatch(&self, response: Result<(), Status>) -> Option<String> {
        let Err(status) = response else {
            return Some("the request was accepted".to_owned());
        };
        let (code, field, message_part) = self.want;
        let actual_field = field_or_reason(&status);
        let is_wanted = status.code() == code
            && actual_field.as_deref() == Some(field)
            && status.message().contains(message_part)
            && trailer(&status, "quorate-outcome") == Some("not-executed");
        let actual = (status.code(), actual_field, status.message());
        (!is_wanted).then(|| format!("{actual:?}, not {:?}", self.want))
    }
}

fn field_or_reason(status: &Status) -> Option<String> {
    match quorate_api::decode_detail(status).unwrap()? {
        Kind::Malformed(malformed) => Some(malformed.field),
        Kind::Refused(_) => trailer(status, "quorate-reason").map(str::to_owned),
        Kind::NotLeader(_) | Kind::OutcomeUnknown(_) | Kind::Overloaded(_) => None,
    }
}

trait Response: Message + Default + 'static {
    fn into_result(self) -> Result<(), Status>;
}

/// Decodes any message, and ignores its fields.
impl Response for () {
    fn into_result(self) -> Result<(), Status> {
        Ok(())
    }
}

impl Response for v1::WriteResponse {
    fn into_result(self) -> Result<(), Status> {
        match self.answer {
            Some(v1::write_response::Answer::Error(bytes)) => {
                Err(quorate_api::decode_status(&bytes).unwrap())
            }
            _ => Ok(()),
        }
    }
}

/// Calls a method as a bidirectional stream, which also works for unary methods.
async fn call<M, R>(channel: Channel, path: PathAndQuery, messages: Vec<M>) -> Result<(), Status>
where
    M: Message + 'static,
    R: Response,
{
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let messages = Request::new(stream::iter(messages));
    let responses = client.streaming(messages, path, SmallBufferCodec::<M, R>::default());
    let mut responses = responses.await?.into_inner();
    while let Some(response) = responses.message().await? {
        response.into_result()?;
    }
    Ok(())
}

/// The paths of all methods, each with the name of the request that it takes.
fn methods() -> BTreeMap<String, String> {
    let files = FileDescriptorSet::decode(quorate_api::DESCRIPTORS).unwrap().file;
    let is_v1 = |package: Option<&str>| package == Some("quorate.v1");
    let mut methods = BTreeMap::new();
    for file in files.into_iter().filter(|file| is_v1(file.package.as_deref())) {
        for service in file.service {
            let service_name = service.name.unwrap();
            for method in service.method {
                let path = format!("/quorate.v1.{service_name}/{}", method.name.unwrap());
                let request = method.input_type.unwrap().replace(".quorate.v1.", "");
                methods.insert(path, request);
            }
        }
    }
    methods
}

fn string(text: &str) -> String {
    text.to_owned()
}

fn long() -> String {
    "x".repeat(10_000)
}

fn many<T: Clone>(item: T) -> Vec<T> {
    vec![item; 10_000]
}

fn invalid_token() -> Option<v1::Page> {
    let (rows, token) = (0, string("made up"));
    Some(v1::Page { rows, token })
}

fn unregistered_id() -> Option<v1::RequestId> {
    let (client_id, sequence) = (vec![9; 16], 1);
    Some(v1::RequestId {
        client_id,
        sequence,
        floor: 1,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_rejects_bad_input_with_a_precise_error() {
    let cluster = Cluster::start(1).await;
    let fixture = Fixture::new(&cluster).await;
    let groups = [
        catalog::cases(),
        other_services::cases(&fixture),
        data::cases(&fixture),
        index::cases(),
        pools::cases(),
        query::cases(&fixture),
        workers::cases(&fixture),
    ];
    let (methods, channel) = (methods(), cluster.channel(0));
    let mut untested: BTreeSet<&str> = methods.keys().map(String::as_str).collect();
    let mut mismatches = Vec::new();
    for case in groups.into_iter().flatten() {
        let paths = methods.iter().filter(|(_, request)| *request == case.request);
        let paths: Vec<&str> = paths.map(|(path, _)| path.as_str()).collect();
        assert!(!paths.is_empty(), "no method takes a {}", case.request);
        for path in paths {
            untested.remove(path);
            let response = with_timeout((case.call)(channel.clone(), path.parse().unwrap())).await;
            let actual = case.mismatch(response);
            mismatches.extend(actual.map(|actual| format!("{path}, {}: {actual}", case.label)));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    let untested: Vec<&str> = untested.into_iter().collect();
    assert_eq!(untested, METHODS_WITHOUT_BAD_INPUT, "these methods have no case");
    assert_still_serving(&cluster, "after_bad_input").await;
    drop(fixture);
    cluster.stop().await;
}
