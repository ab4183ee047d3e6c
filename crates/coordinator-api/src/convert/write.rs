//! The [`Write`] trait, which converts a request to a command and the state machine's reply to a response.
//!
//! Unary and streamed writes use the same implementations, so they cannot behave differently.

use quorate_api::v1;
use quorate_coordinator::{AllocId, CoordinatorReply};
use quorate_machine::{Command, Reply, RequestId};
use quorate_types::ClientId;
use quorate_types::limits::{CLIENT_IDLE_MS, CLIENT_RESULTS_MAX};

use super::Malformed;

/// A command to propose to the Raft log.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) request_id: Option<RequestId>,
}

pub(crate) trait Write: Sized + Send + 'static {
    type Response: Send + 'static;

    fn proposal(self) -> Result<Proposal, Malformed>;

    /// Converts the reply to the response. Returns `None` for the reply of another kind of write, which
    /// happens only if the client reused a sequence number.
    fn response(reply: Reply) -> Option<Self::Response>;
}

/// Validates a request id, which must be absent or complete. The state machine checks `floor`, the lowest
/// sequence number for which the client still awaits a response.
pub(crate) fn request_id(request: Option<v1::RequestId>) -> Result<Option<RequestId>, Malformed> {
    let Some(request) = request else {
        return Ok(None);
    };
    let client = client_id(&request.client_id).map_err(|malformed| malformed.nested_in("request"))?;
    if request.sequence == 0 {
        let why = "is 0; sequence numbers start at 1";
        return Err(Malformed::new("request.sequence", why));
    }
    Ok(Some(RequestId {
        client,
        sequence: request.sequence,
        floor: request.floor,
    }))
}

fn client_id(bytes: &[u8]) -> Result<ClientId, Malformed> {
    let wrong = || Malformed::new("client_id", format!("has {} bytes; it must have 16", bytes.len()));
    ClientId::from_bytes(bytes).ok_or_else(wrong)
}

impl Write for v1::RegisterRequest {
    type Response = v1::RegisterResponse;

    fn proposal(self) -> Result<Proposal, Malformed> {
        let client = client_id(&self.client_id)?;
        Ok(Proposal {
            command: Command::RegisterClient { client },
            request_id: None,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        let Reply::ClientRegistered = reply else {
            return None;
        };
        let cached_results_max = u32::try_from(CLIENT_RESULTS_MAX).unwrap_or(u32::MAX);
        Some(v1::RegisterResponse {
            answers_max: cached_results_max,
            idle_ms: CLIENT_IDLE_MS,
        })
    }
}

/// Implements [`Write`] for requests that have a request id, which is validated first. Each entry gives the
/// command, then the expected reply and the response's fields. An invocation begins with `self;`, which
/// brings the request into scope.
macro_rules! writes {
    ($self:ident; $($request:ident -> $response:ident as $command:expr, $reply:pat => $fields:tt;)+) => {$(
        impl $crate::convert::write::Write for v1::$request {
            type Response = v1::$response;

            fn proposal($self) -> Result<$crate::convert::write::Proposal, Malformed> {
                let request_id = $crate::convert::write::request_id($self.request)?;
                Ok($crate::convert::write::Proposal { command: $command, request_id })
            }

            fn response(reply: Reply) -> Option<Self::Response> {
                match reply {
                    $reply => Some(v1::$response $fields),
                    _ => None,
                }
            }
        }
    )+};
}

pub(super) use writes;

writes! {
    self;

    AllocIdRequest -> AllocIdResponse as Command::from(AllocId { count: self.count }),
        Reply::Coordinator(CoordinatorReply::IdsAllocated { first, count }) => { first, count };
}

/// A validated write from a stream, with the function that converts its reply.
pub(crate) struct StreamedWrite {
    /// The path of the unary method that does the same.
    pub(crate) path: &'static str,
    pub(crate) proposal: Proposal,
    pub(crate) to_response: fn(Reply) -> Option<v1::write_response::Answer>,
}

/// Defines `parse_streamed` for the writes that a stream accepts. `Answer` is the oneof of responses.
macro_rules! define_parse_streamed {
    ($($field:literal $variant:ident $path:literal $request:ident $response:ident;)*) => {
        pub(crate) fn parse_streamed(write: v1::write_request::Write) -> Result<StreamedWrite, Malformed> {
            use v1::write_request::Write as Wrapped;
            use v1::write_response::Answer;
            match write {
                $(Wrapped::$variant(write) => Ok(StreamedWrite {
                    path: $path,
                    proposal: write.proposal().map_err(|malformed| malformed.nested_in($field))?,
                    to_response: |reply| <v1::$request as Write>::response(reply).map(Answer::$variant),
                }),)*
            }
        }
    };
}

quorate_api::with_streamed_writes!(define_parse_streamed);
