//! Writes Quorate's state as a snapshot of etcd 3.5.

use std::io::{self, Read, Seek, Write};

use bytes::Bytes;
use prost::Message;
use quorate_kv::{KvAccess, KvPasswordKind, KvPermission, KvUser};
use quorate_machine::StateImage;
use quorate_state::Row;
use quorate_types::Revision;

use crate::bolt_writer::{BoltWriter, Entry, Header};
use crate::checksum::hash;
use crate::messages::{KeyValue, Lease, Permission, Role, User, UserOptions};

/// What an export has written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExportSummary {
    /// The size of the file.
    pub bytes: u64,
    /// The puts and deletions in its history.
    pub versions: u64,
    /// Users who were exported without a password, because its hash is not bcrypt, which etcd requires.
    pub lost_passwords: Vec<String>,
}

/// Writes the keys, history, leases, users and roles of `image` to the empty `file`, followed by the
/// checksum that `etcdutl snapshot restore` expects. `progress` gets the number of key revisions written.
pub fn export(
    image: &StateImage,
    mut file: impl Read + Write + Seek,
    progress: &mut dyn FnMut(u64),
) -> io::Result<ExportSummary> {
    let mut bolt = BoltWriter::new(&mut file, Header::default())?;
    let mut exported = write_buckets(image, &mut bolt, progress)?;
    let header = bolt.finish()?;
    file.rewind()?;
    header.write(&mut file)?;
    let sha256 = hash(&mut file, header.database_bytes(), &mut |_| {})?;
    file.write_all(&sha256)?;
    exported.bytes = header.database_bytes() + sha256.len() as u64;
    Ok(exported)
}

/// Writes all of etcd's buckets. The result lacks the size of the file.
pub(crate) fn write_buckets(
    image: &StateImage,
    bolt: &mut BoltWriter<impl Write>,
    progress: &mut dyn FnMut(u64),
) -> io::Result<ExportSummary> {
    let mut exported = ExportSummary::default();
    let versions = key_records(image)?.inspect(|_| {
        exported.versions += 1;
        progress(exported.versions);
    });
    bolt.bucket("key", versions)?;
    bolt.bucket("meta", meta(image.kv_compacted()))?;
    bolt.bucket("lease", leases(image))?;

    let auth = image.kv_auth();
    let settings = [
        ("authEnabled".into(), vec![u8::from(auth.is_on())]),
        ("authRevision".into(), auth.revision().to_be_bytes().into()),
    ];
    bolt.bucket("auth", settings)?;
    bolt.bucket(
        "authUsers",
        sorted(auth.users().map(|(name, found)| user(name, found))),
    )?;
    let roles = auth
        .roles()
        .map(|name| role(name, auth.role(name).unwrap_or_default()));
    bolt.bucket("authRoles", sorted(roles))?;
    let lost = auth
        .users()
        .filter(|(_, user)| user.password.is_some() && bcrypt_hash(user).is_none());
    exported.lost_passwords = lost.map(|(name, _)| name.to_owned()).collect();

    for name in ["alarm", "cluster", "members", "members_removed"] {
        bolt.bucket(name, [])?;
    }
    Ok(exported)
}

/// Every version that etcd would have after the same compaction, in the order of revisions.
fn key_records(image: &StateImage) -> io::Result<impl Iterator<Item = Entry>> {
    // The history floor is the oldest revision whose changes are known. Include the compacted revision's
    // changes if possible, because a watch may start there.
    let from = image.kv_history_floor().max(image.kv_compacted());
    // A replica runs this too, so sort only references, and in place.
    let mut older = Vec::from_iter(
        image
            .kv_rows_at_compaction()
            .filter(|(_, row)| row.mod_revision < from),
    );
    older.sort_unstable_by_key(|(_, row)| row.mod_revision);
    // etcd's sub-revisions only have to ascend within a revision, so one counter serves all these rows.
    let older = (0..)
        .zip(older)
        .map(|(index, (key, row))| key_record(row.mod_revision, index, key, Some(&**row)));
    let history = image
        .kv_history(from)
        .map_err(|_| io::Error::other("the history is incomplete"))?;
    Ok(older.chain(history.flat_map(|set| {
        (0..set.changes.len()).map(move |index| {
            let change = &set.changes[index];
            key_record(set.revision, index as u64, &change.key, change.after.as_deref())
        })
    })))
}

/// Encodes one record of etcd's `key` bucket: a put, or a deletion if `row` is `None`.
fn key_record(revision: Revision, index: u64, key: &[u8], row: Option<&Row>) -> Entry {
    let mut bolt_key = revision_key(revision, index);
    let mut record = KeyValue {
        key: key.to_vec(),
        ..KeyValue::default()
    };
    match row {
        Some(row) => {
            record.create_revision = row.create_revision.0;
            record.mod_revision = row.mod_revision.0;
            record.version = row.version.cast_signed();
            record.value = row.value.to_vec();
            record.lease = row.lease;
        }
        None => bolt_key.push(b't'),
    }
    (bolt_key, record.encode_to_vec())
}

fn revision_key(revision: Revision, index: u64) -> Vec<u8> {
    [&revision.0.to_be_bytes()[..], b"_", &index.to_be_bytes()].concat()
}

/// The `meta` bucket. The Raft index and term are placeholders, which etcd's restore replaces.
fn meta(compacted: Revision) -> Vec<Entry> {
    let mut entries: Vec<Entry> =
        Vec::from(["consistent_index", "term"].map(|key| (key.into(), 1_u64.to_be_bytes().into())));
    if compacted > Revision(0) {
        entries.extend(
            ["finishedCompactRev", "scheduledCompactRev"].map(|key| (key.into(), revision_key(compacted, 0))),
        );
    }
    sorted(entries)
}

fn leases(image: &StateImage) -> Vec<Entry> {
    sorted(image.kv_leases().iter().map(|lease| {
        let (id, ttl_s) = (lease.grant.lease, lease.ttl_s.cast_signed());
        (id.to_be_bytes().into(), Lease { id, ttl_s }.encode_to_vec())
    }))
}

fn bcrypt_hash(user: &KvUser) -> Option<&Bytes> {
    let password = user.password.as_ref()?;
    (password.kind == KvPasswordKind::Bcrypt).then_some(&password.hash)
}

/// Encodes a user. A password that is not bcrypt becomes an empty hash, which matches nothing in etcd.
fn user(name: &str, user: &KvUser) -> Entry {
    let record = User {
        name: name.to_owned(),
        password: bcrypt_hash(user).map(|hash| hash.to_vec()).unwrap_or_default(),
        roles: user.roles.clone(),
        options: Some(UserOptions {
            no_password: user.no_password,
        }),
    };
    (name.into(), record.encode_to_vec())
}

fn role(name: &str, permissions: &[KvPermission]) -> Entry {
    let convert = |permission: &KvPermission| Permission {
        access: match permission.access {
            KvAccess::Read => 0,
            KvAccess::Write => 1,
            KvAccess::ReadWrite => 2,
        },
        key: permission.key.to_vec(),
        range_end: permission.range_end.to_vec(),
    };
    let record = Role {
        name: name.to_owned(),
        permissions: permissions.iter().map(convert).collect(),
    };
    (name.into(), record.encode_to_vec())
}

fn sorted(entries: impl IntoIterator<Item = Entry>) -> Vec<Entry> {
    let mut entries = Vec::from_iter(entries);
    entries.sort_unstable();
    entries
}
