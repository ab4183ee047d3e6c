//! `quorate snapshot save`: saves a backup from the leader. A file is either complete and durable, or absent.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::backup::{BackupContents, LoadedBackup};
use quorate_client::{Client, SnapshotDownload, v1};
use quorate_types::format_error_chain;
use tokio::time::Instant;

use super::retention;
use super::temporary::{TempFile, check_writable, io_failure};
use super::view::{BackupView, format_size};
use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::print_note;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

pub(super) async fn run(path: &Path, force: bool, connection: &ConnectionFlags) -> Result<(), Failure> {
    if path.as_os_str() == "-" {
        if io::stdout().is_terminal() {
            return Err(Failure::Usage(
                "standard output is a terminal; redirect it, or name a file".to_owned(),
            ));
        }
        return connection.run(async |client, _| stream(client).await).await;
    }
    check_writable(path, force)?;
    let client = connection.client()?;
    let saved = save(&client, path, force).await;
    client.close().await;
    let view = BackupView::of(path, &saved?);
    connection.output().print(&view, || view.show())
}

/// Saves a backup named after the current time. Old backups are deleted only after the new one is verified.
pub(super) async fn run_in_directory(
    directory: &Path,
    prefix: &str,
    keep: usize,
    connection: &ConnectionFlags,
) -> Result<(), Failure> {
    if !directory.is_dir() {
        let name = directory.display();
        return Err(Failure::Usage(format!(
            "{name} is not a directory; with --keep, name an existing one"
        )));
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let name = retention::file_name(prefix, now.as_secs() * 1000);
    run(&directory.join(&name), false, connection).await?;
    retention::prune(directory, prefix, &name, keep)
        .map_err(|error| io_failure("delete old backups in", directory, &error))
}

async fn save(client: &Client, path: &Path, force: bool) -> Result<LoadedBackup, Failure> {
    // Connect first, so that no file is touched if the cluster is unreachable.
    let mut download = client.snapshots().save().await?;
    let temporary = TempFile::for_target(path)?;
    let failed = |error| io_failure("write", &temporary.path, &error);
    let mut file = temporary.create().map_err(failed)?;
    let written = receive(&mut download, &mut file, failed).await?;
    file.sync_all().map_err(failed)?;
    let backup =
        LoadedBackup::read(&temporary.path).map_err(|error| Failure::Failed(format_error_chain(&error)))?;
    let contents = backup.contents();
    if !matches_summary(contents, download.summary()) || contents.bytes != written {
        return Err(Failure::Failed(
            "the received backup does not match the leader's summary; run the command again".to_owned(),
        ));
    }
    check_writable(path, force)?;
    temporary.persist(path)?;
    Ok(backup)
}

/// Streams the backup without a temporary copy, so that this works in a pod with little memory and no writable directory.
async fn stream(client: &Client) -> Result<(), Failure> {
    let mut download = client.snapshots().save().await?;
    // Unlike for other commands, a closed pipe is an error: the backup is incomplete.
    let failed = |error| Failure::Failed(format!("cannot write the backup to standard output: {error}"));
    let written = receive(&mut download, &mut io::stdout(), failed).await?;
    print_note(&format!(
        "saved {} at catalog revision {}",
        format_size(written),
        download.summary().revision
    ));
    Ok(())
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
