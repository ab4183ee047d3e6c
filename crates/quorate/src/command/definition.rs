//! [`Command`] and its errors.

use std::fmt;
use std::marker::PhantomData;

use crate::store::error::StoreError;

/// The name and the serde types of a transaction that [any replica can call](crate::Handle::call).
///
/// Add its handler with [`Builder::command`](crate::Builder::command). `Error` is the program's own reason to reject a request.
pub struct Command<Request, Response, Error = ()> {
    pub(crate) name: &'static str,
    pub(crate) allows_unknown_fields: bool,
    types: PhantomData<fn(Request) -> (Response, Error)>,
}

impl<Request, Response, Error> Command<Request, Response, Error> {
    /// Replicas find the handler by `name`, so keep it across releases of the program.
    ///
    /// # Panics
    ///
    /// Unless the name has 1 to 128 ASCII letters, digits, `_`, `-` and `.`. In a constant, that is a compile error.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        assert!(
            !name.is_empty() && name.len() <= 128,
            "a command's name has 1 to 128 characters"
        );
        let mut unchecked = name.as_bytes();
        while let [first, rest @ ..] = unchecked {
            assert!(
                first.is_ascii_alphanumeric() || matches!(first, b'_' | b'-' | b'.'),
                "a command's name has only letters, digits, `_`, `-` and `.`"
            );
            unchecked = rest;
        }
        Self {
            name,
            allows_unknown_fields: false,
            types: PhantomData,
        }
    }

    /// Makes the leader decode a request by serde's rules alone, so that the type can change in a rolling upgrade.
    /// Otherwise a field that the leader's build does not know causes [`NotExecuted::Unsupported`], unless it is null.
    ///
    /// **An older leader then ignores a new field,** even one such as `dry_run`. Give that a new command.
    /// With a key, call the command through [`Handle::call_with_fingerprint`](crate::Handle::call_with_fingerprint).
    #[must_use]
    pub const fn allow_unknown_fields(mut self) -> Self {
        self.allows_unknown_fields = true;
        self
    }
}

impl<Request, Response, Error> Clone for Command<Request, Response, Error> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Request, Response, Error> Copy for Command<Request, Response, Error> {}

impl<Request, Response, Error> fmt::Debug for Command<Request, Response, Error> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Command").field(&self.name).finish()
    }
}

/// The three ways in which a command fails. In a handler, `?` converts a [`StoreError`] to it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError<E = ()> {
    /// The handler returned the program's own error, and its writes were discarded.
    #[error("the command was rejected: {0:?}")]
    Rejected(E),
    /// This call wrote nothing, and never will. The text explains the cause.
    #[error("the command was not executed: {1}")]
    NotExecuted(NotExecuted, String),
    /// The command may have taken effect, or may still. Only a call with the same key is safe to repeat.
    #[error("the outcome of the command is unknown: {0}")]
    Unknown(String),
}

/// Why a command was not executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotExecuted {
    /// No leader could run it in time. Try again.
    Unavailable,
    /// The leader is overloaded, the store is full, or keys have used up their share of it. Try again later.
    ResourceExhausted,
    /// Its key was used for another command or request.
    KeyReused,
    /// The leader's build lacks the command, or a field of the request or of a row that it replaces, as in a rolling upgrade.
    Unsupported,
    /// The handler panicked, exceeded its budget or passed on another [`StoreError`]. Without
    /// [`Handle::with_detailed_errors`](crate::Handle::with_detailed_errors), this also stands for the next two.
    Failed,
    /// The handler passed on [`StoreError::Exists`], as when it inserts a name that is taken.
    AlreadyExists,
    /// The request or its key is invalid, or the handler's reads or writes exceed a limit.
    Invalid,
    /// The token that the handler gave to [`Transaction::require_owner`](crate::Transaction::require_owner) is not the owner's.
    NotOwner,
}

impl<E> From<StoreError> for CommandError<E> {
    fn from(error: StoreError) -> Self {
        let cause = match error {
            StoreError::OutcomeUnknown => return Self::Unknown(error.to_string()),
            StoreError::NotLeader | StoreError::Unavailable(_) | StoreError::Conflict => {
                NotExecuted::Unavailable
            }
            StoreError::Overloaded | StoreError::Full(_) => NotExecuted::ResourceExhausted,
            StoreError::Exists { .. } => NotExecuted::AlreadyExists,
            StoreError::Invalid(_) => NotExecuted::Invalid,
            StoreError::UnknownField { .. } => NotExecuted::Unsupported,
            StoreError::NotOwner { .. } => NotExecuted::NotOwner,
            _ => NotExecuted::Failed,
        };
        Self::NotExecuted(cause, error.to_string())
    }
}
