//! Applies changes to etcd's users and roles.
//!
//! The rules are etcd's. Authentication can be enabled only if the user `root` exists and has the role
//! `root`. While it is enabled, neither can be deleted, and that role cannot be revoked from that user. Each
//! change increments the auth revision, except for enabling authentication and setting the key that signs
//! auth tokens. No change affects the revision of the keys.
//!
//! The parent module checks permissions when it applies a command, because they may have changed since the
//! command was proposed. The API layer checks passwords and tokens.

use quorate_types::limits::{
    KV_AUTH_NAME_BYTES_MAX, KV_PERMISSION_BYTES_PER_ROLE_MAX, KV_PERMISSIONS_PER_ROLE_MAX, KV_ROLES_MAX,
    KV_ROLES_PER_USER_MAX, KV_USERS_MAX,
};

use crate::auth::row::{KvPassword, KvPermission, KvSigningKey, KvUser};
use crate::auth::{AuthWrite, KV_ROOT, KvAuth, is_valid_signing_key};
use crate::command::{KvAuthChange, KvReply};
use crate::rejection::{KvAuthError, KvRejection};
use crate::store::KvStore;

pub(crate) fn change(store: &mut KvStore, change: &KvAuthChange) -> Result<KvReply, KvRejection> {
    let writes = writes_for(store.auth(), change)?;

    if !writes.is_empty() {
        store.write_auth(writes);
    }
    Ok(KvReply::AuthChanged {
        revision: store.revision(),
    })
}

/// Returns the writes that a change needs, or none if it is already in effect.
fn writes_for(auth: &KvAuth, change: &KvAuthChange) -> Result<Vec<AuthWrite>, KvAuthError> {
    match change {
        KvAuthChange::Enable { signing_key } => enable(auth, signing_key),
        KvAuthChange::InitSigningKey { signing_key } => init_signing_key(auth, signing_key),
        KvAuthChange::Disable => Ok(disable(auth)),
        KvAuthChange::AddUser {
            name,
            no_password,
            password,
        } => add_user(auth, name, *no_password, password.as_ref()),
        KvAuthChange::DeleteUser { name } => delete_user(auth, name),
        KvAuthChange::ChangePassword { name, password } => change_password(auth, name, password.as_ref()),
        KvAuthChange::GrantRole { user, role } => grant_role(auth, user, role),
        KvAuthChange::RevokeRole { user, role } => revoke_role(auth, user, role),
        KvAuthChange::AddRole { name } => add_role(auth, name),
        KvAuthChange::DeleteRole { name } => delete_role(auth, name),
        KvAuthChange::GrantPermission { role, permission } => {
            grant_permission(auth, role, permission.as_ref())
        }
        KvAuthChange::RevokePermission { role, key, range_end } => {
            revoke_permission(auth, role, key, range_end)
        }
    }
}

fn with_next_revision(auth: &KvAuth, writes: impl IntoIterator<Item = AuthWrite>) -> Vec<AuthWrite> {
    let mut settings = auth.settings().clone();
    settings.revision += 1;
    std::iter::once(AuthWrite::Settings(settings))
        .chain(writes)
        .collect()
}

fn user<'a>(auth: &'a KvAuth, name: &str) -> Result<&'a KvUser, KvAuthError> {
    auth.user(name).ok_or(KvAuthError::UserNotFound)
}

fn role<'a>(auth: &'a KvAuth, name: &str) -> Result<&'a [KvPermission], KvAuthError> {
    auth.role(name).ok_or(KvAuthError::RoleNotFound)
}

/// Checks the limits on the number of users or roles, and on the length of the new name.
fn check_limits(name: &str, len: usize, max: usize) -> Result<(), KvAuthError> {
    if len < max && name.len() <= KV_AUTH_NAME_BYTES_MAX {
        Ok(())
    } else {
        Err(KvAuthError::Limit)
    }
}

