//! Converts alarms to and from etcd's protobuf messages.
//!
//! Clients raise and clear replicated alarms. In addition, a replica lists `NOSPACE` for itself while its
//! quota is used up.

use quorate_api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use quorate_kv::{KvAlarm, KvAlarmKind};
use quorate_machine::StateImage;
use quorate_replica::KvSpace;
use quorate_types::NodeId;

/// The sorted alarms that the replica `member` reports, given its state (`image`) and its quota usage.
pub(crate) fn active_alarms(image: &StateImage, member: NodeId, space: &KvSpace) -> Vec<KvAlarm> {
    let mut alarms = image.kv_alarms();
    alarms.extend(space.is_full().then_some(KvAlarm {
        kind: KvAlarmKind::NoSpace,
        member: member.0,
    }));
    alarms.sort_unstable();
    alarms.dedup();
    alarms
}

/// The alarm that a request names; `None` for the type `NONE` and for unknown types.
pub(crate) fn from_request(request: &AlarmRequest) -> Option<KvAlarm> {
    let kind = match request.alarm() {
        AlarmType::None => return None,
        AlarmType::Nospace => KvAlarmKind::NoSpace,
        AlarmType::Corrupt => KvAlarmKind::Corrupt,
    };
    let member = request.member_id;
    Some(KvAlarm { kind, member })
}

pub(crate) fn to_proto(alarm: KvAlarm) -> AlarmMember {
    let kind = match alarm.kind {
        KvAlarmKind::NoSpace => AlarmType::Nospace,
        KvAlarmKind::Corrupt => AlarmType::Corrupt,
    };
    AlarmMember {
        member_id: alarm.member,
        alarm: kind.into(),
    }
}

/// An alarm as etcd prints it among a member's errors, with the trailing space.
pub(crate) fn error_text(alarm: &KvAlarm) -> String {
    match alarm.member {
        0 => format!("alarm:{} ", alarm.kind),
        member => format!("memberID:{member} alarm:{} ", alarm.kind),
    }
}
