//! Passes segment changes to the query and index modules, so that loading and indexing are updated in the
//! same transaction.

use crate::data::event::SegmentEvent;
use crate::index::build;
use crate::query::handoff;
use crate::txn::Txn;

pub(crate) fn publish(txn: &mut Txn<'_>, event: SegmentEvent<'_>) {
    handoff::on_segment_event(txn, event);
    build::on_segment_event(txn, event);
}
