//! The records that etcd stores in its buckets, decoded and checked.

use bytes::Bytes;
use prost::Message;
use quorate_kv::{KvAccess, KvPassword, KvPermission, KvUser};
use quorate_state::Row;
use quorate_types::Revision;
use quorate_types::limits::{KV_BCRYPT_COST_MAX, KV_LEASE_TTL_S_MAX, KV_RESTORED_REVISION_MAX};

use crate::error::{ImportError, damaged};
use crate::messages::{KeyValue, Lease, Permission, Role, User};

/// Parses a big-endian revision number of 8 bytes, and checks its upper limit.
pub(crate) fn revision_number(bytes: &[u8]) -> Result<u64, ImportError> {
    let number = bytes.try_into().ok().map(u64::from_be_bytes);
    number
        .filter(|number| *number <= KV_RESTORED_REVISION_MAX)
        .ok_or_else(|| damaged("a revision is invalid"))
}

/// Parses etcd's `REVISION_SUBREVISION[t]`. Returns the revision, and whether `t` marks a deletion.
pub(crate) fn revision(bytes: &[u8]) -> Result<(Revision, bool), ImportError> {
    match (bytes.get(8), bytes.get(17..)) {
        (Some(b'_'), Some(mark @ ([] | [b't']))) => {
            Ok((Revision(revision_number(&bytes[..8])?), !mark.is_empty()))
        }
        _ => Err(damaged("a revision is invalid")),
    }
}

/// Decodes a key and its new value with metadata, which is `None` for a deletion.
pub(crate) fn change(
    revision: Revision,
    is_deletion: bool,
    record: &[u8],
) -> Result<(Bytes, Option<Row>), ImportError> {
    let invalid = || damaged(format!("a key at revision {revision} is invalid"));
    let stored = KeyValue::decode(record).map_err(|_| invalid())?;
    let is_consistent = stored.mod_revision == revision.0
        && (1..=revision.0).contains(&stored.create_revision)
        && stored.version >= 1;
    if stored.key.is_empty() || !(is_deletion || is_consistent) {
        return Err(invalid());
    }
    let row = Row {
        value: stored.value.into(),
        create_revision: Revision(stored.create_revision),
        mod_revision: revision,
        version: stored.version.cast_unsigned(),
        lease: stored.lease,
    };
    Ok((stored.key.into(), (!is_deletion).then_some(row)))
}

/// A lease's id and its TTL in seconds.
pub(crate) fn lease(key: &[u8], record: &[u8]) -> Result<(i64, u64), ImportError> {
    let stored = Lease::decode(record).ok();
    let stored = stored.filter(|lease| lease.id != 0 && lease.id.to_be_bytes() == key);
    let stored = stored.ok_or_else(|| damaged("a lease is invalid"))?;
    let ttl_s = u64::try_from(stored.ttl_s).unwrap_or(0);
    Ok((stored.id, ttl_s.clamp(1, KV_LEASE_TTL_S_MAX)))
}

pub(crate) fn user(key: &[u8], record: &[u8]) -> Result<(String, KvUser), ImportError> {
    let stored = User::decode(record).ok();
    let stored = stored.filter(|user| user.name.as_bytes() == key);
    let mut stored = stored.ok_or_else(|| damaged("a user is invalid"))?;
    let no_password = stored.options.is_some_and(|options| options.no_password);
    // etcd stores any bytes as a hash. If they are not a valid hash, no password matches, as in etcd.
    let password = KvPassword::bcrypt(&stored.password).filter(|_| !no_password);
    let cost = password.as_ref().map_or(0, |password| password.rounds);
    if cost > KV_BCRYPT_COST_MAX {
        let user = stored.name;
        return Err(ImportError::BcryptCost { user, cost });
    }
    stored.roles.sort_unstable();
    stored.roles.dedup();
    let user = KvUser {
        no_password,
        password,
        roles: stored.roles,
        ..KvUser::default()
    };
    Ok((stored.name, user))
}

pub(crate) fn role(key: &[u8], record: &[u8]) -> Result<(String, Vec<KvPermission>), ImportError> {
    let stored = Role::decode(record).ok();
    let stored = stored.filter(|role| role.name.as_bytes() == key);
    let stored = stored.ok_or_else(|| damaged("a role is invalid"))?;
    let convert = |permission: Permission| {
        Some(KvPermission {
            access: match permission.access {
                0 => KvAccess::Read,
                1 => KvAccess::Write,
                2 => KvAccess::ReadWrite,
                // etcd stores other numbers too, and they permit nothing.
                _ => return None,
            },
            key: permission.key.into(),
            range_end: permission.range_end.into(),
        })
    };
    let mut permissions: Vec<_> = stored.permissions.into_iter().filter_map(convert).collect();
    permissions.sort_by(|a, b| a.key.cmp(&b.key));
    Ok((stored.name, permissions))
}
