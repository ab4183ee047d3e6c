//! Raises and clears alarms, and rejects the writes that they block.

use quorate_state::{Rows, Txn, check_count};
use quorate_types::limits::KV_ALARMS_MAX;

use crate::alarm::{self, ALARMS, Alarms, KvAlarm, KvAlarmKind};
use crate::command::{KvCommand, KvReply};
use crate::rejection::KvRejection;

/// Rejects a command that an active alarm blocks. Lease expiry, unlike a client's revoke, is never blocked,
/// so that dead clients lose their locks.
pub(crate) fn check_not_blocked(rows: &impl Rows, command: &KvCommand) -> Result<(), KvRejection> {
    if !matches!(
        command,
        KvCommand::Txn(_)
            | KvCommand::Compact { .. }
            | KvCommand::GrantLease { .. }
            | KvCommand::GrantFencedLease { .. }
            | KvCommand::RevokeLease { .. }
    ) {
        return Ok(());
    }
    // The alarms are sorted by kind, so CORRUPT, which blocks more than NOSPACE, comes last.
    match alarm::active_alarms(rows).last().map(|alarm| alarm.kind) {
        Some(kind) if kind == KvAlarmKind::Corrupt || command.grows_store() => {
            Err(KvRejection::Alarm { kind })
        }
        _ => Ok(()),
    }
}

pub(crate) fn raise_or_clear(txn: &mut Txn<'_>, alarm: KvAlarm, raise: bool) -> Result<KvReply, KvRejection> {
    let mut alarms = alarm::active_alarms(txn);
    let found = alarms.binary_search(&alarm);
    match (found, raise) {
        (Err(index), true) => {
            check_count("alarms", alarms.len() + 1, KV_ALARMS_MAX)?;
            alarms.insert(index, alarm);
            ALARMS.put(txn, (), &Alarms { alarms });
        }
        (Ok(_), false) if alarms.len() == 1 => ALARMS.delete(txn, ()),
        (Ok(index), false) => {
            alarms.remove(index);
            ALARMS.put(txn, (), &Alarms { alarms });
        }
        (Ok(_), true) | (Err(_), false) => {}
    }
    Ok(KvReply::AlarmSet {
        was_active: found.is_ok(),
    })
}
