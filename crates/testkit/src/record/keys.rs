//! The requests that etcd clients sent and the responses they received.
//!
//! Messages are kept whole, so that a checker can examine any field. Leases are not recorded.

use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use quorate_api::mvccpb::Event;

use super::Span;

/// The record of the keys under one prefix, which only the recorded clients wrote.
#[derive(Debug, Clone, Default)]
pub struct KeysRecord {
    /// Every call except reads without a response, which cannot violate consistency.
    pub calls: Vec<Call>,
    /// Every stream of every watcher.
    pub watches: Vec<RecordedWatch>,
    /// All events from the first change to the last, as read from one replica at the end.
    pub history: Vec<Event>,
    /// The last revision of the history. Watches that were still open at the end have caught up to it.
    pub end: i64,
}

/// One call.
#[derive(Debug, Clone)]
pub struct Call {
    /// The request. Every value that it may write is unique.
    pub request: Request,
    /// The times of the call.
    pub span: Span,
    /// The outcome that the client saw.
    pub told: CallOutcome,
}

/// The outcome of a call, as its client saw it.
#[derive(Debug, Clone)]
pub enum CallOutcome {
    /// The call succeeded with this response.
    Answered(Response),
    /// The call was not executed, and never will be.
    NotExecuted(String),
    /// The call may or may not be executed.
    Unknown(String),
    /// The cluster rejected the call.
    Refused(String),
}

/// One watch on one stream, from its creation until the stream ended.
#[derive(Debug, Clone)]
pub struct RecordedWatch {
    /// The request that created the watch.
    pub request: WatchCreateRequest,
    /// The responses, in order of arrival.
    pub responses: Vec<WatchResponse>,
    /// Whether the watch stayed open until it had caught up with the end of the history.
    pub complete: bool,
}

/// Returns a response's header.
#[must_use]
pub fn header(response: &Response) -> Option<&ResponseHeader> {
    match response {
        Response::ResponseRange(inner) => inner.header.as_ref(),
        Response::ResponsePut(inner) => inner.header.as_ref(),
        Response::ResponseDeleteRange(inner) => inner.header.as_ref(),
        Response::ResponseTxn(inner) => inner.header.as_ref(),
    }
}
