//! What operators ask and are told, in etcd's words.
//!
//! Promises: figures are those of the replica that answers, and none is invented: where Quorate has nothing that fits, a
//! field has its zero. The one alarm is that of room for keys, which ends by itself when there is some again. Left out on purpose: that of
//! damage, which nothing here raises (a replica whose state differs from its majority's stops itself), and downgrades.

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, DowngradeRequest, ResponseHeader, StatusResponse,
};
use quorate_replica::KvSpace;
use quorate_types::{Index, NodeId};

use super::{Declined, Invalid, signed};
use crate::group::Progress;

/// The release of etcd whose interface this is: its clients compare it with the one in which something came. Quorate's own
/// is shown by `quorate status`, by `/status.json`, and in a snapshot.
pub const ETCD_RELEASE: &str = "3.5.33";

/// How a replica is.
pub(crate) fn status(header: ResponseHeader, space: &KvSpace, progress: Progress) -> StatusResponse {
    let index = |index: Option<Index>| index.map_or(0, |index| index.0);
    // In memory nothing is free between rows, so that what is allocated is in use.
    let bytes = signed(space.taken_bytes);
    let no_leader = progress
        .leader
        .is_none()
        .then(|| "etcdserver: no leader".to_owned());
    // As etcd writes an alarm, down to the space at its end.
    let alarm = space
        .is_full()
        .then(|| format!("memberID:{} alarm:NOSPACE ", header.member_id));
    StatusResponse {
        version: ETCD_RELEASE.to_owned(),
        db_size: bytes,
        db_size_in_use: bytes,
        leader: progress.leader.map_or(0, |leader| leader.0),
        raft_index: index(progress.committed),
        raft_term: header.raft_term,
        raft_applied_index: index(progress.applied),
        errors: no_leader.into_iter().chain(alarm).chain(progress.fault).collect(),
        db_size_quota: signed(space.quota_bytes),
        is_learner: progress.is_learner,
        header: Some(header),
        ..StatusResponse::default()
    }
}

/// The alarms of `member` that a request is about. None is silenced while its reason lasts.
pub(crate) fn alarms(
    request: &AlarmRequest,
    member: NodeId,
    space: &KvSpace,
) -> Result<Vec<AlarmMember>, Declined> {
    let no_space = AlarmMember {
        member_id: member.0,
        alarm: AlarmType::Nospace.into(),
    };
    match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Get) => Ok(Vec::from_iter(space.is_full().then_some(no_space))),
        Ok(AlarmAction::Deactivate) => Ok(Vec::new()),
        // etcd, too, raises nothing then.
        Ok(AlarmAction::Activate) if request.alarm == i32::from(AlarmType::None) => Ok(Vec::new()),
        Ok(AlarmAction::Activate) => Err(Declined::AlarmsNotRaised),
        Err(_) => Err(Declined::UnknownMethod),
    }
}

/// Why there is no downgrade.
pub(crate) fn downgrade(request: &DowngradeRequest) -> Result<Declined, Invalid> {
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate | DowngradeAction::Enable) => Err(match is_release(&request.version) {
            true => Invalid::DowngradeTarget,
            false => Invalid::DowngradeFormat,
        }),
        Ok(DowngradeAction::Cancel) => Ok(Declined::NoDowngrade),
        Err(_) => Ok(Declined::UnknownMethod),
    }
}

/// `3.4`, `3.4.7` or `3.4.7-rc.0+build`.
fn is_release(version: &str) -> bool {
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
    use super::*;

    const ROOM: KvSpace = KvSpace {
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
    fn a_status_has_the_replicas_own_figures() {
        let progress = Progress {
            leader: Some(NodeId(1)),
            leads: false,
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
        assert_eq!(status(header(), &ROOM, progress), want);
        let faulty = Progress {
            fault: Some("the disk failed".to_owned()),
            ..Progress::default()
        };
        let told = status(header(), &FULL, faulty);
        assert_eq!(
            told.errors,
            [
                "etcdserver: no leader",
                "memberID:2 alarm:NOSPACE ",
                "the disk failed"
            ]
        );
        assert_eq!((told.leader, told.raft_index, told.raft_applied_index), (0, 0, 0));
        let huge = KvSpace {
            taken_bytes: u64::MAX,
            quota_bytes: u64::MAX,
        };
        assert_eq!(status(header(), &huge, Progress::default()).db_size, i64::MAX);
    }

    #[test]
    fn the_one_alarm_is_of_room() {
        let (get, activate, deactivate) = (0, 1, 2);
        let (none, no_space, corrupt) = (0, 1, 2);
        let cases = [
            (get, none, Ok(vec![])),
            (get, corrupt, Ok(vec![])),
            (get, 77, Ok(vec![])),
            (activate, none, Ok(vec![])),
            (activate, no_space, Err(Declined::AlarmsNotRaised)),
            (activate, corrupt, Err(Declined::AlarmsNotRaised)),
            (activate, 77, Err(Declined::AlarmsNotRaised)),
            (deactivate, none, Ok(vec![])),
            (deactivate, no_space, Ok(vec![])),
            (3, none, Err(Declined::UnknownMethod)),
            (-1, none, Err(Declined::UnknownMethod)),
        ];
        for (action, alarm, want) in cases {
            let request = AlarmRequest {
                action,
                member_id: u64::MAX,
                alarm,
            };
            assert_eq!(alarms(&request, NodeId(2), &ROOM), want, "{request:?}");
            let raised = AlarmMember {
                member_id: 2,
                alarm: no_space,
            };
            let want = match action == get {
                true => Ok(vec![raised]),
                false => want,
            };
            assert_eq!(alarms(&request, NodeId(2), &FULL), want, "{request:?}, full");
        }
    }

    #[test]
    fn there_is_no_way_back() {
        let (validate, enable, cancel) = (0, 1, 2);
        let cases = [
            (validate, "3.4", Err(Invalid::DowngradeTarget)),
            (enable, "3.4", Err(Invalid::DowngradeTarget)),
            (validate, "3.4.7", Err(Invalid::DowngradeTarget)),
            (validate, "3.4.7-rc.0+x", Err(Invalid::DowngradeTarget)),
            (validate, "", Err(Invalid::DowngradeFormat)),
            (validate, "3", Err(Invalid::DowngradeFormat)),
            (validate, "3.4-rc.0", Err(Invalid::DowngradeFormat)),
            (validate, "3.4.7.1", Err(Invalid::DowngradeFormat)),
            (enable, "v3.4", Err(Invalid::DowngradeFormat)),
            (enable, "3.+4", Err(Invalid::DowngradeFormat)),
            (enable, "3.99999999999999999999", Err(Invalid::DowngradeFormat)),
            (cancel, "", Ok(Declined::NoDowngrade)),
            (3, "3.4", Ok(Declined::UnknownMethod)),
        ];
        for (action, version, want) in cases {
            let request = DowngradeRequest {
                action,
                version: version.to_owned(),
            };
            assert_eq!(downgrade(&request), want, "{request:?}");
        }
    }
}
