//! The results of commands.

use quorate_coordinator::CoordinatorReply;
use quorate_kv::KvReply;

use crate::rejection::Rejection;

/// The result of a command, which is the same at every replica.
pub type Outcome = Result<Reply, Rejection>;

/// The result of an accepted command. Build it with `From`, not with `Kv(..)` or `Coordinator(..)`. `From`
/// turns both inner `LeasesExpired` variants into [`Self::LeasesExpired`], because all three have the same
/// stored form, and a retried request, served from the result cache, must get a reply equal to the first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum Reply {
    Kv(KvReply),
    Coordinator(CoordinatorReply),
    LeasesExpired { count: u64 },
    ClientRegistered,
    ClientsEvicted { count: u64 },
    FeatureLevelRaised { level: u32 },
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
