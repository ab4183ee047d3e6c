//! Builds etcd's `Status` response and `Downgrade` errors. A status describes the replica that responds; a
//! field with no equivalent is zero.

use quorate_api::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_api::etcdserverpb::{DowngradeRequest, ResponseHeader, StatusResponse};
use quorate_kv::KvAlarm;
use quorate_replica::KvSpace;
use quorate_types::{Index, NodeId};

use super::{alarm, to_i64};
use crate::rejection::{AdminError, BadRequest};
use crate::version::EtcdVersion;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    pub(crate) leader: Option<NodeId>,
    pub(crate) is_leader: bool,
    pub(crate) is_learner: bool,
    pub(crate) committed: Option<Index>,
    pub(crate) applied: Option<Index>,
    /// The fault that stopped this replica, if any.
    pub(crate) fault: Option<String>,
}

pub(crate) fn status(
    header: ResponseHeader,
    version: EtcdVersion,
    space: &KvSpace,
    alarms: &[KvAlarm],
    raft_status: RaftStatus,
) -> StatusResponse {
    let index = |index: Option<Index>| index.map_or(0, |index| index.0);
    // The state is in memory and has no free pages, so both sizes are equal. They are never 0, because
    // etcdctl 3.6 divides by the size.
    let bytes = to_i64(space.taken_bytes.max(1));
    let no_leader = raft_status
        .leader
        .is_none()
        .then(|| "etcdserver: no leader".to_owned());
    StatusResponse {
        version: version.release().to_owned(),
        db_size: bytes,
        db_size_in_use: bytes,
        leader: raft_status.leader.map_or(0, |leader| leader.0),
        raft_index: index(raft_status.committed),
        raft_term: header.raft_term,
        raft_applied_index: index(raft_status.applied),
        errors: no_leader
            .into_iter()
            .chain(alarms.iter().map(alarm::error_text))
            .chain(raft_status.fault)
            .collect(),
        db_size_quota: to_i64(space.quota_bytes),
        is_learner: raft_status.is_learner,
        header: Some(header),
        ..StatusResponse::default()
    }
}

/// Downgrades are not supported, so this always returns an error for the client: `Err` rejects the target
/// version, and `Ok` holds the error for any other action.
pub(crate) fn downgrade_error(request: &DowngradeRequest) -> Result<AdminError, BadRequest> {
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate | DowngradeAction::Enable) => Err(if is_version(&request.version) {
            BadRequest::DowngradeTarget
        } else {
            BadRequest::DowngradeFormat
        }),
        Ok(DowngradeAction::Cancel) => Ok(AdminError::NoDowngrade),
        Err(_) => Ok(AdminError::UnknownMethod),
    }
}

/// Whether `version` has the form `3.4`, `3.4.7` or `3.4.7-rc.0+build`.
fn is_version(version: &str) -> bool {
    let (numbers, has_suffix) = match version.split_once(['-', '+']) {
        Some((numbers, _)) => (numbers, true),
        None => (version, false),
    };
    let numbers: Vec<&str> = numbers.split('.').collect();
    let is_number = |text: &&str| text.parse::<i64>().is_ok() && !text.starts_with('+');
    (numbers.len() == 3 || numbers.len() == 2 && !has_suffix) && numbers.iter().all(is_number)
}

#[cfg(test)]
mod tests {
    use quorate_kv::KvAlarmKind;

    use super::*;

    const BELOW_QUOTA: KvSpace = KvSpace {
        taken_bytes: 1_234,
        quota_bytes: 5_000,
    };
    const FULL: KvSpace = KvSpace {
        taken_bytes: 5_000,
        quota_bytes: 5_000,
    };

    fn header() -> ResponseHeader {
        ResponseHeader {
            cluster_id: 7,
            member_id: 2,
            revision: 9,
            raft_term: 3,
        }
    }

    #[test]
    fn status_reports_the_local_raft_state_size_and_errors() {
        let raft_status = RaftStatus {
            leader: Some(NodeId(1)),
            is_leader: false,
            is_learner: true,
            committed: Some(Index(12)),
            applied: Some(Index(11)),
            fault: None,
        };
        let want = StatusResponse {
            header: Some(header()),
            version: "3.5.33".to_owned(),
            db_size: 1_234,
            leader: 1,
            raft_index: 12,
            raft_term: 3,
            raft_applied_index: 11,
            errors: Vec::new(),
            db_size_in_use: 1_234,
            is_learner: true,
            storage_version: String::new(),
            db_size_quota: 5_000,
            downgrade_info: None,
        };
        assert_eq!(
            status(header(), EtcdVersion::V3_5, &BELOW_QUOTA, &[], raft_status),
            want
        );
        let faulty = RaftStatus {
            fault: Some("the disk failed".to_owned()),
            ..RaftStatus::default()
        };
        let alarms = [(KvAlarmKind::NoSpace, 2), (KvAlarmKind::Corrupt, 0)]
            .map(|(kind, member)| KvAlarm { kind, member });
        let response = status(header(), EtcdVersion::V3_5, &FULL, &alarms, faulty);
        assert_eq!(
            response.errors,
            [
                "etcdserver: no leader",
                "memberID:2 alarm:NOSPACE ",
                "alarm:CORRUPT ",
                "the disk failed"
            ]
        );
        assert_eq!(
            (response.leader, response.raft_index, response.raft_applied_index),
            (0, 0, 0)
        );
        for (taken_bytes, want) in [(0, 1), (u64::MAX, i64::MAX)] {
            let space = KvSpace {
                taken_bytes,
                ..BELOW_QUOTA
            };
            let status = status(header(), EtcdVersion::V3_5, &space, &[], RaftStatus::default());
            assert_eq!((status.db_size, status.db_size_in_use), (want, want));
        }
    }

    #[test]
    fn every_downgrade_request_is_rejected() {
        let (validate, enable, cancel) = (0, 1, 2);
        let cases = [
            (validate, "3.4", Err(BadRequest::DowngradeTarget)),
            (enable, "3.4", Err(BadRequest::DowngradeTarget)),
            (validate, "3.4.7", Err(BadRequest::DowngradeTarget)),
            (validate, "3.4.7-rc.0+x", Err(BadRequest::DowngradeTarget)),
            (validate, "", Err(BadRequest::DowngradeFormat)),
            (validate, "3", Err(BadRequest::DowngradeFormat)),
            (validate, "3.4-rc.0", Err(BadRequest::DowngradeFormat)),
            (validate, "3.4.7.1", Err(BadRequest::DowngradeFormat)),
            (enable, "v3.4", Err(BadRequest::DowngradeFormat)),
            (enable, "3.+4", Err(BadRequest::DowngradeFormat)),
            (enable, "3.99999999999999999999", Err(BadRequest::DowngradeFormat)),
            (cancel, "", Ok(AdminError::NoDowngrade)),
            (3, "3.4", Ok(AdminError::UnknownMethod)),
        ];
        for (action, version, want) in cases {
            let request = DowngradeRequest {
                action,
                version: version.to_owned(),
            };
            assert_eq!(downgrade_error(&request), want, "{request:?}");
        }
    }
}
