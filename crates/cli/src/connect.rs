//! The flags that commands use to connect to a cluster.

use std::future::pending;
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_client::{Client, Credentials, TlsFiles, v1};
use quorate_config::SecretSource;
use quorate_config::address::{Endpoint, endpoints};
use quorate_config::environment::Environment;
use quorate_config::value::millis;
use quorate_tls::{BuiltInLogin, Secrets};
use tokio::runtime::Builder;
use tokio::time::sleep;

use crate::exit::Failure;
use crate::output::{Format, Output, print_note};

pub(crate) const HELP_HEADING: &str = "Cluster and output";
/// The longest deadline that the client library accepts: a day.
const DEADLINE_MS_MAX: u64 = 86_400_000;

const MEMBERS_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The value of one `--seeds`, which may be repeated.
type Endpoints = Vec<Endpoint>;

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = HELP_HEADING)]
pub(crate) struct ConnectionFlags {
    /// Replicas to connect to, separated by commas: HOST, HOST:PORT or a URL. One running replica is enough to discover
    /// the others. A built-in login uses TLS unless a URL has http://. QUORATE_ENDPOINTS also sets this
    #[arg(
        long,
        visible_alias = "endpoints",
        global = true,
        env = "QUORATE_SEEDS",
        value_name = "ADDRESSES",
        default_value = "127.0.0.1:2379",
        value_parser = endpoints
    )]
    seeds: Vec<Endpoints>,

    /// Use TLS, and verify the replicas' certificates with this CA (PEM)
    #[arg(long, global = true, env = "QUORATE_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// The client certificate, for replicas that require one (PEM)
    #[arg(long, global = true, env = "QUORATE_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// The private key of --tls-cert (PEM)
    #[arg(long, global = true, env = "QUORATE_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// The etcd user or built-in login to log in as: NAME:PASSWORD, or NAME with --password-file
    #[arg(long, global = true, env = "QUORATE_USER", value_name = "NAME[:PASSWORD]")]
    pub(crate) user: Option<String>,

    /// A file that holds the password of --user
    #[arg(long, global = true, env = "QUORATE_PASSWORD_FILE", value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,

    /// The cluster's secret. Without --user, the command logs in with it: `run` as the worker, and the others as the
    /// operator. QUORATE_SECRET_FILE or QUORATE_SECRET also sets this
    #[arg(long, global = true, value_name = "FILE")]
    secret_file: Option<PathBuf>,

    /// Output format
    #[arg(long, global = true, value_enum, default_value_t)]
    output: Format,

    /// How long to wait for the cluster: milliseconds, or a duration such as 30s
    #[arg(
        long,
        global = true,
        value_name = "MS",
        default_value_t = 10_000,
        value_parser = |text: &str| millis(text, 1..=DEADLINE_MS_MAX)
    )]
    deadline_ms: u64,
}

impl ConnectionFlags {
    /// A client of the cluster. It connects in the background.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        self.client_at(Vec::new(), self.credentials(BuiltInLogin::Operator)?)
    }

    /// Like [`Self::client`], but the secret gives it only a worker's rights.
    pub(crate) fn worker_client(&self) -> Result<Client, Failure> {
        self.client_at(Vec::new(), self.credentials(BuiltInLogin::Worker)?)
    }

    /// A client with these credentials. Unless `seeds` is empty, it replaces `--seeds`.
    pub(crate) fn client_at(
        &self,
        mut seeds: Vec<String>,
        credentials: Option<Credentials>,
    ) -> Result<Client, Failure> {
        let is_built_in = credentials.as_ref().is_some_and(Credentials::is_built_in);
        let is_plaintext = self.asks_for_plaintext();
        if seeds.is_empty() {
            seeds = seed_addresses(&self.seeds, self.tls()?.is_some() || is_built_in && !is_plaintext)?;
        }
        if credentials.is_some() && is_plaintext {
            static NOTE: Once = Once::new();
            NOTE.call_once(|| print_note("a seed has http://, so the password travels in the clear"));
            seeds = seeds.iter().map(|seed| format!("http://{seed}")).collect();
        }
        let client = Client::builder(seeds).deadline(self.deadline());
        let client = match self.tls()? {
            Some(files) => client.tls(files),
            None => client,
        };
        let client = match credentials {
            Some(credentials) => client.credentials(credentials),
            None => client,
        };
        client.connect().map_err(flag_error)
    }

    pub(crate) fn asks_for_plaintext(&self) -> bool {
        self.seeds.iter().flatten().any(|seed| seed.tls == Some(false))
    }

    /// The same flags, with `http://` before each seed unless they have TLS files.
    pub(crate) fn with_plaintext_seeds(&self) -> Self {
        let mut flags = self.clone();
        if flags.tls_ca.is_none() {
            flags
                .seeds
                .iter_mut()
                .flatten()
                .for_each(|seed| seed.tls = Some(false));
        }
        flags
    }

    /// Those of `--user`, or else those of `login` if there is a secret.
    pub(crate) fn credentials(&self, login: BuiltInLogin) -> Result<Option<Credentials>, Failure> {
        match (&self.user, self.password_file.as_deref()) {
            (Some(user), file) => Credentials::parse(user, file).map(Some).map_err(flag_error),
            (None, Some(_)) => Err(Failure::Usage(
                "--password-file needs --user or QUORATE_USER".to_owned(),
            )),
            (None, None) => self.built_in_credentials(login),
        }
    }

    /// They follow the secret's file, so that a command outlasts a rotation.
    pub(crate) fn built_in_credentials(&self, login: BuiltInLogin) -> Result<Option<Credentials>, Failure> {
        let Some(password) = self.password_of(login)? else {
            return Ok(None);
        };
        let credentials = Credentials::new(login.name(), password);
        Ok(Some(match secret_source(self.secret_file.clone())? {
            Some(SecretSource::File(path)) => credentials.following_secret_file(path),
            _ => credentials,
        }))
    }

    pub(crate) fn password_of(&self, login: BuiltInLogin) -> Result<Option<String>, Failure> {
        Ok(self
            .secrets()?
            .map(|secrets| secrets.first().password(login.name())))
    }

    pub(crate) fn secrets(&self) -> Result<Option<Secrets>, Failure> {
        load_secrets(self.secret_file.clone())
    }

    pub(crate) fn tls(&self) -> Result<Option<TlsFiles>, Failure> {
        tls_files(&self.tls_ca, &self.tls_cert, &self.tls_key)
    }

    pub(crate) fn deadline(&self) -> Duration {
        Duration::from_millis(self.deadline_ms)
    }

    pub(crate) fn format(&self) -> Format {
        self.output
    }

    /// Runs a command with a client, and closes the client afterwards.
    pub(crate) async fn run(
        &self,
        command: impl AsyncFnOnce(&Client, &Output) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let client = self.client()?;
        let result = command(&client, &self.output()).await;
        client.close().await;
        result
    }

    pub(crate) fn output(&self) -> Output {
        Output { format: self.output }
    }
}

