//! The error of every operation in this crate.

/// Why an operation has not finished, in one line for the user.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The operation failed, and repeating it will not help.
    #[error("{0}")]
    Failed(String),
    /// An option or the environment is wrong.
    #[error("{0}")]
    Usage(String),
    /// The operation must be tried again, because it has more steps or waits for something.
    #[error("{0}")]
    Retry(String),
}

/// The error that ends a reconcile iteration which must wait and try again.
pub(crate) fn retry_later(why: &str) -> Error {
    Error::Retry(format!("waiting: {why}"))
}
