//! The names of protobuf enum values in tables and JSON: without their prefix, and in lower case.
//!
//! A value that this version does not know is printed as `unknown(N)`, so the rest of the response is still
//! shown.

use quorate_client::v1;

fn word<E: TryFrom<i32>>(number: i32, prefix: &str, name: impl Fn(&E) -> &'static str) -> String {
    match E::try_from(number) {
        Ok(known) => {
            let name = name(&known);
            name.strip_prefix(prefix).unwrap_or(name).to_ascii_lowercase()
        }
        Err(_) => format!("unknown({number})"),
    }
}

/// `leader`, `follower`, ...
pub(crate) fn role(number: i32) -> String {
    word(number, "ROLE_", v1::Role::as_str_name)
}

/// `crash`, `transfer`, ...
pub(crate) fn change_reason(number: i32) -> String {
    word(
        number,
        "LEADER_CHANGE_REASON_",
        v1::LeaderChangeReason::as_str_name,
    )
}

/// `int64`, `float_vector`, ...
pub(crate) fn data_type(number: i32) -> String {
    word(number, "DATA_TYPE_", v1::DataType::as_str_name)
}

/// `strong`, `bounded`, ...
pub(crate) fn consistency(number: i32) -> String {
    word(number, "CONSISTENCY_LEVEL_", v1::ConsistencyLevel::as_str_name)
}

/// `proxy`, `query_node`, ...
pub(crate) fn worker_kind(number: i32) -> String {
    word(number, "WORKER_KIND_", v1::WorkerKind::as_str_name)
}

/// `data_channel`, `query_segment`, ...
pub(crate) fn work_kind(number: i32) -> String {
    word(number, "WORK_KIND_", v1::WorkKind::as_str_name)
}

/// `held`, `moving`, ...
pub(crate) fn standing(number: i32) -> String {
    word(number, "STANDING_", v1::explanation::Standing::as_str_name)
}

/// `loading`, `loaded`, ...
pub(crate) fn load_state(number: i32) -> String {
    word(number, "LOAD_STATE_", v1::LoadState::as_str_name)
}

/// `unissued`, `finished`, ...
pub(crate) fn index_state(number: i32) -> String {
    word(number, "INDEX_STATE_", v1::IndexState::as_str_name)
}

/// `database`, `collection`, ...
pub(crate) fn resource_kind(number: i32) -> String {
    word(number, "RESOURCE_KIND_", v1::ResourceKind::as_str_name)
}

/// `growing`, `flushed`, ...
pub(crate) fn segment_state(number: i32) -> String {
    word(number, "SEGMENT_STATE_", v1::SegmentState::as_str_name)
}

/// `insert`, `delete`, ...
pub(crate) fn binlog_kind(number: i32) -> String {
    word(number, "BINLOG_KIND_", v1::BinlogKind::as_str_name)
}

/// `to_watch`, `watched`, ...
pub(crate) fn channel_state(number: i32) -> String {
    word(number, "CHANNEL_STATE_", v1::ChannelState::as_str_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_and_unknown_numbers() {
        let cases = [
            (role(v1::Role::Leader.into()), "leader"),
            (change_reason(v1::LeaderChangeReason::Transfer.into()), "transfer"),
            (data_type(v1::DataType::Bfloat16Vector.into()), "bfloat16_vector"),
            (consistency(v1::ConsistencyLevel::Bounded.into()), "bounded"),
            (worker_kind(v1::WorkerKind::QueryNode.into()), "query_node"),
            (index_state(v1::IndexState::InProgress.into()), "in_progress"),
            (resource_kind(v1::ResourceKind::Alias.into()), "alias"),
            (work_kind(v1::WorkKind::IndexTask.into()), "index_task"),
            (standing(v1::explanation::Standing::Free.into()), "free"),
            (role(0), "unspecified"),
            (role(99), "unknown(99)"),
            (data_type(i32::MIN), "unknown(-2147483648)"),
        ];
        for (got, want) in cases {
            assert_eq!(got, want);
        }
    }
}
