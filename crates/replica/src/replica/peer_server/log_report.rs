//! Reports this replica's term and the end of its log to a peer that has a torn write.

use quorate_store::Store;
use quorate_types::NodeId;

use crate::consensus::transport::{convert, wire};
use crate::replica::bootstrap::Bootstrap;
use crate::replica::bootstrap::torn_write::torn_report;

/// Returns `None` unless this replica is in the caller's cluster, and runs Raft or has a torn write itself.
pub(super) fn log_report(
    bootstrap: &Bootstrap,
    store: &dyn Store,
    request: &wire::ReportLogRequest,
) -> Option<wire::LogReport> {
    if request.cluster_id != store.facts().identity?.cluster.to_bytes()[..] {
        return None;
    }
    let Some(components) = bootstrap.components() else {
        return torn_report(&store.repair()?.damage()?);
    };
    let (consensus, log) = (&components.consensus, store.log_state());
    let report = wire::LogReport {
        node: consensus.me.0,
        voters: consensus
            .membership_view()
            .voters
            .iter()
            .map(|node| node.0)
            .collect(),
        term: log.vote.unwrap_or_default().term.0,
        last: log.last.map(convert::to_position),
        torn_votes_max: 0,
        callers_stored_index: consensus.peer_table.stored_indexes.get(NodeId(request.node)).0,
    };
    (!consensus.is_changing_voters()).then_some(report)
}
