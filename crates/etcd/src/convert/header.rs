//! Builds response headers.

use quorate_api::etcdserverpb::ResponseHeader;
use quorate_types::{ClusterId, NodeId, Revision, Term};

use super::to_i64;

/// The fields of a response header that identify the responding replica and its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HeaderFields {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    /// The highest term that the replica has seen.
    pub(crate) term: Term,
}

impl HeaderFields {
    pub(crate) fn header(&self, revision: Revision) -> ResponseHeader {
        // etcd's ids have 64 bits and are never 0, because its clients read 0 as "unknown".
        #[allow(clippy::cast_possible_truncation)]
        let low_bits = self.cluster.0 as u64;
        ResponseHeader {
            cluster_id: low_bits.max(1),
            member_id: self.node.0,
            revision: to_i64(revision.0),
            raft_term: self.term.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_identifies_the_responding_replica() {
        let cases = [
            (0x0123_4567_89ab_cdef_0fed_cba9_8765_4321, 0x0fed_cba9_8765_4321),
            (u128::MAX, u64::MAX),
            (1 << 64, 1),
            (0, 1),
        ];
        for (cluster, want) in cases {
            let fields = HeaderFields {
                cluster: ClusterId(cluster),
                node: NodeId(3),
                term: Term(7),
            };
            let header = ResponseHeader {
                cluster_id: want,
                member_id: 3,
                revision: 5,
                raft_term: 7,
            };
            assert_eq!(fields.header(Revision(5)), header, "{cluster:x}");
        }
    }
}
