//! etcd's users, roles and permissions.
//!
//! The rows are authoritative. A decoded view is updated with them, so that a permission check decodes
//! nothing. The `apply` module decides which changes are allowed. The API layer authenticates users, and
//! passes in a name and the auth revision at which the user logged in.
//!
//! As in etcd, the auth revision counts changes to users and roles. Writing a key or enabling authentication
//! does not increment it.

pub(crate) mod ranges;
pub(crate) mod row;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use imbl::OrdMap;
use quorate_format::v1;
use quorate_state::{History, Keyspace, KeyspaceTag, SharedRows, stored_struct};
use quorate_types::Revision;

use crate::rejection::KvAuthError;
use ranges::Ranges;
use row::{AuthSettings, KvAccess, KvPermission, KvSigningKey, KvUser, SIGNING_KEY_BYTES};

/// The name of the administrator, and of the role that has every permission.
pub const KV_ROOT: &str = "root";

const INITIAL_REVISION: Revision = Revision(1);

/// The first byte of a key identifies its table.
const SETTINGS: u8 = 1;
const USER: u8 = 2;
const ROLE: u8 = 3;

/// The users, the roles and the auth settings. Cloning is O(1).
#[derive(Debug, Clone)]
pub struct KvAuth {
    rows: Keyspace<SharedRows>,
    decoded: DecodedRows,
}

/// The decoded rows.
#[derive(Debug, Clone, PartialEq, Eq)]
struct DecodedRows {
    settings: AuthSettings,
    users: OrdMap<String, Arc<KvUser>>,
    roles: OrdMap<String, Arc<Role>>,
}

/// The first check that needs a role's ranges builds them, so that a series of grants does not sort them each time.
#[derive(Debug)]
struct Role {
    permissions: Vec<KvPermission>,
    read: OnceLock<Ranges>,
    write: OnceLock<Ranges>,
}

impl Role {
    fn new(permissions: Vec<KvPermission>) -> Self {
        Self {
            permissions,
            read: OnceLock::new(),
            write: OnceLock::new(),
        }
    }

    fn ranges(&self, access: KvAccess) -> &Ranges {
        let (ranges, access) = match access {
            KvAccess::Read => (&self.read, KvAccess::Read),
            KvAccess::Write | KvAccess::ReadWrite => (&self.write, KvAccess::Write),
        };
        ranges.get_or_init(|| {
            let all = self.permissions.iter();
            let matching = all.filter(|permission| permission.access.includes(access));
            Ranges::new(matching.map(|permission| (&permission.key, &permission.range_end)))
        })
    }
}

impl PartialEq for Role {
    fn eq(&self, other: &Self) -> bool {
        self.permissions == other.permissions
    }
}

impl Eq for Role {}

/// A write of one auth row. `None` deletes the row.
pub(crate) enum AuthWrite {
    Settings(AuthSettings),
    User(String, Option<KvUser>),
    /// The permissions are sorted by key.
    Role(String, Option<Vec<KvPermission>>),
}

impl DecodedRows {
    fn new() -> Self {
        Self {
            settings: AuthSettings::INITIAL,
            users: OrdMap::new(),
            roles: OrdMap::new(),
        }
    }

    /// Applies a write to the view, and returns the key and value to store.
    fn write(&mut self, write: AuthWrite) -> (Bytes, Option<Bytes>) {
        match write {
            AuthWrite::Settings(settings) => {
                let row = settings.encode();
                self.settings = settings;
                (key(SETTINGS, ""), Some(row))
            }
            AuthWrite::User(name, user) => {
                let (key, row) = (key(USER, &name), user.as_ref().map(KvUser::encode));
                match user {
                    Some(user) => drop(self.users.insert(name, Arc::new(user))),
                    None => drop(self.users.remove(&name)),
                }
                (key, row)
            }
            AuthWrite::Role(name, permissions) => {
                let key = key(ROLE, &name);
                let row = permissions.as_deref().map(row::encode_role);
                match permissions {
                    Some(permissions) => drop(self.roles.insert(name, Arc::new(Role::new(permissions)))),
                    None => drop(self.roles.remove(&name)),
                }
                (key, row)
            }
        }
    }

    fn read(rows: &SharedRows) -> Option<Self> {
        let mut decoded = Self::new();
        for (key, row) in rows {
            let (table, name) = key.split_first()?;
            let name = std::str::from_utf8(name).ok()?.to_owned();
            match *table {
                SETTINGS if name.is_empty() => decoded.settings = AuthSettings::decode(&row.value)?,
                USER => drop(decoded.users.insert(name, Arc::new(KvUser::decode(&row.value)?))),
                ROLE => {
                    let role = Role::new(row::decode_role(&row.value)?);
                    decoded.roles.insert(name, Arc::new(role));
                }
                _ => return None,
            }
        }
        Some(decoded)
    }
}

