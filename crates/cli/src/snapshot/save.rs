//! `quorate snapshot save`: saves a backup from the leader. A file is either complete and durable, or absent.

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::mem::ManuallyDrop;
use std::path::Path;
use std::time::{Duration, SystemTime};

use quorate::unstable::backup::{BackupContents, LoadedBackup};
use quorate_client::{SnapshotDownload, v1};
use quorate_types::{ClusterId, format_error_chain};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::destination::{Destination, persist_failure};
use super::retention::Retention;
use super::temporary::{TempFile, io_failure};
use super::view::{BackupView, format_size};
use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::make_stdout_private;
use crate::output::print_note;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);
const NAME_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Each second has one name, so this allows for a hundred saves at once.
const NAME_WAIT_MAX: Duration = Duration::from_secs(100);

pub(super) async fn run(path: &Path, force: bool, connection: &ConnectionFlags) -> Result<(), Failure> {
    let target = match Destination::of(path, force)? {
        Destination::File(target) => target,
        Destination::Stdout if io::stdout().is_terminal() => {
            return Err(Failure::Usage(
                "standard output is a terminal; redirect it, or name a file".to_owned(),
            ));
        }
        Destination::Stdout => {
            make_stdout_private();
            return stream(&mut io::stdout(), "standard output", connection).await;
        }
        Destination::Pipe => {
            let pipe = File::options().write(true).open(path);
            let mut pipe = pipe.map_err(|error| io_failure("open", path, &error))?;
            return stream(&mut pipe, &path.display().to_string(), connection).await;
        }
    };
    let save = async |download: &mut SnapshotDownload| {
        let (temporary, backup) =
            receive_verified(download, &target, |error| io_failure("write", path, &error)).await?;
        let persisted = temporary.persist(&target, force);
        persisted.map_err(|error| persist_failure(path, &error))?;
        Ok(BackupView::of(path, &backup))
    };
    let view = with_download(connection, save).await?;
    connection.output().print(&view, || view.show())
}

/// Saves a backup named after the current time. One of the kept backups is deleted only after the new one is verified.
pub(super) async fn run_in_directory(
    retention: &Retention<'_>,
    connection: &ConnectionFlags,
) -> Result<(), Failure> {
    let (directory, name) = (retention.directory, retention.directory.display());
    if !directory.is_dir() {
        return Err(Failure::Usage(format!(
            "{name} is not a directory; with --keep, name an existing one"
        )));
    }
    let save = async |download: &mut SnapshotDownload| {
        let began = SystemTime::now();
        let cluster = ClusterId::from_bytes(&download.summary().cluster_id);
        let cluster =
            cluster.ok_or_else(|| Failure::Failed("the leader's summary has no cluster id".to_owned()))?;
        // An old backup that cannot be deleted must not prevent a new one. The second pruning reports it.
        let spared = retention.prune(cluster, began).map_or(0, |spared| spared.len());
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Failure::Failed(format!(
                "cannot write a backup in {name}: {error}; {}",
                retention.advice_when_full(began, spared)
            )),
            _ => io_failure("write a backup in", directory, &error),
        };
        let (temporary, backup) = receive_verified(download, &retention.path_at(began), failed).await?;
        let time = persist_under_free_name(&temporary, retention).await;
        let time = time.map_err(failed)?;
        Ok((cluster, time, BackupView::of(&retention.path_at(time), &backup)))
    };
    let (cluster, time, view) = with_download(connection, save).await?;
    connection.output().print(&view, || view.show())?;
    let spared = retention.prune(cluster, time);
    let spared = spared.map_err(|error| io_failure("delete old backups in", directory, &error))?;
    if let Some(newest) = spared.first() {
        print_note(&format!(
            "backups of other cluster ids that stay: {}, up to {newest}; delete them when no cluster needs that data",
            spared.len()
        ));
    }
    Ok(())
}

/// Waits for a second whose name no other save has taken, and returns that time.
async fn persist_under_free_name(temporary: &TempFile, retention: &Retention<'_>) -> io::Result<SystemTime> {
    let deadline = Instant::now() + NAME_WAIT_MAX;
    loop {
        let now = SystemTime::now();
        match temporary.persist(&retention.path_at(now), false) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && Instant::now() < deadline => {
                sleep(NAME_RETRY_INTERVAL).await;
            }
            persisted => return persisted.map(|()| now),
        }
    }
}

/// Connects before it calls `work`, so that no file is touched if the cluster is unreachable.
async fn with_download<T>(
    connection: &ConnectionFlags,
    work: impl AsyncFnOnce(&mut SnapshotDownload) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let client = connection.client()?;
    let result = async { work(&mut client.snapshots().save().await?).await }.await;
    client.close().await;
    result
}

/// Writes the backup to a temporary file next to `target`, and reads it back.
async fn receive_verified(
    download: &mut SnapshotDownload,
    target: &Path,
    failed: impl Fn(io::Error) -> Failure,
) -> Result<(TempFile, ManuallyDrop<LoadedBackup>), Failure> {
    let (temporary, mut file) = TempFile::create(target).map_err(&failed)?;
    let written = receive(download, &mut file, &failed).await?;
    let synced = spawn_blocking(move || file.sync_all());
    let backup = LoadedBackup::read(temporary.path());
    synced.await.map_err(io::Error::other).flatten().map_err(failed)?;
    let backup = backup.map_err(|error| Failure::Failed(format_error_chain(&error)))?;
    let contents = backup.contents();
    if !matches_summary(contents, download.summary()) || contents.bytes != written {
        return Err(Failure::Failed(
            "the received backup does not match the leader's summary; run the command again".to_owned(),
        ));
    }
    // The process ends soon, and that frees a large state much faster.
    Ok((temporary, ManuallyDrop::new(backup)))
}

/// Streams the backup without a temporary copy, so that this works in a pod with little memory and no writable directory.
async fn stream(output: &mut impl Write, name: &str, connection: &ConnectionFlags) -> Result<(), Failure> {
    // Unlike for other commands, a closed pipe is an error: the backup is incomplete.
    let failed = |error| Failure::Failed(format!("cannot write the backup to {name}: {error}"));
    let send = async |download: &mut SnapshotDownload| {
        let written = receive(download, output, failed).await?;
        print_note(&format!(
            "saved {} at catalog revision {}",
            format_size(written),
            download.summary().revision
        ));
        Ok(())
    };
    with_download(connection, send).await
}

/// Writes the backup to `output`, and returns its size.
async fn receive(
    download: &mut SnapshotDownload,
    output: &mut impl Write,
    failed: impl Fn(io::Error) -> Failure,
) -> Result<u64, Failure> {
    let mut written = 0;
    let mut reported = Instant::now();
    while let Some(chunk) = download.chunk().await? {
        output.write_all(&chunk).map_err(&failed)?;
        written += chunk.len() as u64;
        if reported.elapsed() >= PROGRESS_EVERY {
            reported = Instant::now();
            print_note(&format!(
                "received {}; the state has {}",
                format_size(written),
                format_size(download.summary().row_bytes)
            ));
        }
    }
    output.flush().map_err(failed)?;
    Ok(written)
}

fn matches_summary(contents: &BackupContents, summary: &v1::SnapshotSummary) -> bool {
    contents.cluster.to_bytes() == *summary.cluster_id
        && contents.last.index.0 == summary.index
        && contents.revision.0 == summary.revision
        && contents.digest.to_be_bytes() == *summary.state_digest
}
