//! Bad input of every call: unknown ids and names, states that cannot follow, epochs that are over, names of 10,000 characters, lists of
//! 10,000 entries, and what is missing. The answer has a code, names the field or the reason, and says in words what is wrong.
//!
//! A row is a request and its answer. It is sent to every method that takes such a request, so that `StaleRoot` is asked what `Root` is
//! asked; a method that no row reaches fails the test. Left out on purpose: bytes that are no message, which `hostile` sends.
#![allow(
    clippy::needless_update,
    reason = "a row names what is wrong, and leaves the rest to the default, also where there is none"
)]

/// Rows of one message each: what is wrong with it, the message, and a [`Want`]. It stands here for the modules below.
macro_rules! rows {
    ($(
        $case:literal $request:ident { $($field:ident: $value:expr),* $(,)? }
            => $code:ident, $at:literal, $words:expr;
    )*) => {
        vec![$($crate::bad_input::Row::new::<_, ()>(
            stringify!($request),
            $case,
            vec![quorate_api::v1::$request { $($field: $value,)* ..Default::default() }],
            (tonic::Code::$code, $at, $words),
        )),*]
    };
}

mod catalog;
mod common;
mod data;
mod index;
mod query;
mod there;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream;
use prost::Message;
use prost_types::FileDescriptorSet;
use quorate_api::v1::error_detail::Kind;
use quorate_api::{LeanCodec, v1};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, soon, trailer};
use crate::hostile::still_answers;
use there::There;

/// Their requests have nothing in them, or a yes or no.
const NOTHING_TO_GET_WRONG: [&str; 6] = [
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/WatchTopology",
    "/quorate.v1.PendingMembers/List",
    "/quorate.v1.Query/CheckBalanceStatus",
    "/quorate.v1.Query/ListResourceGroups",
    "/quorate.v1.Snapshots/Save",
];

/// The id of nothing.
const UNKNOWN: u64 = 999_999;
/// What is said of [`long`] where a name belongs.
const TOO_LONG: &str = "has 10000 bytes; at most 255 are allowed";
/// What is said of a page after [`made_up`].
const NO_TOKEN: &str = "page.token is not a page token of this listing";

/// What comes back: the code, the field that is wrong or the reason of the refusal, and a part of the message.
type Want = (Code, &'static str, &'static str);
/// Sends a request to the method of a path.
type Call = Box<dyn Fn(Channel, PathAndQuery) -> LocalBoxFuture<'static, Result<(), Status>>>;

/// A request that cannot be served.
struct Row {
    /// The name of its type.
    request: &'static str,
    case: &'static str,
    call: Call,
    want: Want,
}

impl Row {
    /// Several messages are for methods that take a stream; `R` is for those whose answers tell of failures.
    fn new<M, R>(request: &'static str, case: &'static str, messages: Vec<M>, want: Want) -> Self
    where
        M: Message + Clone + 'static,
        R: Reply,
    {
        let call: Call =
            Box::new(move |channel, path| call::<M, R>(channel, path, messages.clone()).boxed_local());
        Self {
            request,
            case,
            call,
            want,
        }
    }

    /// What came back, when it is not what is wanted.
    fn unclear(&self, answer: Result<(), Status>) -> Option<String> {
        let Err(status) = answer else {
            return Some("it was accepted".to_owned());
        };
        let (code, at, words) = self.want;
        let told_at = field_or_reason(&status);
        let is_wanted = status.code() == code
            && told_at.as_deref() == Some(at)
            && status.message().contains(words)
            && trailer(&status, "quorate-outcome") == Some("not-executed");
        let told = (status.code(), told_at, status.message());
        (!is_wanted).then(|| format!("{told:?}, not {:?}", self.want))
    }
}

