//! Applies changes to etcd's users and roles.
//!
//! The rules are etcd's. Authentication can be enabled only if the user `root` exists and has the role
//! `root`. While it is enabled, neither can be deleted, and that role cannot be revoked from that user. Each
//! change increments the auth revision, except for enabling authentication and setting the secret that signs
//! auth tokens. No change affects the revision of the keys.
//!
//! Permissions are checked when a command is applied, in log order, because they may have changed since it
//! was proposed. The API layer checks passwords and tokens.

use quorate_types::limits::{
    KV_AUTH_NAME_BYTES_MAX, KV_PERMISSION_BYTES_PER_ROLE_MAX, KV_PERMISSIONS_PER_ROLE_MAX, KV_ROLES_MAX,
    KV_ROLES_PER_USER_MAX, KV_USERS_MAX,
};

use crate::auth::row::{KvPassword, KvPermission, KvSecret, KvUser};
use crate::auth::{AuthWrite, KV_ROOT, KvAuth, is_valid_secret};
use crate::command::{KvAuthChange, KvReply};
use crate::rejection::{KvAuthRule, KvRejection};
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
fn writes_for(auth: &KvAuth, change: &KvAuthChange) -> Result<Vec<AuthWrite>, KvAuthRule> {
    match change {
        KvAuthChange::Enable { secret } => enable(auth, secret),
        KvAuthChange::InitSecret { secret } => init_secret(auth, secret),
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

fn user<'a>(auth: &'a KvAuth, name: &str) -> Result<&'a KvUser, KvAuthRule> {
    auth.user(name).ok_or(KvAuthRule::UserNotFound)
}

fn role<'a>(auth: &'a KvAuth, name: &str) -> Result<&'a [KvPermission], KvAuthRule> {
    auth.role(name).ok_or(KvAuthRule::RoleNotFound)
}

/// Checks the limits on the number of users or roles, and on the length of the new name.
fn check_limits(name: &str, len: usize, max: usize) -> Result<(), KvAuthRule> {
    if len < max && name.len() <= KV_AUTH_NAME_BYTES_MAX {
        Ok(())
    } else {
        Err(KvAuthRule::Limit)
    }
}

/// Rejects a change to root while authentication is enabled, because it would lock out the administrator.
fn protect_root(auth: &KvAuth, names: &[&str]) -> Result<(), KvAuthRule> {
    if auth.is_on() && names.iter().all(|name| *name == KV_ROOT) {
        Err(KvAuthRule::InvalidManagement)
    } else {
        Ok(())
    }
}

fn enable(auth: &KvAuth, secret: &KvSecret) -> Result<Vec<AuthWrite>, KvAuthRule> {
    if auth.is_on() {
        return Ok(Vec::new());
    }
    let root = auth.user(KV_ROOT).ok_or(KvAuthRule::RootUserNotFound)?;
    if !root.has_role(KV_ROOT) {
        return Err(KvAuthRule::RootRoleNotGranted);
    }
    // This is only a safeguard, because replicas propose only valid secrets.
    if !is_valid_secret(secret) {
        return Err(KvAuthRule::InvalidManagement);
    }
    let mut settings = auth.settings().clone();
    settings.is_on = true;
    settings.secret = Some(secret.clone());
    settings.enabled_at = settings.revision;
    Ok(vec![AuthWrite::Settings(settings)])
}

fn init_secret(auth: &KvAuth, secret: &KvSecret) -> Result<Vec<AuthWrite>, KvAuthRule> {
    if auth.secret().is_some() {
        return Ok(Vec::new());
    }
    if !is_valid_secret(secret) {
        return Err(KvAuthRule::InvalidManagement);
    }
    let mut settings = auth.settings().clone();
    settings.secret = Some(secret.clone());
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
) -> Result<Vec<AuthWrite>, KvAuthRule> {
    if name.is_empty() {
        return Err(KvAuthRule::UserEmpty);
    }
    if auth.user(name).is_some() {
        return Err(KvAuthRule::UserExists);
    }
    check_limits(name, auth.users_len(), KV_USERS_MAX)?;
    let added = KvUser {
        no_password,
        password: password.cloned().filter(|_| !no_password),
        roles: Vec::new(),
        // Tokens that were issued before this auth revision are invalid for the user.
        since: auth.revision() + 1,
    };
    let write = AuthWrite::User(name.to_owned(), Some(added));
    Ok(with_next_revision(auth, [write]))
}

fn delete_user(auth: &KvAuth, name: &str) -> Result<Vec<AuthWrite>, KvAuthRule> {
    protect_root(auth, &[name])?;
    user(auth, name)?;
    Ok(with_next_revision(auth, [AuthWrite::User(name.to_owned(), None)]))
}

fn change_password(
    auth: &KvAuth,
    name: &str,
    password: Option<&KvPassword>,
) -> Result<Vec<AuthWrite>, KvAuthRule> {
    let mut changed = user(auth, name)?.clone();
    changed.password = password.cloned().filter(|_| !changed.no_password);
    changed.since = auth.revision() + 1;
    let write = AuthWrite::User(name.to_owned(), Some(changed));
    Ok(with_next_revision(auth, [write]))
}

fn grant_role(auth: &KvAuth, name: &str, granted: &str) -> Result<Vec<AuthWrite>, KvAuthRule> {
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
        return Err(KvAuthRule::Limit);
    }
    changed.roles.insert(index, granted.to_owned());
    let write = AuthWrite::User(name.to_owned(), Some(changed));
    Ok(with_next_revision(auth, [write]))
}

fn revoke_role(auth: &KvAuth, name: &str, revoked: &str) -> Result<Vec<AuthWrite>, KvAuthRule> {
    protect_root(auth, &[name, revoked])?;
    let changed = without_role(user(auth, name)?, revoked).ok_or(KvAuthRule::RoleNotGranted)?;
    let write = AuthWrite::User(name.to_owned(), Some(changed));
    Ok(with_next_revision(auth, [write]))
}

fn without_role(user: &KvUser, role: &str) -> Option<KvUser> {
    let mut changed = user.clone();
    changed.roles.retain(|existing| existing != role);
    (changed.roles.len() < user.roles.len()).then_some(changed)
}

fn add_role(auth: &KvAuth, name: &str) -> Result<Vec<AuthWrite>, KvAuthRule> {
    if name.is_empty() {
        return Err(KvAuthRule::RoleEmpty);
    }
    if auth.role(name).is_some() {
        return Err(KvAuthRule::RoleExists);
    }
    check_limits(name, auth.roles_len(), KV_ROLES_MAX)?;
    let write = AuthWrite::Role(name.to_owned(), Some(Vec::new()));
    Ok(with_next_revision(auth, [write]))
}

fn delete_role(auth: &KvAuth, name: &str) -> Result<Vec<AuthWrite>, KvAuthRule> {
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
) -> Result<Vec<AuthWrite>, KvAuthRule> {
    let granted = permission.ok_or(KvAuthRule::PermissionNotGiven)?;
    if !is_valid_range(granted) {
        return Err(KvAuthRule::InvalidManagement);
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
                return Err(KvAuthRule::Limit);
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
) -> Result<Vec<AuthWrite>, KvAuthRule> {
    let existing = role(auth, name)?;
    let mut permissions = existing.to_vec();
    permissions.retain(|item| !item.is_for_range(key, range_end));
    if permissions.len() == existing.len() {
        return Err(KvAuthRule::PermissionNotGranted);
    }
    let write = AuthWrite::Role(name.to_owned(), Some(permissions));
    Ok(with_next_revision(auth, [write]))
}