impl KvAuth {
    pub(crate) fn new() -> Self {
        Self {
            rows: rows(INITIAL_REVISION, OrdMap::new()),
            decoded: DecodedRows::new(),
        }
    }

    /// Restores from a snapshot. Returns `None` if a row cannot be decoded.
    pub(crate) fn from_parts(revision: Revision, stored: SharedRows) -> Option<Self> {
        let decoded = DecodedRows::read(&stored)?;
        Some(Self {
            rows: rows(revision, stored),
            decoded,
        })
    }

    pub(crate) fn rows(&self) -> &Keyspace<SharedRows> {
        &self.rows
    }

    /// Applies the writes as one revision of the rows.
    pub(crate) fn write(&mut self, writes: impl Iterator<Item = AuthWrite>) {
        let writes = writes.map(|write| self.decoded.write(write)).collect();
        self.rows.commit(writes);
        // These rows cannot be watched, so they need no history.
        self.rows.discard_history_before(self.rows.revision().next());
    }

    /// Whether the view and the digest match the rows.
    pub(crate) fn is_consistent(&self) -> bool {
        let decoded = DecodedRows::read(self.rows.rows());
        decoded.as_ref() == Some(&self.decoded) && self.rows.digest() == self.rows.recomputed_digest()
    }

    pub(crate) fn settings(&self) -> &AuthSettings {
        &self.decoded.settings
    }

    /// Whether authentication is enabled.
    pub fn is_on(&self) -> bool {
        self.decoded.settings.is_on
    }

    /// The auth revision, which counts changes to users and roles, starting at 1.
    pub fn revision(&self) -> u64 {
        self.decoded.settings.revision
    }

    /// Unlike [`Self::revision`], this also changes when authentication is enabled.
    pub fn rows_revision(&self) -> Revision {
        self.rows.revision()
    }

    /// The key that signs tokens, if one has been set.
    pub fn signing_key(&self) -> Option<&KvSigningKey> {
        self.decoded.settings.signing_key.as_ref()
    }

    /// A user by its name.
    pub fn user(&self, name: &str) -> Option<&KvUser> {
        self.decoded.users.get(name).map(|user| &**user)
    }

    /// All users with their names, in name order.
    pub fn users(&self) -> impl Iterator<Item = (&str, &KvUser)> + use<'_> {
        self.decoded.users.iter().map(|(name, user)| (&name[..], &**user))
    }

    /// The number of users.
    pub fn user_count(&self) -> usize {
        self.decoded.users.len()
    }

    /// The permissions of the role with this name.
    pub fn role(&self, name: &str) -> Option<&[KvPermission]> {
        self.decoded.roles.get(name).map(|role| &role.permissions[..])
    }

    /// The names of all roles, in ascending order.
    pub fn roles(&self) -> impl Iterator<Item = &str> + use<'_> {
        self.decoded.roles.keys().map(|name| &name[..])
    }

    /// The number of roles.
    pub fn role_count(&self) -> usize {
        self.decoded.roles.len()
    }
}

fn rows(revision: Revision, stored: SharedRows) -> Keyspace<SharedRows> {
    let history = History::restored(revision.next(), []);
    Keyspace::from_parts(KeyspaceTag::Auth, revision, stored, history)
}

fn key(table: u8, name: &str) -> Bytes {
    let mut key = Vec::with_capacity(1 + name.len());
    key.push(table);
    key.extend_from_slice(name.as_bytes());
    Bytes::from(key)
}

pub(crate) fn is_valid_signing_key(signing_key: &KvSigningKey) -> bool {
    signing_key.0.len() == SIGNING_KEY_BYTES
}

/// An authenticated user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvCaller {
    /// The user name.
    pub user: String,
    /// The auth revision at which the user authenticated.
    pub revision: u64,
}

impl KvAuth {
    /// Returns the caller's user, or `None` if the credentials are out of date: since the login, the user was
    /// deleted, its password was changed, or authentication was disabled and enabled again.
    pub fn current_user(&self, caller: &KvCaller) -> Option<&KvUser> {
        let user = self.user(&caller.user)?;
        let enabled_at = self.settings().enabled_at_revision;
        (caller.revision >= user.tokens_valid_from_revision.max(enabled_at)).then_some(user)
    }