fn field_or_reason(status: &Status) -> Option<String> {
    match quorate_api::decode_detail(status).unwrap()? {
        Kind::Malformed(malformed) => Some(malformed.field),
        Kind::Refused(_) => trailer(status, "quorate-reason").map(str::to_owned),
        Kind::NotLeader(_) | Kind::OutcomeUnknown(_) | Kind::Overloaded(_) => None,
    }
}

/// What a method answers with.
trait Reply: Message + Default + 'static {
    /// The failure that it tells of.
    fn failed(self) -> Result<(), Status>;
}

/// Any message: its fields are passed over.
impl Reply for () {
    fn failed(self) -> Result<(), Status> {
        Ok(())
    }
}

impl Reply for v1::WriteResponse {
    fn failed(self) -> Result<(), Status> {
        match self.answer {
            Some(v1::write_response::Answer::Error(bytes)) => {
                Err(quorate_api::decode_status(&bytes).unwrap())
            }
            _ => Ok(()),
        }
    }
}

/// Calls a method. On the wire one that takes one message is like one that takes many.
async fn call<M, R>(channel: Channel, path: PathAndQuery, messages: Vec<M>) -> Result<(), Status>
where
    M: Message + 'static,
    R: Reply,
{
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let messages = Request::new(stream::iter(messages));
    let answers = client.streaming(messages, path, LeanCodec::<M, R>::default());
    let mut answers = answers.await?.into_inner();
    while let Some(reply) = answers.message().await? {
        reply.failed()?;
    }
    Ok(())
}

/// The paths of all methods, each with the name of the request that it takes.
fn methods() -> BTreeMap<String, String> {
    let files = FileDescriptorSet::decode(quorate_api::DESCRIPTORS).unwrap().file;
    let is_ours = |package: Option<&str>| package == Some("quorate.v1");
    let mut methods = BTreeMap::new();
    for file in files.into_iter().filter(|file| is_ours(file.package.as_deref())) {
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

fn n(text: &str) -> String {
    text.to_owned()
}

/// A name of 10,000 characters.
fn long() -> String {
    "x".repeat(10_000)
}

/// A list of 10,000 entries.
fn many<T: Clone>(one: T) -> Vec<T> {
    vec![one; 10_000]
}

/// A page that follows none.
fn made_up() -> Option<v1::Page> {
    let (rows, token) = (0, n("made up"));
    Some(v1::Page { rows, token })
}

/// The number of a write by a client that never registered.
fn stranger() -> Option<v1::RequestId> {
    let (client_id, sequence, floor) = (vec![9; 16], 1, 1);
    Some(v1::RequestId {
        client_id,
        sequence,
        floor,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_says_what_is_wrong_with_a_request() {
    let cluster = Cluster::start(1).await;
    let there = There::new(&cluster).await;
    let groups = [
        catalog::rows(),
        common::rows(&there),
        data::rows(&there),
        index::rows(),
        query::rows(&there),
        workers::rows(&there),
    ];
    let (methods, channel) = (methods(), cluster.channel(0));
    let mut unasked: BTreeSet<&str> = methods.keys().map(String::as_str).collect();
    let mut unclear = Vec::new();
    for row in groups.into_iter().flatten() {
        let takers = methods.iter().filter(|(_, request)| *request == row.request);
        let takers: Vec<&str> = takers.map(|(path, _)| path.as_str()).collect();
        assert!(!takers.is_empty(), "no method takes a {}", row.request);
        for path in takers {
            unasked.remove(path);
            let answer = soon((row.call)(channel.clone(), path.parse().unwrap())).await;
            let told = row.unclear(answer);
            unclear.extend(told.map(|told| format!("{path}, {}: {told}", row.case)));
        }
    }
    assert!(unclear.is_empty(), "{}", unclear.join("\n"));
    let unasked: Vec<&str> = unasked.into_iter().collect();
    assert_eq!(unasked, NOTHING_TO_GET_WRONG, "these methods have no row");
    still_answers(&cluster, "after_bad_input").await;
    drop(there);
    cluster.stop().await;
}
