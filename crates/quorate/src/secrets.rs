//! Keeps a running replica's secrets equal to those of its file, so that a rotation needs no restart.
//!
//! The secrets have two users: the TLS of the ports, and the built-in logins. Each ends what a removed secret has
//! admitted. A file that is missing or invalid changes nothing, and the status says so.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_etcd::TokenChecker;
use quorate_replica::{Replica, SecretsReport};
use quorate_tls::{RELOAD_INTERVAL, Secret, Secrets};
use rustix::fs::{StatVfsMountFlags, statvfs};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::tls::DerivedTls;

/// A change counts once the file has stayed the same for this long.
const SETTLE_TIME: Duration = Duration::from_millis(250);

pub(crate) struct AcceptedSecrets {
    secrets: Secrets,
    replica: Replica,
    tokens: TokenChecker,
    tls: DerivedTls,
}

impl AcceptedSecrets {
    /// `tls` must have these secrets already.
    pub(crate) fn new(secrets: Secrets, replica: Replica, tokens: TokenChecker, tls: DerivedTls) -> Self {
        tokens.set_secrets(&secrets);
        let accepted = Self {
            secrets,
            replica,
            tokens,
            tls,
        };
        accepted.report(None);
        accepted
    }

    /// Runs until it is dropped.
    pub(crate) async fn follow(mut self, path: PathBuf) {
        if can_others_read(&path) == Some(true) {
            tracing::warn!(path = %path.display(), "other users can read the secret; restrict it with chmod 600");
        }
        let mut logged = None;
        loop {
            sleep(RELOAD_INTERVAL).await;
            let mut read = read_secrets(&path).await;
            if read.as_ref().is_ok_and(|secrets| *secrets != self.secrets) {
                // A file that is being written in place can end after any line.
                sleep(SETTLE_TIME).await;
                let again = read_secrets(&path).await;
                if again.is_ok() && again != read {
                    continue;
                }
                read = again;
            }
            let replaced = read.and_then(|secrets| self.replace(secrets));
            let warning = replaced
                .err()
                .map(|why| format!("the previous secrets stay in use, because {why}"));
            if let Some(warning) = warning.as_ref().filter(|_| warning != logged) {
                tracing::warn!("{warning}");
            }
            self.report(warning.clone());
            logged = warning;
        }
    }

    fn replace(&mut self, secrets: Secrets) -> Result<(), String> {
        if secrets == self.secrets {
            return Ok(());
        }
        if secrets.is_truncation_of(&self.secrets) {
            return Err("the file ends in the middle of a secret".to_owned());
        }
        self.tls.replace(&secrets).map_err(|error| error.to_string())?;
        self.tokens.set_secrets(&secrets);
        self.secrets = secrets;
        tracing::info!(ids = self.ids().join(" "), "loaded the changed secrets");
        Ok(())
    }

    fn ids(&self) -> Vec<String> {
        self.secrets.iter().map(Secret::id).collect()
    }

    fn report(&self, warning: Option<String>) {
        let ids = self.ids();
        self.replica.report_secrets(SecretsReport { ids, warning });
    }
}

/// A file system can hang, which must not block the runtime's threads.
async fn read_secrets(path: &Path) -> Result<Secrets, String> {
    let path = path.to_owned();
    let read = spawn_blocking(move || Secrets::read(&path).map_err(|error| error.to_string()));
    read.await.map_err(|error| error.to_string())?
}

/// A read-only mount does not count. A container gets its secrets that way, and nobody can change their mode.
fn can_others_read(path: &Path) -> Option<bool> {
    let path = path.canonicalize().ok()?;
    let mode = |path: &Path| Some(path.metadata().ok()?.permissions().mode());
    let is_read_only = statvfs(&path).ok()?.f_flag.contains(StatVfsMountFlags::RDONLY);
    Some(mode(&path)? & 0o004 != 0 && mode(path.parent()?)? & 0o001 != 0 && !is_read_only)
}