/// While authentication is enabled, rejects deleting the root user or role, or revoking that role from that
/// user, because it would lock out the administrator.
fn protect_root(auth: &KvAuth, names: &[&str]) -> Result<(), KvAuthError> {
    if auth.is_on() && names.iter().all(|name| *name == KV_ROOT) {
        Err(KvAuthError::InvalidManagement)
    } else {
        Ok(())
    }
}

fn enable(auth: &KvAuth, signing_key: &KvSigningKey) -> Result<Vec<AuthWrite>, KvAuthError> {
    if auth.is_on() {
        return Ok(Vec::new());
    }
    let root = auth.user(KV_ROOT).ok_or(KvAuthError::RootUserNotFound)?;
    if !root.has_role(KV_ROOT) {
        return Err(KvAuthError::RootRoleNotGranted);
    }
    // This is only a safeguard, because replicas propose only valid signing keys.
    if !is_valid_signing_key(signing_key) {
        return Err(KvAuthError::InvalidManagement);
    }
    let mut settings = auth.settings().clone();
    settings.is_on = true;
    settings.signing_key = Some(signing_key.clone());
    settings.enabled_at_revision = settings.revision;
    Ok(vec![AuthWrite::Settings(settings)])
}

fn init_signing_key(auth: &KvAuth, signing_key: &KvSigningKey) -> Result<Vec<AuthWrite>, KvAuthError> {
    if auth.signing_key().is_some() {
        return Ok(Vec::new());
    }
    if !is_valid_signing_key(signing_key) {
        return Err(KvAuthError::InvalidManagement);
    }
    let mut settings = auth.settings().clone();
    settings.signing_key = Some(signing_key.clone());
    Ok(vec![AuthWrite::Settings(settings)])
}

fn disable(auth: &KvAuth) -> Vec<AuthWrite> {
    if !auth.is_on() {
        return Vec::new();
    }
    let mut settings = auth.settings().clone();
    settings.is_on = false;
    settings.revision += 1;
    vec![AuthWrite::Settings(settings)]
}

fn add_user(
    auth: &KvAuth,
    name: &str,
    no_password: bool,
    password: Option<&KvPassword>,
) -> Result<Vec<AuthWrite>, KvAuthError> {
    if name.is_empty() {
        return Err(KvAuthError::UserEmpty);
    }
    if auth.user(name).is_some() {
        return Err(KvAuthError::UserExists);
    }
    check_limits(name, auth.user_count(), KV_USERS_MAX)?;
    let added = KvUser {
        no_password,
        password: password.cloned().filter(|_| !no_password),
        tokens_valid_from_revision: auth.revision() + 1,
        ..KvUser::default()
    };
    let write = AuthWrite::User(name.to_owned(), Some(added));
    Ok(with_next_revision(auth, [write]))
}

fn delete_user(auth: &KvAuth, name: &str) -> Result<Vec<AuthWrite>, KvAuthError> {
    protect_root(auth, &[name])?;
    user(auth, name)?;
    Ok(with_next_revision(auth, [AuthWrite::User(name.to_owned(), None)]))
}

fn change_password(
    auth: &KvAuth,
    name: &str,
    password: Option<&KvPassword>,
) -> Result<Vec<AuthWrite>, KvAuthError> {
    let mut changed = user(auth, name)?.clone();
    changed.password = password.cloned().filter(|_| !changed.no_password);
    changed.tokens_valid_from_revision = auth.revision() + 1;
    let write = AuthWrite::User(name.to_owned(), Some(changed));
    Ok(with_next_revision(auth, [write]))
}

fn grant_role(auth: &KvAuth, name: &str, granted: &str) -> Result<Vec<AuthWrite>, KvAuthError> {
    let mut changed = user(auth, name)?.clone();
    // The root role need not have been created, because it implicitly has every permission.
    if granted != KV_ROOT {
        role(auth, granted)?;
    }
    let Err(index) = changed
        .roles
        .binary_search_by(|existing| existing[..].cmp(granted))
    else {
        return Ok(Vec::new());
    };
    if changed.roles.len() >= KV_ROLES_PER_USER_MAX {
        return Err(KvAuthError::Limit);
    }
    changed.roles.insert(index, granted.to_owned());
    let write = AuthWrite::User(name.to_owned(), Some(changed));
    Ok(with_next_revision(auth, [write]))
}

