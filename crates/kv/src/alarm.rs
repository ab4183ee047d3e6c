//! Alarms of the etcd API. A client raises and clears them, and they block writes in log order, as in etcd.

use quorate_format::v1;
use quorate_state::{Rows, Table, TableTag, coded_enum, stored_row, stored_struct};

/// One row for all alarms, so that checking a write against them costs one lookup.
pub(crate) const ALARMS: Table<(), Alarms> = Table::new(TableTag::KvAlarms);

coded_enum! {
    /// The kind of an alarm, with etcd's number and name.
    KvAlarmKind {
        NoSpace = 1 => "NOSPACE",
        Corrupt = 2 => "CORRUPT",
    }
}

/// An alarm of the etcd API. It affects the whole cluster, whichever member it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KvAlarm {
    /// The kind, which decides what the alarm blocks.
    pub kind: KvAlarmKind,
    /// The member id that the client gave. As in etcd, it need not exist.
    pub member: u64,
}

stored_struct! {
    KvAlarm <=> v1::KvAlarm { kind, member }
}

pub(crate) struct Alarms {
    pub(crate) alarms: Vec<KvAlarm>,
}

stored_row! {
    Alarms <=> v1::KvAlarmsRow { alarms }
    key () = () => [];
}

/// The active alarms, in ascending order.
pub fn active_alarms(rows: &impl Rows) -> Vec<KvAlarm> {
    ALARMS.get(rows, ()).map_or_else(Vec::new, |row| row.alarms)
}
