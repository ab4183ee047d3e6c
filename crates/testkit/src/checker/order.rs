//! Checks that the order of revisions agrees with real time.
//!
//! The check sorts the calls instead of searching, and does not look at their contents.

use crate::record::Span;

#[derive(Debug, Clone, Copy)]
pub(super) struct CallRevision {
    pub(super) span: Span,
    pub(super) revision: u64,
    /// Whether the call created this revision, as opposed to reading it.
    pub(super) wrote: bool,
    /// Whether the client got a response, and so knew the revision when the call returned.
    pub(super) has_response: bool,
    /// Whether the call is a serializable read, which may return an old state.
    pub(super) is_serializable: bool,
}

/// Finds the calls that are ordered too early. Returns the index of each in `points`, and the highest
/// revision that a client had seen before the call started.
pub(super) fn real_time_violations(points: &[CallRevision]) -> Vec<(usize, u64)> {
    let mut by_call: Vec<usize> = (0..points.len()).collect();
    by_call.sort_by_key(|index| points[*index].span.called_ns);
    let mut by_return: Vec<&CallRevision> = points.iter().filter(|point| point.has_response).collect();
    by_return.sort_by_key(|point| point.span.returned_ns);
    let mut returned = by_return.into_iter().peekable();
    let mut highest_seen = 0;
    let mut early = Vec::new();
    for index in by_call {
        let point = &points[index];
        while let Some(earlier) = returned.next_if(|earlier| earlier.span.returned_ns < point.span.called_ns)
        {
            highest_seen = highest_seen.max(earlier.revision);
        }
        let is_early = if point.wrote {
            point.revision <= highest_seen
        } else {
            point.revision < highest_seen
        };
        if is_early && !point.is_serializable {
            early.push((index, highest_seen));
        }
    }
    early
}
