//! Reads an etcd snapshot for `quorate snapshot inspect` and `restore`, and reports its progress, warnings
//! and a summary.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_import::{ChecksumPolicy, EtcdSnapshot, Progress};
use quorate_types::format_error_chain;
use quorate_types::limits::{COMMAND_BYTES_MAX, KV_LEASES_MAX, KV_ROLES_MAX, KV_USERS_MAX};
use serde::Serialize;

use super::source::BackupSource;
use super::view::format_size;
use crate::exit::Failure;
use crate::output::print_note;
use crate::output::table::key_value_table;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);
const LEASES_SHOWN_MAX: usize = 10;

/// Reads the whole file, with progress and warnings on standard error.
pub(super) fn read(source: &BackupSource<'_>, skip_hash_check: bool) -> Result<EtcdSnapshot, Failure> {
    let checksum = if skip_hash_check {
        ChecksumPolicy::Skip
    } else {
        ChecksumPolicy::Verify
    };
    let mut reported = Instant::now();
    let mut report = |progress: Progress| {
        if reported.elapsed() < PROGRESS_EVERY {
            return;
        }
        reported = Instant::now();
        print_note(&match progress {
            Progress::Hashing { done, total } => {
                format!("hashed {} of {}", format_size(done), format_size(total))
            }
            Progress::Reading { versions } => format!("read {versions} key revisions"),
        });
    };
    let snapshot = quorate_import::read_file(source.path(), checksum, &mut report).map_err(|error| {
        let (name, why) = (source.name(), format_error_chain(&error));
        Failure::Failed(format!("{name} cannot be used as a snapshot of etcd: {why}"))
    })?;
    if skip_hash_check {
        print_note(
            "warning: the checksum was not verified. A member/snap/db lacks the writes that were only in etcd's WAL \
             or had not reached that member; compare its revision with the cluster's last one",
        );
    }
    for warning in warnings(&snapshot) {
        print_note(&format!("warning: {warning}"));
    }
    Ok(snapshot)
}

/// Warnings about the import. Data above a limit is still imported; the limit only rejects further writes.
fn warnings(snapshot: &EtcdSnapshot) -> Vec<String> {
    let EtcdSnapshot { image, summary, .. } = snapshot;
    let mut warnings = Vec::new();
    if let Some(version) = &summary.storage_version
        && !["3.5.", "3.6.", "3.7."]
            .iter()
            .any(|known| version.starts_with(known))
    {
        warnings.push(format!(
            "the file has etcd's storage version {version}; what was added after 3.7 is not imported"
        ));
    }
    if summary.had_backup {
        warnings.push(
            "this database began as a snapshot of Quorate, but etcd keeps only keys, leases, users and their \
             roles; the catalog, pools, role elections and passwords that are not bcrypt are only in the original file"
                .to_owned(),
        );
    }
    if summary.alarms > 0 {
        warnings.push("etcd had an active alarm, which is not imported".to_owned());
    }
    if !summary.missing_leases.is_empty() {
        let ids = summary.missing_leases.iter().take(LEASES_SHOWN_MAX);
        let ids: Vec<_> = ids.map(|lease| format!("{lease:016x}")).collect();
        warnings.push(format!(
            "keys refer to {} leases that do not exist ({}); they are imported as leases that never expire",
            summary.missing_leases.len(),
            ids.join(", ")
        ));
    }
    if summary.largest_put_bytes > COMMAND_BYTES_MAX {
        warnings.push(format!(
            "a key with its value has {}; writing it again needs a --max-request-bytes above that",
            format_size(summary.largest_put_bytes as u64)
        ));
    }
    let auth = image.kv_auth();
    for (what, count, max) in [
        ("leases", image.kv_leases().iter().count(), KV_LEASES_MAX),
        ("users", auth.users().count(), KV_USERS_MAX),
        ("roles", auth.roles().count(), KV_ROLES_MAX),
    ] {
        if count >= max {
            warnings.push(format!(
                "there are {count} {what}; new ones are rejected until there are fewer than {max}"
            ));
        }
    }
    warnings
}

#[derive(Debug, Serialize)]
pub(super) struct EtcdSnapshotView {
    file: String,
    source: &'static str,
    bytes: u64,
    sha256: String,
    sha256_verified: bool,
    etcd_revision: u64,
    compacted_revision: u64,
    keys: u64,
    leases: usize,
    auth_enabled: bool,
    users: usize,
    roles: usize,
    memory_bytes: u64,
    content_digest: String,
}

impl EtcdSnapshotView {
    pub(super) fn of(path: &Path, snapshot: &EtcdSnapshot, sha256_verified: bool) -> Self {
        let image = &snapshot.image;
        let auth = image.kv_auth();
        Self {
            file: path.display().to_string(),
            source: "etcd",
            bytes: snapshot.bytes,
            sha256: base16ct::lower::encode_string(&snapshot.sha256),
            sha256_verified,
            etcd_revision: image.kv_revision().0,
            compacted_revision: image.kv_compacted().0,
            keys: snapshot.summary.keys,
            leases: image.kv_leases().iter().count(),
            auth_enabled: auth.is_on(),
            users: auth.users().count(),
            roles: auth.roles().count(),
            memory_bytes: image.kv_bytes(),
            content_digest: format!("{:032x}", image.content_digest()),
        }
    }

    pub(super) fn show(&self) -> String {
        let verified = if self.sha256_verified {
            "valid"
        } else {
            "not verified"
        };
        let auth = if self.auth_enabled { "on" } else { "off" };
        let history = match self.compacted_revision {
            0 => "never compacted".to_owned(),
            revision => format!("compacted at {revision}"),
        };
        key_value_table(&[
            (
                "file",
                format!("{}, {}, written by etcd", self.file, format_size(self.bytes)),
            ),
            ("checksum", format!("{verified} (SHA-256 {})", self.sha256)),
            ("revision", format!("{}, {history}", self.etcd_revision)),
            ("keys", self.keys.to_string()),
            ("leases", self.leases.to_string()),
            (
                "auth",
                format!("{auth}, {} users, {} roles", self.users, self.roles),
            ),
            (
                "memory",
                format!("{} of --quota-backend-bytes", format_size(self.memory_bytes)),
            ),
            ("content digest", self.content_digest.clone()),
        ])
    }
}
