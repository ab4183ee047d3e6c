//! Former names of renamed items, which the `quorate` crate re-exports.

use quorate_api::v1::LeaderHint;

use crate::cluster_status::{ClusterStatus, MemberStatus};

impl ClusterStatus {
    /// The former name of [`Self::claimed_leader`].
    #[deprecated(since = "0.3.0", note = "use `claimed_leader`")]
    pub fn leading(&self) -> Option<&MemberStatus> {
        self.claimed_leader()
    }

    /// The former name of [`Self::leader_with_majority`].
    #[deprecated(since = "0.3.0", note = "use `leader_with_majority`")]
    pub fn in_power(&self) -> Option<&MemberStatus> {
        self.leader_with_majority()
    }

    /// The former name of [`Self::reported_leader`].
    #[deprecated(since = "0.3.0", note = "use `reported_leader`")]
    pub fn believed(&self) -> Option<&LeaderHint> {
        self.reported_leader()
    }
}
