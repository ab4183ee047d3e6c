//! `quorate kubernetes prepare`: one pod's part of a restore or a recovery. It never deletes a replica's
//! data.
//!
//! ```text
//! data/             the data directory; the others are beside it on the volume
//! restoring/data/   a restore that is being written
//! replaced/KEY/     the data directory as it was before
//! KEY.done          this volume has been prepared
//! KEY-TIME.failed   why the attempt that started at this time failed
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate::MemberName;
use quorate::recovery::Recovery;
use quorate_config::parse_list;
use quorate_types::chain;

use super::progress::Progress;
use crate::exit::Failure;
use crate::output::{Format, note};
use crate::snapshot::{Restore, restore};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Identifies the restore or recovery: letters, digits and hyphens
    #[arg(long, value_name = "KEY", value_parser = key)]
    key: String,
    /// Its progress, as `reconcile` has stored it in the ConfigMap
    #[arg(long, value_name = "JSON", value_parser = Progress::parse)]
    progress: Progress,
    /// Restore this backup, or snapshot of etcd
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "survivor",
        requires = "peers_dns"
    )]
    restore: Option<PathBuf>,
    /// Start this far above every earlier revision, and compact there; 0 keeps the revision and the history
    #[arg(long, value_name = "AMOUNT", default_value_t = 0)]
    bump_revision: u64,
    /// Recover from this pod's data; any other pod starts empty
    #[arg(long, value_name = "POD", conflicts_with = "restore")]
    survivor: Option<String>,
    /// The name of this pod
    #[arg(long, env = "QUORATE_NAME", value_name = "POD")]
    name: String,
    /// The domain of the StatefulSet's headless service
    #[arg(long, env = "QUORATE_PEERS_DNS", value_name = "DOMAIN")]
    peers_dns: Option<String>,
    /// The data directory, which must be below the root of its volume
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
}

fn key(text: &str) -> Result<String, String> {
    match !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
        true => Ok(text.to_owned()),
        false => Err("use only letters, digits and hyphens".to_owned()),
    }
}

pub(super) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Arguments {
        key, name, progress, ..
    } = arguments;
    let data_dir = std::path::absolute(&arguments.data_dir).map_err(cannot("find", &arguments.data_dir))?;
    let volume = data_dir
        .parent()
        .ok_or_else(|| Failure::Usage("--data-dir: name a directory in the volume".to_owned()))?;
    if let Some(why) = &progress.failure {
        // Empty pods would form a cluster, and serve it in place of the backup.
        if arguments.restore.is_some() && !exists(&data_dir)? {
            return Err(Failure::Failed(format!(
                "this pod has no data, and the restore has failed: {why}"
            )));
        }
        note(&format!("{key} has failed; the data directory stays as it is"));
        return Ok(());
    }
    let done = volume.join(format!("{key}.done"));
    let is_pending = progress.pending.contains(name);
    // The marker of a copied volume belongs to a recovery of the original.
    if is_pending && arguments.survivor.is_some() && exists(&done)? && is_copy(arguments, &data_dir) {
        remove(&done, volume)?;
    }
    if !is_pending || exists(&done)? {
        note(&format!(
            "{key} has been done before; the data directory stays as it is"
        ));
        return write(&done, "", volume);
    }
    let first = arguments.survivor.as_ref().or(progress.pods.first());
    match first.filter(|first| progress.pending.contains(first)) {
        Some(first) if first != name => Err(Failure::Unavailable(format!(
            "{first} goes first; this pod keeps its data until then"
        ))),
        // The kubelet retries a failed init container, and a later success would come after the rebuild was
        // reported as failed.
        Some(_) => {
            let failed = volume.join(format!("{key}-{}.failed", progress.started_us.unwrap_or(0)));
            if exists(&failed)? {
                return Err(Failure::Failed(
                    fs::read_to_string(&failed).map_err(cannot("read", &failed))?,
                ));
            }
            write(&failed, "it was interrupted, or ran out of memory", volume)?;
            if let Err(failure) = Box::pin(replace_data(arguments, &data_dir, volume)).await {
                // The marker exists already, so a full disk must not hide the cause.
                let _ = write(&failed, &failure.to_string(), volume);
                return Err(failure);
            }
            write(&done, "", volume)?;
            remove(&failed, volume)
        }
        None => {
            Box::pin(replace_data(arguments, &data_dir, volume)).await?;
            write(&done, "", volume)
        }
    }
}

