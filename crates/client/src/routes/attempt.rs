//! [`AttemptError`], by which a request to an owner says whether it may be repeated.

use std::fmt::Display;

use crate::error::Outcome;

/// Why an attempt of [`Routes::call`](crate::Routes::call) failed. `?` converts any error to one whose outcome is
/// unknown, which ends the call.
#[derive(Debug)]
pub struct AttemptError {
    pub(super) outcome: Outcome,
    pub(super) why: String,
}

impl AttemptError {
    /// The request is safe to send again, because the connection could not be opened or the worker rejected the item.
    pub fn not_executed(why: impl Display) -> Self {
        Self {
            outcome: Outcome::NotExecuted,
            why: why.to_string(),
        }
    }
}

impl<E: Display> From<E> for AttemptError {
    fn from(why: E) -> Self {
        Self {
            outcome: Outcome::Unknown,
            why: why.to_string(),
        }
    }
}
