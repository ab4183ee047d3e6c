//! The results of commands.

use quorate_coordinator::CoordinatorReply;
use quorate_kv::KvReply;

use crate::rejection::Rejection;

/// The result of a command, which is the same at every replica.
pub type Outcome = Result<Reply, Rejection>;

/// The result of an accepted command. Convert etcd and coordinator replies with `From`, which maps an expiry
/// of leases to [`Self::LeasesExpired`], the variant that a cached result decodes to.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum Reply {
    Kv(KvReply),
    Coordinator(CoordinatorReply),
    /// `count` is the number of leases that the command ended.
    LeasesExpired {
        count: u64,
    },
    ClientRegistered,
    /// `count` is the number of clients that the command evicted.
    ClientsEvicted {
        count: u64,
    },
    FeatureLevelRaised {
        level: u32,
    },
}

impl From<KvReply> for Reply {
    fn from(reply: KvReply) -> Self {
        match reply {
            KvReply::LeasesExpired { count } => Self::LeasesExpired { count },
            reply => Self::Kv(reply),
        }
    }
}

impl From<CoordinatorReply> for Reply {
    fn from(reply: CoordinatorReply) -> Self {
        match reply {
            CoordinatorReply::LeasesExpired { count } => Self::LeasesExpired { count },
            reply => Self::Coordinator(reply),
        }
    }
}
