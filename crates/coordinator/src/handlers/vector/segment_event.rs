//! Passes segment changes to the query and index modules, so that loading and indexing are updated in the
//! same transaction.

use crate::txn::Txn;
use crate::vector::data::event::SegmentEvent;
use crate::vector::index::build;
use crate::vector::query::handoff;

pub(crate) fn publish(txn: &mut Txn<'_>, event: SegmentEvent<'_>) {
    handoff::on_segment_event(txn, event);
    build::on_segment_event(txn, event);
}