/// The secrets of `--secret-file` or of the variables, if there are any.
pub(crate) fn load_secrets(secret_file: Option<PathBuf>) -> Result<Option<Secrets>, Failure> {
    let secrets = secret_source(secret_file)?
        .map(|source| source.load())
        .transpose();
    secrets.map_err(|error| Failure::Usage(error.to_string()))
}

fn secret_source(secret_file: Option<PathBuf>) -> Result<Option<SecretSource>, Failure> {
    SecretSource::choose(secret_file, &Environment::new(std::env::vars_os())).map_err(Failure::Usage)
}

/// For a command that reads the vector database after its change. A user that may only write then fails before it.
pub(crate) async fn require_catalog_read(client: &Client) -> Result<(), Failure> {
    client.root().list_databases(one_database()).await?;
    Ok(())
}

fn one_database() -> v1::ListDatabasesRequest {
    v1::ListDatabasesRequest {
        page: Some(v1::Page {
            rows: 1,
            token: String::new(),
        }),
    }
}

/// The addresses of `--seeds`. Fails if a URL's scheme contradicts the TLS flags.
pub(crate) fn seed_addresses(seeds: &[Endpoints], has_tls: bool) -> Result<Vec<String>, Failure> {
    let seeds = seeds.iter().flatten();
    if let Some(Endpoint { address, .. }) = seeds.clone().find(|seed| seed.tls == Some(!has_tls)) {
        return Err(Failure::Usage(if has_tls {
            format!(
                "http://{address} has no TLS, but --tls-ca or another setting asks for it; write https://"
            )
        } else {
            format!("https://{address} needs TLS; give the CA of its certificate with --tls-ca")
        }));
    }
    Ok(seeds.map(|seed| seed.address.clone()).collect())
}

pub(crate) fn tls_files(
    ca: &Option<PathBuf>,
    cert: &Option<PathBuf>,
    key: &Option<PathBuf>,
) -> Result<Option<TlsFiles>, Failure> {
    let identity = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert.clone(), key.clone())),
        (None, None) => None,
        (Some(_), None) => return Err(incomplete_tls("--tls-key")),
        (None, Some(_)) => return Err(incomplete_tls("--tls-cert")),
    };
    match ca {
        Some(ca) => Ok(Some(TlsFiles {
            ca: ca.clone(),
            identity,
        })),
        None if identity.is_some() => Err(incomplete_tls("--tls-ca")),
        None => Ok(None),
    }
}

fn incomplete_tls(missing: &str) -> Failure {
    Failure::Usage(format!(
        "incomplete TLS settings: {missing} is missing; use --tls-ca alone, or with --tls-cert and --tls-key"
    ))
}

pub(crate) fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    // A worker thread keeps the connections alive while the output is blocked.
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))?;
    // Boxed, so that the runtime's code is compiled once for all commands.
    runtime.block_on(command.boxed_local())
}

/// The client library's message starts with the name of the invalid option, which is also the flag's name.
pub(crate) fn flag_error(error: impl std::fmt::Display) -> Failure {
    Failure::Usage(format!("--{error}"))
}

/// Waits until any replica responds, even in a cluster without a leader.
pub(crate) async fn wait_for_any_replica(client: &Client) -> Result<(), Failure> {
    let stale_catalog = client.stale_root();
    let has_responded = async {
        // On an error, wait forever: `client.ready()` below reports why the cluster is unreachable.
        if stale_catalog.list_databases(one_database()).await.is_err() {
            pending::<()>().await;
        }
    };
    // With a stored user's login, the stale read needs a leader, but learning the members does not.
    let has_members = async {
        loop {
            sleep(MEMBERS_POLL_INTERVAL).await;
            if !client.members().is_empty() {
                break;
            }
        }
    };
    tokio::select! {
        ready = client.ready() => Ok(ready.map(drop)?),
        () = has_responded => Ok(()),
        () = has_members => Ok(()),
    }
}
