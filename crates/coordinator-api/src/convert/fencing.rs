//! The read of the `Fencing` service.

use quorate_api::v1;
use quorate_coordinator::{CoordinatorRejection, LeaseId};
use quorate_types::Epoch;
use quorate_types::limits::REPORTS_PER_MESSAGE_MAX;

use super::read::impl_reads;
use super::vector::assignment::work_from_proto;
use super::{Malformed, convert_list};

impl_reads! {
    self, image;

    GetTokensRequest -> GetTokensResponse {
        check convert_list("work", self.work.clone(), REPORTS_PER_MESSAGE_MAX, |work| work_from_proto(&work));
        let (session, epoch) = (LeaseId(self.session_id), Epoch(self.epoch));
        let live = image.session(session).filter(|live| live.epoch == epoch);
        let live = live.ok_or(CoordinatorRejection::SessionFenced { session, epoch })?;
        let token = |work| image.token(&live, work_from_proto(work).ok()?);
        respond { tokens: self.work.iter().map(|work| token(work).unwrap_or(0)).collect() }
    }
}