async fn replace_data(arguments: &Arguments, data_dir: &Path, volume: &Path) -> Result<(), Failure> {
    let Some(file) = &arguments.restore else {
        return match arguments.survivor.as_ref() == Some(&arguments.name) {
            true => recover(arguments, data_dir).await,
            false => set_aside(data_dir, volume, &arguments.key),
        };
    };
    // The old data moves only once the backup has proved good.
    let staging = volume.join("restoring");
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(cannot("remove", &staging))?;
    }
    let restored = staging.join("data");
    if let Err(failure) = restore(restore_arguments(arguments, file, &restored)).await {
        // The replica will go on with its old data, and needs the space.
        let _ = fs::remove_dir_all(&staging);
        return Err(failure);
    }
    set_aside(data_dir, volume, &arguments.key)?;
    fs::rename(&restored, data_dir).map_err(cannot("create", data_dir))?;
    sync(volume)
        .and_then(|()| fs::remove_dir(&staging))
        .map_err(cannot("remove", &staging))
}

impl Arguments {
    /// The DNS name of a pod.
    fn host(&self, pod: &str) -> Option<String> {
        Some(format!("{pod}.{}", self.peers_dns.as_ref()?.trim_matches('.')))
    }

    /// A pod as an entry of a list of replicas.
    fn entry(&self, pod: &str) -> Option<String> {
        Some(format!("{pod}={}", self.host(pod)?))
    }
}

/// Whether the data is that of a member with an address in another namespace.
fn is_copy(arguments: &Arguments, data_dir: &Path) -> bool {
    let (Some(host), Ok(recovery)) = (arguments.host(&arguments.name), open(arguments, data_dir)) else {
        return false;
    };
    let node = recovery.identity().node;
    let own = recovery.members().iter().find(|member| member.node == node);
    own.is_some_and(|member| !member.peer_address.starts_with(&host))
}

fn restore_arguments(arguments: &Arguments, file: &Path, data_dir: &Path) -> Restore {
    let progress = &arguments.progress;
    let entries: Vec<String> = progress
        .pods
        .iter()
        .filter_map(|pod| arguments.entry(pod))
        .collect();
    let bump = Some(arguments.bump_revision).filter(|amount| *amount > 0);
    Restore {
        file: file.to_owned(),
        data_dir: data_dir.to_owned(),
        name: arguments.name.clone(),
        replicas: entries.join(","),
        token: Some(format!("{} {}", arguments.key, progress.token)),
        bump_revision: bump,
        // Clients may have seen the revisions of an earlier restore that has left no trace. No cluster makes
        // a million revisions a second, so the time in microseconds is above them all.
        target_revision: bump
            .zip(progress.started_us)
            .map(|(amount, started_us)| started_us.saturating_add(amount)),
        skip_hash_check: false,
        output: Format::Table,
    }
}

fn open(arguments: &Arguments, data_dir: &Path) -> Result<Recovery, Failure> {
    let name = MemberName::new(&arguments.name).map_err(|error| Failure::Usage(error.to_string()))?;
    Recovery::open(data_dir, &name).map_err(|error| Failure::Failed(chain(&error)))
}

async fn recover(arguments: &Arguments, data_dir: &Path) -> Result<(), Failure> {
    let name = &arguments.name;
    // The volume may be a copy from another namespace, so the member gets this pod's address.
    let listed = arguments.entry(name).map(|entry| parse_list(&entry, None));
    let listed = listed.transpose().map_err(Failure::Usage)?.unwrap_or_default();
    let recovery = open(arguments, data_dir)?;
    let last = recovery.last();
    let recovered = recovery
        .run(listed.first())
        .await
        .map_err(|error| Failure::Failed(chain(&error)))?;
    note(&format!(
        "{name} is the new cluster {}, with everything up to index {} of term {}",
        recovered.cluster, last.index, last.term
    ));
    Ok(())
}

fn set_aside(data_dir: &Path, volume: &Path, key: &str) -> Result<(), Failure> {
    if !exists(data_dir)? {
        return Ok(());
    }
    let replaced = volume.join("replaced");
    // An interrupted run may have taken the name.
    let mut target = replaced.join(key);
    while target.exists() {
        target.as_mut_os_string().push("-again");
    }
    fs::create_dir_all(&replaced)
        .and_then(|()| fs::rename(data_dir, &target))
        .and_then(|()| sync(&replaced))
        .and_then(|()| sync(volume))
        .map_err(cannot("move", data_dir))?;
    note(&format!(
        "the old data is kept in {}; remove it once the cluster works",
        target.display()
    ));
    Ok(())
}

fn exists(path: &Path) -> Result<bool, Failure> {
    path.try_exists().map_err(cannot("read", path))
}

fn write(marker: &Path, text: &str, volume: &Path) -> Result<(), Failure> {
    fs::write(marker, text)
        .and_then(|()| sync(volume))
        .map_err(cannot("create", marker))
}

fn remove(marker: &Path, volume: &Path) -> Result<(), Failure> {
    fs::remove_file(marker)
        .and_then(|()| sync(volume))
        .map_err(cannot("remove", marker))
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn cannot(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Failure {
    let what = format!("cannot {verb} {}", path.display());
    move |error| Failure::Failed(format!("{what}: {error}"))
}
