//! The names of protobuf enum values in tables and JSON: without their prefix, and in lower case.
//!
//! A value that this version does not know is printed as `unknown(N)`, so the rest of the response is still
//! shown.

use quorate_client::v1;

/// Declares one function per enum, given the enum and the prefix of its values.
macro_rules! enum_names {
    ($($function:ident: $enum:ty, $prefix:literal;)+) => {$(
        pub(crate) fn $function(number: i32) -> String {
            match <$enum>::try_from(number).map(|known| known.as_str_name()) {
                Ok(name) => name.strip_prefix($prefix).unwrap_or(name).to_ascii_lowercase(),
                Err(_) => format!("unknown({number})"),
            }
        }
    )+};
}

enum_names! {
    raft_role: v1::Role, "ROLE_";
    change_reason: v1::LeaderChangeReason, "LEADER_CHANGE_REASON_";
    data_type: v1::DataType, "DATA_TYPE_";
    consistency: v1::ConsistencyLevel, "CONSISTENCY_LEVEL_";
    worker_kind: v1::WorkerKind, "WORKER_KIND_";
    work_kind: v1::WorkKind, "WORK_KIND_";
    assignment_state: v1::explanation::Standing, "STANDING_";
    fault: v1::sick_worker::Fault, "FAULT_";
    pool_item_state: v1::pool_item::State, "STATE_";
    load_state: v1::LoadState, "LOAD_STATE_";
    index_state: v1::IndexState, "INDEX_STATE_";
    resource_kind: v1::ResourceKind, "RESOURCE_KIND_";
    segment_state: v1::SegmentState, "SEGMENT_STATE_";
    binlog_kind: v1::BinlogKind, "BINLOG_KIND_";
    channel_state: v1::ChannelState, "CHANNEL_STATE_";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_values_are_named_and_unknown_values_show_their_number() {
        let cases = [
            (raft_role(v1::Role::Leader.into()), "leader"),
            (change_reason(v1::LeaderChangeReason::Transfer.into()), "transfer"),
            (data_type(v1::DataType::Bfloat16Vector.into()), "bfloat16_vector"),
            (consistency(v1::ConsistencyLevel::Bounded.into()), "bounded"),
            (worker_kind(v1::WorkerKind::QueryNode.into()), "query_node"),
            (index_state(v1::IndexState::InProgress.into()), "in_progress"),
            (resource_kind(v1::ResourceKind::Alias.into()), "alias"),
            (work_kind(v1::WorkKind::IndexTask.into()), "index_task"),
            (assignment_state(v1::explanation::Standing::Free.into()), "free"),
            (raft_role(0), "unspecified"),
            (raft_role(99), "unknown(99)"),
            (data_type(i32::MIN), "unknown(-2147483648)"),
        ];
        for (got, want) in cases {
            assert_eq!(got, want);
        }
    }
}