fn revoke_role(auth: &KvAuth, name: &str, revoked: &str) -> Result<Vec<AuthWrite>, KvAuthError> {
    protect_root(auth, &[name, revoked])?;
    let changed = without_role(user(auth, name)?, revoked).ok_or(KvAuthError::RoleNotGranted)?;
    let write = AuthWrite::User(name.to_owned(), Some(changed));
    Ok(with_next_revision(auth, [write]))
}

fn without_role(user: &KvUser, role: &str) -> Option<KvUser> {
    let mut changed = user.clone();
    changed.roles.retain(|existing| existing != role);
    (changed.roles.len() < user.roles.len()).then_some(changed)
}

fn add_role(auth: &KvAuth, name: &str) -> Result<Vec<AuthWrite>, KvAuthError> {
    if name.is_empty() {
        return Err(KvAuthError::RoleEmpty);
    }
    if auth.role(name).is_some() {
        return Err(KvAuthError::RoleExists);
    }
    check_limits(name, auth.role_count(), KV_ROLES_MAX)?;
    let write = AuthWrite::Role(name.to_owned(), Some(Vec::new()));
    Ok(with_next_revision(auth, [write]))
}

fn delete_role(auth: &KvAuth, name: &str) -> Result<Vec<AuthWrite>, KvAuthError> {
    protect_root(auth, &[name])?;
    role(auth, name)?;
    let user_writes = auth.users().filter_map(|(user, existing)| {
        let changed = without_role(existing, name)?;
        Some(AuthWrite::User(user.to_owned(), Some(changed)))
    });
    let deletion = AuthWrite::Role(name.to_owned(), None);
    Ok(with_next_revision(
        auth,
        std::iter::once(deletion).chain(user_writes),
    ))
}

fn grant_permission(
    auth: &KvAuth,
    name: &str,
    permission: Option<&KvPermission>,
) -> Result<Vec<AuthWrite>, KvAuthError> {
    let granted = permission.ok_or(KvAuthError::PermissionNotGiven)?;
    if !is_valid_range(granted) {
        return Err(KvAuthError::InvalidManagement);
    }
    let mut permissions = role(auth, name)?.to_vec();
    let existing = permissions
        .iter_mut()
        .find(|item| item.is_for_range(&granted.key, &granted.range_end));
    match existing {
        Some(existing) => existing.access = granted.access,
        None => {
            let bytes = |item: &KvPermission| item.key.len() + item.range_end.len();
            let total_bytes: usize = permissions.iter().map(bytes).sum();
            let is_too_large = total_bytes + bytes(granted) > KV_PERMISSION_BYTES_PER_ROLE_MAX;
            if permissions.len() >= KV_PERMISSIONS_PER_ROLE_MAX || is_too_large {
                return Err(KvAuthError::Limit);
            }
            let index = permissions.partition_point(|item| item.key <= granted.key);
            permissions.insert(index, granted.clone());
        }
    }
    let write = AuthWrite::Role(name.to_owned(), Some(permissions));
    Ok(with_next_revision(auth, [write]))
}

/// Whether the permission covers at least one key.
fn is_valid_range(permission: &KvPermission) -> bool {
    let KvPermission { key, range_end, .. } = permission;
    let has_valid_end = matches!(&range_end[..], [] | [0]) || key < range_end;
    !key.is_empty() && has_valid_end
}

fn revoke_permission(
    auth: &KvAuth,
    name: &str,
    key: &[u8],
    range_end: &[u8],
) -> Result<Vec<AuthWrite>, KvAuthError> {
    let existing = role(auth, name)?;
    let mut permissions = existing.to_vec();
    permissions.retain(|item| !item.is_for_range(key, range_end));
    if permissions.len() == existing.len() {
        return Err(KvAuthError::PermissionNotGranted);
    }
    let write = AuthWrite::Role(name.to_owned(), Some(permissions));
    Ok(with_next_revision(auth, [write]))
}
