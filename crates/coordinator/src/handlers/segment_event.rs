//! Passes segment changes to the query and index domains, so that loading and indexing are updated in the
//! same transaction.

use crate::data::event::SegmentEvent;
use crate::index::build;
use crate::query::handoff;
use crate::txn::Txn;

/// Notifies the query domain, and then the index domain.
pub(crate) fn publish(txn: &mut Txn<'_>, event: SegmentEvent<'_>) {
    handoff::on_segment_event(txn, event);
    build::on_segment_event(txn, event);
}
