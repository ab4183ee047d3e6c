//! Fatal errors in applying an entry. The replica stops, so that it cannot diverge.

use quorate_format::envelope::DecodeError;
use quorate_types::Index;

/// Why an entry cannot be applied. The state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The entry is not the next one.
    #[error("cannot apply entry {got}: entry {expected} is next")]
    Gap {
        /// The expected index.
        expected: Index,
        /// The index of the entry.
        got: Index,
    },
    /// The entry cannot be decoded.
    #[error("entry {index} cannot be read")]
    Unreadable {
        /// The index of the entry.
        index: Index,
        /// The decoding error.
        #[source]
        source: DecodeError,
    },
    /// The entry decodes, but has a part that is invalid or unknown to this build.
    #[error("entry {index} has {what} that this build does not know; a newer release may have written it")]
    Unknown {
        /// The index of the entry.
        index: Index,
        /// A description of that part.
        what: &'static str,
    },
    /// The entry needs a feature level (like etcd's cluster version) that this build does not support.
    #[error(
        "entry {index} needs feature level {needs}, but this build supports up to {known}; install the \
         release that the other replicas run"
    )]
    FeatureLevel {
        /// The index of the entry.
        index: Index,
        /// The level that the entry needs, or raises the cluster to.
        needs: u32,
        /// The highest level that this build supports.
        known: u32,
    },
}

/// Fails if an entry needs a level that this binary does not support. The replica must then stop, because it
/// cannot reproduce the result of the other replicas.
pub(crate) fn check_feature_level(index: Index, needs: u32, known: u32) -> Result<(), ApplyError> {
    if needs > known {
        return Err(ApplyError::FeatureLevel { index, needs, known });
    }
    Ok(())
}
