//! `quorate kubernetes`: the flags and exit codes of the commands in `quorate-kubernetes`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_client::Client;
use quorate_config::value::millis;
use quorate_host::{Network, Tcp};
use quorate_kubernetes::{
    Error, RebuildProgress, RebuildRequest, is_supported_size, preflight, prepare, reconcile,
};
use quorate_tls::{BuiltInLogin, ClientTls, PasswordUse, Secrets};
use quorate_types::format_error_chain;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::Format;
use crate::signals::Signals;
use crate::snapshot;

const DAY_MS: u64 = 86_400_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Make the members match a StatefulSet's size, and replace its outdated pods without losing quorum
    #[command(after_help = "\
The StatefulSet must have the update strategy OnDelete, and 3 or 5 replicas. A member is removed only if its ordinal is
beyond that size, never because it is unreachable. Its volume claim is then deleted.")]
    Reconcile(Reconcile),
    /// Before a StatefulSet changes, validate its settings and any restore or recovery, and remove the
    /// members whose pods will be deleted
    Preflight(Preflight),
    /// Restore or recover this pod's data directory, once, as an init container
    Prepare(Prepare),
}

#[derive(Debug, clap::Args)]
struct Reconcile {
    #[command(flatten)]
    target: Target,
    /// Create the user root with the password in --password-file, and enable authentication
    #[arg(long)]
    enable_auth: bool,
    /// Keep running, and follow every later change
    #[arg(long)]
    watch: bool,
    /// Change nothing, and fail unless every pod is a ready, up-to-date voter that accepts puts
    #[arg(long, conflicts_with_all = ["watch", "enable_auth"])]
    check: bool,
    #[command(flatten)]
    request: RebuildFlags,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Debug, clap::Args)]
struct Preflight {
    #[command(flatten)]
    target: Target,
    /// The size that the StatefulSet is about to get: 3 or 5
    #[arg(long, value_name = "COUNT", value_parser = parse_size)]
    replicas: usize,
    /// The name of a recovery that is about to be configured; the same name as for --rebuild
    #[arg(long, value_name = "NAME")]
    recovery: Option<String>,
    /// How long to wait for a cluster that cannot be scaled down yet: milliseconds, or a duration such as 30s
    #[arg(long, value_name = "MS", default_value = "4m", value_parser = |text: &str| millis(text, 0..=DAY_MS))]
    give_up_after_ms: u64,
    #[command(flatten)]
    request: RebuildFlags,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Debug, clap::Args)]
struct Prepare {
    /// The name of the restore or recovery, as in `reconcile --rebuild`: letters, digits and hyphens
    #[arg(long, value_name = "KEY", value_parser = parse_key)]
    key: String,
    /// The progress of the restore or recovery, as `reconcile` has stored it in the ConfigMap
    #[arg(long, value_name = "JSON", value_parser = RebuildProgress::parse)]
    progress: RebuildProgress,
    /// Restore this Quorate backup or etcd snapshot
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "survivor",
        requires = "peers_dns"
    )]
    restore: Option<PathBuf>,
    /// Add this to the backup's revision before the new cluster raises it; 0 keeps the revision and the history
    #[arg(long, value_name = "AMOUNT")]
    bump_revision: Option<u64>,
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

#[derive(Debug, clap::Args)]
struct Target {
    /// The StatefulSet, in this pod's namespace
    #[arg(long, value_name = "NAME")]
    statefulset: String,
    /// The domain of the headless service; with authentication on, new replicas may join only from it
    #[arg(long, env = "QUORATE_PEERS_DNS", value_name = "DOMAIN")]
    peers_dns: Option<String>,
    /// The replicas' environment variables, as a JSON object; the command fails if one is unknown or invalid
    #[arg(long, env = "QUORATE_REPLICA_SETTINGS", value_name = "JSON")]
    replica_settings: Option<String>,
    /// The directory with the token, CA and namespace of the service account
    #[arg(
        long,
        value_name = "DIR",
        default_value = "/var/run/secrets/kubernetes.io/serviceaccount"
    )]
    service_account_dir: PathBuf,
}

/// The rebuild that the Helm release requests: a restore from a backup, or a recovery from one pod.
#[derive(Debug, clap::Args)]
struct RebuildFlags {
    /// The name of the restore or recovery to start if it has not run yet; the pods get it as --key
    #[arg(long, value_name = "NAME")]
    rebuild: Option<String>,
    /// The backup file for --rebuild, which is verified before the restore starts
    #[arg(long, value_name = "FILE", requires = "rebuild")]
    restore: Option<PathBuf>,
    /// This is a rollback: start no restore or recovery, and cancel one that is running
    #[arg(long, conflicts_with = "rebuild")]
    rollback: bool,
}

fn parse_size(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|size| is_supported_size(*size))
        .ok_or_else(|| "choose 3 or 5".to_owned())
}

fn parse_key(text: &str) -> Result<String, String> {
    if !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
        Ok(text.to_owned())
    } else {
        Err("use only letters, digits and hyphens".to_owned())
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    quorate_kubernetes::set_log(crate::output::print_note);
    let mut signals = Signals::new()?;
    tokio::select! {
        result = run_command(arguments.command).boxed_local() => result.map_err(to_failure),
        _ = signals.next() => Err(Failure::Unavailable("interrupted; run the command again to continue".to_owned())),
    }
}

