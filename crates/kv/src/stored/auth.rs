//! The stored form of changes to users and roles.
//!
//! Decoding returns `None` for an invalid change, or one that a newer release wrote.

use quorate_format::v1;
use quorate_format::v1::kv_auth_change::Change as StoredChange;
use quorate_state::stored_with;

use crate::auth::row::{KvPassword, KvPermission, KvSecret};
use crate::command::KvAuthChange;

stored_with! {
    KvAuthChange => v1::KvAuthChange, "a change of users", |change| auth_to_stored(change.clone()), auth_from_stored;
}

fn auth_to_stored(change: KvAuthChange) -> v1::KvAuthChange {
    let password = |password: Option<KvPassword>| password.as_ref().map(KvPassword::to_wire);
    let change = match change {
        KvAuthChange::Enable { secret } => StoredChange::Enable(v1::EnableKvAuth { secret: secret.0 }),
        KvAuthChange::InitSecret { secret } => StoredChange::InitSecret(secret.0),
        KvAuthChange::Disable => StoredChange::Disable(v1::DisableKvAuth {}),
        KvAuthChange::AddUser {
            name,
            no_password,
            password: given,
        } => StoredChange::AddUser(v1::AddKvUser {
            name,
            no_password,
            password: password(given),
        }),
        KvAuthChange::DeleteUser { name } => StoredChange::DeleteUser(name),
        KvAuthChange::ChangePassword {
            name,
            password: given,
        } => StoredChange::ChangePassword(v1::ChangeKvPassword {
            name,
            password: password(given),
        }),
        KvAuthChange::GrantRole { user, role } => StoredChange::GrantRole(v1::KvMembership { user, role }),
        KvAuthChange::RevokeRole { user, role } => StoredChange::RevokeRole(v1::KvMembership { user, role }),
        KvAuthChange::AddRole { name } => StoredChange::AddRole(name),
        KvAuthChange::DeleteRole { name } => StoredChange::DeleteRole(name),
        KvAuthChange::GrantPermission { role, permission } => {
            StoredChange::GrantPermission(v1::GrantKvPermission {
                role,
                permission: permission.as_ref().map(KvPermission::to_wire),
            })
        }
        KvAuthChange::RevokePermission { role, key, range_end } => {
            StoredChange::RevokePermission(v1::RevokeKvPermission { role, key, range_end })
        }
    };
    v1::KvAuthChange { change: Some(change) }
}

fn auth_from_stored(change: v1::KvAuthChange) -> Option<KvAuthChange> {
    let password = |password: Option<v1::KvPassword>| match password {
        Some(password) => KvPassword::from_wire(password).map(Some),
        None => Some(None),
    };
    Some(match change.change? {
        StoredChange::Enable(v1::EnableKvAuth { secret }) => KvAuthChange::Enable {
            secret: KvSecret(secret),
        },
        StoredChange::InitSecret(secret) => KvAuthChange::InitSecret {
            secret: KvSecret(secret),
        },
        StoredChange::Disable(v1::DisableKvAuth {}) => KvAuthChange::Disable,
        StoredChange::AddUser(add) => KvAuthChange::AddUser {
            name: add.name,
            no_password: add.no_password,
            password: password(add.password)?,
        },
        StoredChange::DeleteUser(name) => KvAuthChange::DeleteUser { name },
        StoredChange::ChangePassword(change) => KvAuthChange::ChangePassword {
            name: change.name,
            password: password(change.password)?,
        },
        StoredChange::GrantRole(v1::KvMembership { user, role }) => KvAuthChange::GrantRole { user, role },
        StoredChange::RevokeRole(v1::KvMembership { user, role }) => KvAuthChange::RevokeRole { user, role },
        StoredChange::AddRole(name) => KvAuthChange::AddRole { name },
        StoredChange::DeleteRole(name) => KvAuthChange::DeleteRole { name },
        StoredChange::GrantPermission(grant) => KvAuthChange::GrantPermission {
            role: grant.role,
            permission: match grant.permission {
                Some(permission) => Some(KvPermission::from_wire(permission)?),
                None => None,
            },
        },
        StoredChange::RevokePermission(revoke) => KvAuthChange::RevokePermission {
            role: revoke.role,
            key: revoke.key,
            range_end: revoke.range_end,
        },
    })
}
