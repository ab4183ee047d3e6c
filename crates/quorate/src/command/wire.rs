//! The messages of a command. They are a format between releases.

use bytes::{BufMut, Bytes};
use prost::Message;
use tonic::{Code, Status};

use super::definition::{CommandError, NotExecuted};
use crate::store::error::StoreError;

/// The gRPC service whose methods are the names of the commands.
pub(crate) const SERVICE: &str = "quorate.Commands";
/// A gRPC message starts with a flag and a length of four bytes.
const PREFIX_BYTES: usize = 5;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Invocation {
    /// The row of the result: the hash of the caller's key, or else a random slot.
    #[prost(string, tag = "1")]
    pub(super) row: String,
    /// Counts the calls of a slot from 1. It is 0 with a key.
    #[prost(uint64, tag = "2")]
    pub(super) sequence: u64,
    /// With a key, the hash of the command and its request's JSON.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) fingerprint: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) json: Vec<u8>,
    /// The hash of the command and the caller's own fingerprint, if it has one.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) caller_fingerprint: Vec<u8>,
}

impl Invocation {
    pub(super) fn has_key(&self) -> bool {
        self.sequence == 0
    }
}

/// This is a stored format too.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reply {
    /// Whether `json` is the program's error instead of its response.
    #[prost(bool, tag = "1")]
    pub(super) is_rejection: bool,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) json: Vec<u8>,
    /// A revision that includes the transaction. It is not stored.
    #[prost(uint64, tag = "3")]
    pub(super) revision: u64,
}

/// A [`CommandError`] that is not the program's own.
#[derive(Debug)]
pub(crate) enum Failure {
    NotExecuted(NotExecuted, String),
    Unknown(String),
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    let message = message.encode_to_vec();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + message.len());
    framed.put_u8(0); // Not compressed.
    framed.put_u32(u32::try_from(message.len()).expect("the size of a request is checked"));
    framed.put_slice(&message);
    framed.into()
}

pub(super) fn decode<M: Message + Default>(framed: &[u8]) -> Option<M> {
    M::decode(framed.get(PREFIX_BYTES..)?).ok()
}

impl Failure {
    /// Returns the program's own error, or fails with any other.
    pub(super) fn unless_rejected<E>(error: CommandError<E>) -> Result<E, Self> {
        match error {
            CommandError::Rejected(own) => Ok(own),
            CommandError::NotExecuted(cause, why) => Err(Self::NotExecuted(cause, why)),
            CommandError::Unknown(why) => Err(Self::Unknown(why)),
        }
    }

    pub(super) fn into_error<E>(self) -> CommandError<E> {
        match self {
            Self::NotExecuted(cause, why) => CommandError::NotExecuted(cause, why),
            Self::Unknown(why) => CommandError::Unknown(why),
        }
    }

    pub(super) fn into_status(self) -> Status {
        let Self::NotExecuted(cause, why) = self else {
            return StoreError::OutcomeUnknown.into();
        };
        let code = match cause {
            NotExecuted::Unavailable => Code::Unavailable,
            NotExecuted::ResourceExhausted => Code::ResourceExhausted,
            NotExecuted::KeyReused => Code::AlreadyExists,
            NotExecuted::Unsupported => Code::Unimplemented,
            NotExecuted::Failed => Code::Internal,
            NotExecuted::AlreadyExists => Code::Aborted,
            NotExecuted::Invalid => Code::InvalidArgument,
            // `FailedPrecondition` also means that the replica is not the leader.
            NotExecuted::NotOwner => Code::NotFound,
        };
        // The text can quote a key, and must fit into a header.
        Status::new(code, format!("{why:.1024}"))
    }

    pub(super) fn from_status(status: &Status) -> Self {
        let why = status.message().to_owned();
        let cause = match (status.code(), status.metadata().get("quorate-outcome")) {
            (Code::Unimplemented, _) if why.is_empty() => {
                return Self::NotExecuted(NotExecuted::Unsupported, "the leader has no commands".to_owned());
            }
            (Code::Unimplemented, _) => NotExecuted::Unsupported,
            (_, outcome) if outcome.is_none_or(|outcome| outcome == "unknown") => return Self::Unknown(why),
            (Code::Unavailable, _) => NotExecuted::Unavailable,
            (Code::ResourceExhausted, _) => NotExecuted::ResourceExhausted,
            (Code::AlreadyExists, _) => NotExecuted::KeyReused,
            (Code::Aborted, _) => NotExecuted::AlreadyExists,
            (Code::InvalidArgument, _) => NotExecuted::Invalid,
            (Code::NotFound, _) => NotExecuted::NotOwner,
            _ => NotExecuted::Failed,
        };
        Self::NotExecuted(cause, why)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        let Err(failure) = Self::unless_rejected::<std::convert::Infallible>(error.into());
        failure
    }
}
