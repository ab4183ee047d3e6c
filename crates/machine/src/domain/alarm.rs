//! Alarms of the etcd API. A client raises and clears them, and they block writes in log order, as in etcd.

use quorate_format::v1;
use quorate_types::limits::KV_ALARMS_MAX;

use crate::codes::codes;
use crate::command::Command;
use crate::refusal::{ParameterRule, Refusal};
use crate::reply::Reply;
use crate::stored::{Stored, stored_struct};
use crate::table::{Rows, Table, TableTag, Value};
use crate::txn::Txn;

/// One row for all alarms, so that a write pays for one lookup.
const ALARMS: Table<(), Vec<KvAlarm>> = Table::new(TableTag::KvAlarms);

codes! {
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

impl Value<()> for Vec<KvAlarm> {
    fn encode(&self) -> Vec<u8> {
        let alarms = self.to_stored();
        prost::Message::encode_to_vec(&v1::KvAlarmsRow { alarms })
    }

    fn decode((): (), bytes: &[u8]) -> Option<Self> {
        let row: v1::KvAlarmsRow = prost::Message::decode(bytes).ok()?;
        Self::from_stored(row.alarms).ok()
    }
}

/// The active alarms, in ascending order.
pub(crate) fn active(rows: &impl Rows) -> Vec<KvAlarm> {
    ALARMS.get(rows, ()).unwrap_or_default()
}

/// Whether a row of this table is valid.
pub(crate) fn check(key: &[u8], value: &[u8]) -> bool {
    ALARMS.decode(key, value).is_some_and(|alarms| alarms.is_sorted())
}

/// Rejects a command that an active alarm blocks. Leases still expire, so that dead clients lose their locks.
pub(crate) fn permit(rows: &impl Rows, command: &Command) -> Result<(), Refusal> {
    if !matches!(
        command,
        Command::Kv(_)
            | Command::CompactKv { .. }
            | Command::GrantKvLease { .. }
            | Command::RevokeKvLease { .. }
    ) {
        return Ok(());
    }
    match active(rows).last().map(|alarm| alarm.kind) {
        Some(kind) if kind == KvAlarmKind::Corrupt || command.grows_kv() => Err(Refusal::KvAlarm { kind }),
        _ => Ok(()),
    }
}

/// Raises or clears an alarm.
pub(crate) fn set(txn: &mut Txn<'_>, alarm: KvAlarm, raise: bool) -> Result<Reply, Refusal> {
    let mut alarms = active(txn);
    let found = alarms.binary_search(&alarm);
    match (found, raise) {
        (Err(_), true) if alarms.len() >= KV_ALARMS_MAX => {
            let max = KV_ALARMS_MAX as u64;
            return Err(Refusal::parameter("alarms", ParameterRule::TooMany { max }));
        }
        (Err(index), true) => {
            alarms.insert(index, alarm);
            ALARMS.put(txn, (), &alarms);
        }
        (Ok(_), false) if alarms.len() == 1 => ALARMS.delete(txn, ()),
        (Ok(index), false) => {
            alarms.remove(index);
            ALARMS.put(txn, (), &alarms);
        }
        (Ok(_), true) | (Err(_), false) => {}
    }
    Ok(Reply::KvAlarmSet {
        was_active: found.is_ok(),
    })
}

#[cfg(test)]
mod tests {
    use super::KvAlarmKind::{Corrupt, NoSpace};
    use super::*;
    use crate::feature::ETCD_OPERATIONS;
    use crate::fixture::{Log, create};
    use crate::{KvDelete, KvOp, KvPut, KvTxn};

    fn log() -> Log {
        let mut log = Log::new();
        let level = ETCD_OPERATIONS;
        assert!(log.apply(&Command::RaiseFeatureLevel { level }).is_ok());
        log
    }

    fn set(kind: KvAlarmKind, member: u64, active: bool) -> Command {
        let alarm = KvAlarm { kind, member };
        Command::SetKvAlarm { alarm, active }
    }

    /// The names of the commands that an alarm blocks.
    fn blocked(log: &mut Log) -> Vec<&'static str> {
        let txn = |op| {
            Command::Kv(KvTxn {
                success: vec![op],
                ..KvTxn::default()
            })
        };
        let put = KvPut {
            key: "k".into(),
            ..KvPut::default()
        };
        let delete = KvDelete {
            key: "k".into(),
            ..KvDelete::default()
        };
        let commands = [
            ("put", txn(KvOp::Put(put))),
            ("grant", Command::GrantKvLease { lease: 1, ttl_s: 5 }),
            ("delete", txn(KvOp::Delete(delete))),
            ("revoke", Command::RevokeKvLease { lease: 1 }),
            ("compact", Command::CompactKv { revision: 1 }),
            ("expire", Command::ExpireKvLeases { grants: Vec::new() }),
            ("catalog", create("books")),
        ];
        let blocked = commands
            .into_iter()
            .filter(|(_, command)| matches!(log.apply(command), Err(Refusal::KvAlarm { .. })));
        blocked.map(|(name, _)| name).collect()
    }

    #[test]
    fn alarms_block_writes_until_the_last_one_is_cleared() {
        let mut log = log();
        let growth = &["put", "grant"][..];
        let writes = &["put", "grant", "delete", "revoke", "compact"][..];
        let steps = [
            (set(NoSpace, 1, false), false, &[][..]),
            (set(NoSpace, 1, true), false, growth),
            (set(NoSpace, 1, true), true, growth),
            (set(Corrupt, 0, true), false, writes),
            (set(NoSpace, 2, true), false, writes),
            (set(Corrupt, 0, false), true, growth),
            (set(NoSpace, 1, false), true, growth),
            (set(NoSpace, 2, false), true, &[][..]),
        ];
        for (command, was_active, want) in steps {
            assert_eq!(log.apply(&command), Ok(Reply::KvAlarmSet { was_active }));
            assert_eq!(blocked(&mut log), want, "after {command:?}");
        }
        assert!(log.machine.image().kv_alarms().is_empty());
    }

    #[test]
    fn alarms_are_bounded_and_need_their_feature_level() {
        let command = set(NoSpace, u64::MAX, true);
        let mut old = Log::new();
        let too_low = Refusal::FeatureLevel { needs: 9, has: 1 };
        assert_eq!(old.machine.image().supports(&command), Err(too_low.clone()));
        assert_eq!(old.apply(&command), Err(too_low));

        let mut log = log();
        for member in 0..KV_ALARMS_MAX as u64 {
            assert!(log.apply(&set(NoSpace, member, true)).is_ok());
        }
        assert!(log.apply(&command).is_err());
        assert_eq!(log.machine.image().kv_alarms().len(), KV_ALARMS_MAX);
    }
}
