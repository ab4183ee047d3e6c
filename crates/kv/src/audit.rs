//! Checks the etcd store's metadata rows: alarms, and pending members (added, but not started yet).

use quorate_state::{Inconsistency, Metadata};

use crate::alarm::ALARMS;
use crate::pending_member::PENDING_MEMBERS;

/// Checks that these rows decode, that the alarms are sorted, and that the members' ids were allocated.
pub fn audit_rows(metadata: &Metadata) -> Result<(), Inconsistency> {
    let unreadable = |key: &[u8], value: &[u8]| Inconsistency::Row {
        key: key.to_vec(),
        len: value.len(),
    };
    for (key, value) in metadata.rows.scan(ALARMS.table_prefix(), None) {
        let row = ALARMS.decode(&key, value).filter(|row| row.alarms.is_sorted());
        row.ok_or_else(|| unreadable(&key, value))?;
    }
    for (key, value) in metadata.rows.scan(PENDING_MEMBERS.table_prefix(), None) {
        let member = PENDING_MEMBERS
            .decode(&key, value)
            .ok_or_else(|| unreadable(&key, value))?;
        let node_id = member.node.0;
        let is_allocated = node_id <= metadata.counters.last_id;
        if !is_allocated {
            return Err(Inconsistency::Counter { number: node_id });
        }
    }
    Ok(())
}
