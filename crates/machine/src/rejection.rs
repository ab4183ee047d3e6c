//! Rejections: the deterministic errors that every replica returns for a command.
//!
//! A rejection says what is wrong and what to do. It consists of codes, names and numbers, because it is
//! cached for retries and is therefore replicated state. Two releases may word it differently, but must
//! decide and store it identically.

use quorate_coordinator::CoordinatorRejection;
use quorate_kv::{KvAuthError, KvRejection};
use quorate_state::InvalidParameter;
use quorate_types::ClientId;
use quorate_types::limits::{CLIENT_RESULTS_MAX, CLIENTS_MAX};

/// Why a command was rejected. Build it with `From`, not `Kv(..)` or `Coordinator(..)`: `From` unwraps their
/// `InvalidParameter`, as decoding does, so a retry served from the result cache gets an equal value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum Rejection {
    #[error(transparent)]
    Kv(KvRejection),
    #[error(transparent)]
    Coordinator(CoordinatorRejection),
    #[error(transparent)]
    InvalidParameter(#[from] InvalidParameter),
    #[error(
        "client {client} is not registered, or was evicted, so it is unknown whether the request was \
         executed earlier; register with a new random id"
    )]
    ClientUnknown { client: ClientId },
    #[error(
        "request {sequence} is below the floor {floor} that its client has acknowledged; its cached result \
         was discarded"
    )]
    SequenceTooOld { sequence: u64, floor: u64 }, // The client has acknowledged all results below `floor`.
    #[error(
        "the client has {CLIENT_RESULTS_MAX} unacknowledged results, which is the limit; nothing was \
         executed: raise the floor and send the request again"
    )]
    ClientResultsLimit,
    #[error(
        "there are far more than {CLIENTS_MAX} clients; register again after idle ones have been evicted"
    )]
    ClientLimit,
    #[error("this request needs feature level {needs}, but the cluster is at {has}")]
    FeatureLevel { needs: u32, has: u32 },
    #[error("the token {token} is not that of the owner of the item {key:?} in the pool {pool:?}")]
    NotOwner { pool: String, key: String, token: u64 },
}

impl Rejection {
    /// The code that Milvus uses for this error; 0 if Milvus has no such code.
    pub fn milvus_code(&self) -> u32 {
        match self {
            Self::Coordinator(rejection) => rejection.milvus_code(),
            Self::InvalidParameter(invalid) => CoordinatorRejection::from(invalid.clone()).milvus_code(),
            _ => 0,
        }
    }
}

impl From<KvRejection> for Rejection {
    fn from(rejection: KvRejection) -> Self {
        match rejection {
            KvRejection::InvalidParameter(invalid) => Self::InvalidParameter(invalid),
            rejection => Self::Kv(rejection),
        }
    }
}

impl From<CoordinatorRejection> for Rejection {
    fn from(rejection: CoordinatorRejection) -> Self {
        match rejection {
            CoordinatorRejection::InvalidParameter(invalid) => Self::InvalidParameter(invalid),
            rejection => Self::Coordinator(rejection),
        }
    }
}

impl From<KvAuthError> for Rejection {
    fn from(error: KvAuthError) -> Self {
        Self::Kv(error.into())
    }
}