async fn run_command(command: Command) -> Result<(), Error> {
    match command {
        Command::Reconcile(flags) => {
            let options = reconcile::Options {
                target: flags.target.into(),
                enable_auth: flags.enable_auth,
                watch: flags.watch,
                check: flags.check,
                request: flags.request.into(),
            };
            reconcile::run(&options, &flags.connection).await
        }
        Command::Preflight(flags) => {
            let options = preflight::Options {
                target: flags.target.into(),
                replicas: flags.replicas,
                recovery: flags.recovery,
                timeout: Duration::from_millis(flags.give_up_after_ms),
                request: flags.request.into(),
            };
            preflight::run(&options, &flags.connection).await
        }
        Command::Prepare(flags) => {
            let options = prepare::Options {
                key: flags.key,
                progress: flags.progress,
                restore: flags.restore,
                bump_revision: flags.bump_revision,
                survivor: flags.survivor,
                name: flags.name,
                peers_dns: flags.peers_dns,
                data_dir: flags.data_dir,
                restore_backup: |request| restore(request).boxed_local(),
            };
            prepare::run(&options).await
        }
    }
}

async fn restore(request: prepare::Restore) -> Result<(), Error> {
    let members = quorate_config::parse_replicas(&request.replicas, None).map_err(Error::Usage)?;
    let restore = snapshot::RestoreOptions {
        file: request.file,
        data_dir: request.data_dir,
        name: request.name,
        members,
        token: Some(request.token),
        bump_revision: request.bump_revision.filter(|amount| *amount > 0),
        raises_revision: request.bump_revision != Some(0),
        skip_hash_check: false,
        output: Format::Table,
    };
    snapshot::restore(restore).await.map_err(to_kubernetes_error)
}

impl From<Target> for quorate_kubernetes::Target {
    fn from(flags: Target) -> Self {
        Self {
            statefulset: flags.statefulset,
            peers_dns: flags.peers_dns,
            replica_settings: flags.replica_settings,
            service_account_dir: flags.service_account_dir,
        }
    }
}

impl From<RebuildFlags> for RebuildRequest {
    fn from(flags: RebuildFlags) -> Self {
        Self {
            rebuild: flags.rebuild,
            restore: flags.restore,
            rollback: flags.rollback,
            verify_backup: |file| snapshot::verify(file).map_err(to_kubernetes_error),
        }
    }
}

impl quorate_kubernetes::ClientSettings for ConnectionFlags {
    fn client(&self, seeds: Vec<String>) -> Result<Client, Error> {
        let built_in = self.built_in_credentials(BuiltInLogin::Operator);
        let credentials = match built_in.map_err(to_kubernetes_error)? {
            Some(credentials) => Some(credentials),
            None => self
                .credentials(BuiltInLogin::Operator)
                .map_err(to_kubernetes_error)?,
        };
        self.client_at(seeds, credentials).map_err(to_kubernetes_error)
    }

    fn without_derived_tls(&self) -> Box<dyn quorate_kubernetes::ClientSettings> {
        Box::new(self.with_plaintext_seeds())
    }

    fn cluster_secrets(&self) -> Result<Option<Secrets>, Error> {
        self.secrets().map_err(to_kubernetes_error)
    }

    fn network(&self) -> Result<Arc<dyn Network>, Error> {
        let tcp = Arc::new(Tcp);
        if let Some(files) = self.tls().map_err(to_kubernetes_error)? {
            let tls = ClientTls::load(&files).map_err(|error| Error::Usage(format_error_chain(&error)))?;
            return Ok(tls.network(tcp));
        }
        let operator = self.built_in_credentials(BuiltInLogin::Operator);
        Ok(match operator.map_err(to_kubernetes_error)? {
            Some(operator) if !self.asks_for_plaintext() => operator.network(tcp, PasswordUse::CheckOnly),
            _ => tcp,
        })
    }

    fn timeout(&self) -> Duration {
        self.deadline()
    }

    fn root_password(&self) -> Result<String, Error> {
        let (Some("root"), Some(path)) = (self.user.as_deref(), &self.password_file) else {
            return Err(Error::Usage(
                "--enable-auth needs --user root and --password-file".to_owned(),
            ));
        };
        quorate_text_file::read_secret(path)
            .map_err(|error| Error::Usage(format!("--password-file: {}: {error}", path.display())))
    }

    fn convert_error(&self, client_error: quorate_client::Error) -> Error {
        to_kubernetes_error(client_error.into())
    }
}

fn to_failure(error: Error) -> Failure {
    match error {
        Error::Failed(line) => Failure::Failed(line),
        Error::Usage(line) => Failure::Usage(line),
        Error::Retry(line) => Failure::Unavailable(line),
    }
}

fn to_kubernetes_error(failure: Failure) -> Error {
    match failure {
        Failure::Usage(line) => Error::Usage(line),
        Failure::Unavailable(line) => Error::Retry(line),
        other => Error::Failed(other.to_string()),
    }
}
