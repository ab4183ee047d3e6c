//! `quorate snapshot export`: converts a backup into a snapshot that etcd restores.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate::unstable::backup::LoadedBackup;
use quorate_import::{ExportSummary, export, is_etcd_file};
use serde::Serialize;
use tokio::sync::oneshot;

use super::destination::{Destination, persist_failure};
use super::source::BackupSource;
use super::temporary::{TempFile, io_failure};
use super::view::format_size;
use crate::exit::Failure;
use crate::output::text::escape_control_chars;
use crate::output::{Format, Output, print_note};
use crate::signals::Signals;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(super) struct Export {
    /// The backup, or - for standard input
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// The snapshot to create
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Serialize)]
struct ExportView {
    file: String,
    bytes: u64,
    etcd_revision: u64,
    compacted_revision: u64,
    keys: u64,
    leases: u64,
    users: usize,
    roles: usize,
    not_exported: Vec<String>,
}

pub(super) async fn run(arguments: &Export) -> Result<(), Failure> {
    let Destination::File(target) = Destination::of(&arguments.file, arguments.force)? else {
        return Err(Failure::Usage(
            "the snapshot cannot go to standard output or a pipe; name a file".to_owned(),
        ));
    };
    let backup = read(arguments)?;

    let mut signals = Signals::new()?;
    let failed = |error| io_failure("write", &arguments.file, &error);
    let (temporary, file) = TempFile::create(&target).map_err(failed)?;
    let (image, (done, result)) = (backup.image().clone(), oneshot::channel());
    // Use a plain thread, because after a signal the runtime would wait for a blocking task to finish.
    std::thread::spawn(move || {
        let mut reported = Instant::now();
        let exported = export(&image, &file, &mut |versions| {
            if reported.elapsed() >= PROGRESS_EVERY {
                reported = Instant::now();
                print_note(&format!("wrote {versions} key revisions"));
            }
        });
        let _ = done.send(exported.and_then(|exported| file.sync_all().map(|()| exported)));
    });
    let exported = tokio::select! {
        exported = result => exported.map_err(io::Error::other).flatten().map_err(failed)?,
        _ = signals.next() => return Err(Failure::Failed("interrupted; no file was created".to_owned())),
    };
    let persisted = temporary.persist(&target, arguments.force);
    persisted.map_err(|error| persist_failure(&arguments.file, &error))?;

    let view = ExportView::of(arguments, &backup, &exported);
    for what in &view.not_exported {
        print_note(&format!("warning: not exported: {}", escape_control_chars(what)));
    }
    let format = arguments.output;
    Output { format }.print(&view, || view.show())
}

fn read(arguments: &Export) -> Result<LoadedBackup, Failure> {
    let source = BackupSource::open(&arguments.backup, Some(&arguments.file))?;
    let name = source.name();
    if is_etcd_file(source.path()) {
        return Err(Failure::Usage(format!("{name} is already a snapshot of etcd")));
    }
    if let Ok(backup) = source.path().canonicalize()
        && arguments.file.canonicalize().is_ok_and(|file| file == backup)
    {
        return Err(Failure::Usage(format!(
            "the export would overwrite {name}; name another file"
        )));
    }
    print_note(&format!("reading {name}"));
    LoadedBackup::read(source.path()).map_err(|error| source.failure(&error))
}

impl ExportView {
    fn of(arguments: &Export, backup: &LoadedBackup, exported: &ExportSummary) -> Self {
        let image = backup.image();
        let counts = image.counts();
        // State that etcd cannot store. The default database always exists, so it is not counted.
        let omitted = [
            (counts.databases.saturating_sub(1), "databases of the catalog"),
            (counts.collections, "collections, with their segments and indexes"),
            (counts.sessions, "worker sessions"),
            (
                image.roles().len() as u64,
                "roles of `quorate run` and other role elections",
            ),
            (image.kv_alarms().len() as u64, "alarms"),
        ];
        let omitted = omitted.iter().filter(|(count, _)| *count > 0);
        let passwords = exported.lost_passwords.iter().map(|user| {
            format!(
                "the password of user {user}, which is not a bcrypt hash, so that user cannot log in to etcd; set \
                 one of at most 71 bytes, and export a new backup"
            )
        });
        Self {
            file: arguments.file.display().to_string(),
            bytes: exported.bytes,
            etcd_revision: image.kv_revision().0,
            compacted_revision: image.kv_compacted().0,
            keys: image.kv_key_count(),
            leases: image.kv_leases().count(),
            users: image.kv_auth().users().count(),
            roles: image.kv_auth().roles().count(),
            not_exported: omitted
                .map(|(count, what)| format!("{what}: {count}"))
                .chain(passwords)
                .collect(),
        }
    }

    fn show(&self) -> String {
        let line = format!(
            "{} ({}) has {} keys at revision {}, {} leases, {} users and {} roles; restore it with `etcdutl snapshot restore`",
            self.file,
            format_size(self.bytes),
            self.keys,
            self.etcd_revision,
            self.leases,
            self.users,
            self.roles
        );
        escape_control_chars(&line) + "\n"
    }
}