    /// Checks that the user's roles together grant `access` to the whole range.
    pub(crate) fn check_access(
        &self,
        user: &KvUser,
        access: KvAccess,
        key: &[u8],
        range_end: &Bytes,
    ) -> Result<(), KvAuthError> {
        require(ranges::cover(self.ranges_of(user, access), key, range_end))
    }

    /// The keys to which each of the user's roles grants `access`.
    pub(crate) fn ranges_of<'a>(
        &'a self,
        user: &'a KvUser,
        access: KvAccess,
    ) -> impl Iterator<Item = &'a Ranges> + Clone {
        let roles = user.roles.iter().filter_map(|role| self.decoded.roles.get(role));
        roles.map(move |role| role.ranges(access))
    }
}

pub(crate) fn require(is_permitted: bool) -> Result<(), KvAuthError> {
    if is_permitted {
        Ok(())
    } else {
        Err(KvAuthError::PermissionDenied)
    }
}

stored_struct! {
    KvCaller <=> v1::KvCaller { user, revision }
}

#[cfg(test)]
mod tests {
    use quorate_state::Row;

    use super::*;
    use crate::auth::row::{KvPassword, KvPasswordKind};

    fn user(tokens_valid_from_revision: u64) -> KvUser {
        KvUser {
            password: Some(KvPassword {
                kind: KvPasswordKind::Pbkdf2HmacSha512,
                rounds: 7,
                salt: Bytes::from_static(b"salt"),
                hash: Bytes::from_static(b"hash"),
            }),
            roles: vec!["a".to_owned(), "b".to_owned()],
            tokens_valid_from_revision,
            ..KvUser::default()
        }
    }

    #[test]
    fn view_matches_the_rows() {
        let permission = KvPermission {
            access: KvAccess::ReadWrite,
            key: Bytes::from_static(b"k"),
            range_end: Bytes::from_static(b"\0"),
        };
        let settings = AuthSettings {
            is_on: true,
            revision: 9,
            signing_key: Some(KvSigningKey(Bytes::from_static(&[7; SIGNING_KEY_BYTES]))),
            enabled_at_revision: 8,
        };
        let mut auth = KvAuth::new();
        let writes = [
            AuthWrite::Settings(settings.clone()),
            AuthWrite::User("one".to_owned(), Some(user(3))),
            AuthWrite::User("two".to_owned(), Some(user(4))),
            AuthWrite::Role("a".to_owned(), Some(vec![permission.clone()])),
            AuthWrite::User("one".to_owned(), None),
        ];
        auth.write(writes.into_iter());
        assert!(auth.is_consistent());
        let restored = KvAuth::from_parts(auth.rows.revision(), auth.rows.rows().clone());
        let restored = restored.expect("rows that can be read");
        assert_eq!(
            (&restored.decoded, restored.rows.digest()),
            (&auth.decoded, auth.rows.digest())
        );
        assert_eq!(restored.settings(), &settings);
        assert_eq!(restored.user("one"), None);
        assert_eq!(restored.user("two"), Some(&user(4)));
        assert_eq!(restored.role("a"), Some(&[permission][..]));
        auth.decoded.users = OrdMap::new();
        assert!(!auth.is_consistent());
    }

    #[test]
    fn invalid_rows_are_rejected() {
        let row = |value: &'static [u8]| {
            Arc::new(Row {
                value: Bytes::from_static(value),
                create_revision: Revision(2),
                mod_revision: Revision(2),
                version: 1,
                lease: 0,
            })
        };
        let bad_password_kind: &[u8] = &[0x12, 0x02, 0x08, 0x09];
        let cases: [(&'static [u8], &'static [u8]); 5] = [
            (b"", b""),         // empty key
            (b"\x09a", b""),    // unknown table
            (b"\x01a", b""),    // settings key with a name
            (b"\x02\xff", b""), // user name is not UTF-8
            (b"\x02a", bad_password_kind),
        ];
        for (key, value) in cases {
            let rows = OrdMap::unit(key.into(), row(value));
            assert!(KvAuth::from_parts(Revision(2), rows).is_none(), "{key:?}");
        }
    }

    #[test]
    fn debug_output_hides_passwords_and_secrets() {
        let signing_key = KvSigningKey(Bytes::from_static(b"secret"));
        let formatted = format!("{:?} {signing_key:?}", user(1));
        assert!(
            !formatted.contains("hash") && !formatted.contains("secret"),
            "{formatted}"
        );
    }
}
