//! Builds Quorate's state from the bbolt buckets of an etcd database.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use quorate_kv::{KV_ROOT, KvImport};
use quorate_machine::StateImage;
use quorate_types::Revision;
use sha2::{Digest, Sha256};

use crate::bolt::{BoltReader, Bucket};
use crate::error::{ImportError, damaged};
use crate::{combined, records};

/// What an etcd database contains, besides its state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportSummary {
    /// The version of the storage format, which etcd records from 3.6 on.
    pub storage_version: Option<String>,
    /// The keys that exist at the last revision.
    pub keys: u64,
    /// Active alarms. They are not imported.
    pub alarms: u64,
    /// The size of the largest key with its value, in any revision.
    pub largest_put_bytes: usize,
    /// Leases that keys refer to, but that do not exist. etcd keeps such keys forever, so the import creates
    /// these leases with the longest TTL.
    pub missing_leases: Vec<i64>,
    /// The database began as a combined snapshot. Its backup is not imported.
    pub had_backup: bool,
    /// The hash of the member ids, if `etcdutl snapshot restore` wrote the database and etcd has not run on
    /// it. Unlike the file, it is the same on every host. The ids depend on etcdutl's cluster token.
    pub restored_members: Option<[u8; 32]>,
}

struct Database<R> {
    bolt: BoltReader<R>,
    buckets: BTreeMap<Vec<u8>, Bucket>,
}

impl<R: Read + Seek> Database<R> {
    /// Visits the entries of a bucket. A missing bucket is an error, so that losing `auth` cannot disable
    /// auth.
    fn walk(
        &mut self,
        name: &'static str,
        visit: impl FnMut(&[u8], &[u8]) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let bucket = self.buckets.remove(name.as_bytes());
        self.bolt.walk(bucket.ok_or(ImportError::NoBucket(name))?, visit)
    }
}

/// Reads all buckets. `progress` is called with the number of key revisions read so far.
pub(crate) fn read<R: Read + Seek>(
    mut bolt: BoltReader<R>,
    mut progress: impl FnMut(u64),
) -> Result<(StateImage, ImportSummary), ImportError> {
    let buckets = bolt.buckets()?;
    let mut database = Database { bolt, buckets };
    let mut summary = ImportSummary {
        had_backup: database.buckets.contains_key(combined::BUCKET.as_bytes()),
        ..ImportSummary::default()
    };

    let mut is_before_first_election = false;
    let (mut scheduled, mut finished) = (Revision(0), Revision(0));
    database.walk("meta", |key, value| {
        match key {
            b"scheduledCompactRev" => scheduled = records::revision(value)?.0,
            b"finishedCompactRev" => finished = records::revision(value)?.0,
            b"term" => is_before_first_election = value == 1_u64.to_be_bytes(),
            b"storageVersion" => {
                summary.storage_version = Some(String::from_utf8_lossy(value).chars().take(32).collect());
            }
            _ => {}
        }
        Ok(())
    })?;
    if is_before_first_election {
        let mut ids = Sha256::new();
        database.walk("members", |id, _| {
            ids.update(id);
            Ok(())
        })?;
        summary.restored_members = Some(ids.finalize().into());
    }

    // A compaction that was only scheduled may have removed some revisions already.
    let compacted = scheduled.max(finished);
    let mut import = KvImport::new(compacted);
    // A watch may start at the compacted revision only if all its changes are known. Older patch releases of
    // etcd 3.4 and 3.5 drop its deletions, and the file does not name its release. So they are known only
    // with 3.6 or later (which has a storage version), or if the loop below finds a deletion or revision bump
    // there.
    if summary.storage_version.is_some() {
        import.mark_compacted_revision_complete();
    }
    let mut versions = 0;
    database.walk("key", |key, record| {
        let (revision, is_deletion) = records::revision(key)?;
        import.advance(revision);
        // `etcdutl snapshot restore --bump-revision` stores an empty record at the new revision.
        let is_bump = record.is_empty();
        if revision == compacted && (is_bump || (is_deletion && finished == compacted)) {
            import.mark_compacted_revision_complete();
        }
        if !is_bump {
            let (key, row) = records::change(revision, is_deletion, record)?;
            let bytes = key.len() + row.as_ref().map_or(0, |row| row.value.len());
            summary.largest_put_bytes = summary.largest_put_bytes.max(bytes);
            import.change(revision, key, row);
        }
        versions += 1;
        progress(versions);
        Ok(())
    })?;

    summary.keys = import.keys();

    database.walk("lease", |key, record| {
        let (lease, ttl_s) = records::lease(key, record)?;
        import.lease(lease, ttl_s);
        Ok(())
    })?;
    summary.missing_leases = import.add_missing_leases();
    read_auth(&mut database, &mut import)?;
    database.walk("alarm", |_, _| {
        summary.alarms += 1;
        Ok(())
    })?;
    Ok((StateImage::imported(import), summary))
}

fn read_auth<R: Read + Seek>(database: &mut Database<R>, import: &mut KvImport) -> Result<(), ImportError> {
    let (mut is_on, mut revision, mut has_root) = (false, 1, false);
    database.walk("auth", |key, value| {
        match (key, value) {
            (b"authEnabled", [flag @ (0 | 1)]) => is_on = *flag == 1,
            (b"authRevision", _) => revision = records::revision_number(value)?,
            _ => return Err(damaged("the authentication settings are invalid")),
        }
        Ok(())
    })?;
    database.walk("authUsers", |key, record| {
        let (name, user) = records::user(key, record)?;
        has_root |= name == KV_ROOT && user.has_role(KV_ROOT);
        import.user(name, user);
        Ok(())
    })?;
    database.walk("authRoles", |key, record| {
        let (name, permissions) = records::role(key, record)?;
        import.role(name, permissions);
        Ok(())
    })?;
    if is_on && !has_root {
        return Err(damaged("authentication is on, but there is no root user"));
    }
    import.auth(is_on, revision);
    Ok(())
}
