//! Former names of [`Replica`]'s methods.

use quorate_types::{Member, NodeId};
use tokio::time::Instant;

use super::handle::Replica;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::failover::transfer::TransferError;
use crate::services::leases::request::HolderEvent;
use crate::state::watch::Watcher;

#[doc(hidden)]
impl Replica {
    #[deprecated(since = "0.3.0", note = "use `transfer_leadership`")]
    pub async fn hand_over(
        &self,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<Leadership, TransferError> {
        self.transfer_leadership(to, deadline).await
    }

    #[deprecated(since = "0.3.0", note = "use `report_holder_event`")]
    pub async fn keeper_news(&self, event: HolderEvent, deadline: Instant) -> Result<(), Unavailable> {
        self.report_holder_event(event, deadline).await
    }

    #[deprecated(since = "0.3.0", note = "use `committed_members`")]
    pub async fn decided_members(&self) -> Result<Vec<(Member, bool)>, Unavailable> {
        self.committed_members().await
    }
}

#[doc(hidden)]
impl Watcher {
    #[deprecated(since = "0.3.0", note = "use `is_at_latest_revision`")]
    pub fn is_abreast(&self) -> bool {
        self.is_at_latest_revision()
    }
}
