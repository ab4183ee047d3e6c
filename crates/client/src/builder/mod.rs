//! Configures and creates a client. Invalid addresses are reported before any connection is attempted.

mod seeds;

use std::sync::Arc;
use std::time::Duration;

use quorate_host::{Network, Tcp};
use quorate_tls::{ClientFiles, ClientTls, PasswordUse};

use crate::client::Client;
use crate::core::Core;
use crate::credentials::Credentials;
use crate::environment;
use crate::error::Error;
use crate::login::{Authentication, Login};

const CALL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The most seed addresses that a client accepts; more than any cluster has replicas.
const SEEDS_MAX: usize = 16;

/// Configures and creates a [`Client`].
#[derive(Clone)]
pub struct Builder {
    seeds: Vec<String>,
    network: Arc<dyn Network>,
    deadline: Duration,
    tls: Option<ClientFiles>,
    credentials: Option<Credentials>,
}

impl Client {
    /// Creates a client with default settings. [`Client::builder`] describes the `seeds`.
    pub fn connect<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Result<Self, Error> {
        Self::builder(seeds).connect()
    }

    /// Creates a client from the variables of the command line: `QUORATE_SEEDS`, which must be set, `QUORATE_TLS_CA`,
    /// `QUORATE_TLS_CERT`, `QUORATE_TLS_KEY`, `QUORATE_USER` and `QUORATE_PASSWORD_FILE`. An empty one counts as unset.
    ///
    /// Fails with [`Error::Invalid`] if the variables of TLS or of the login are incomplete, and as [`Builder::connect`] does.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    pub fn from_env() -> Result<Self, Error> {
        let builder = Builder {
            tls: environment::tls_files()?,
            credentials: Credentials::from_env()?,
            ..Self::builder([environment::seeds()?])
        };
        builder.connect()
    }

    /// Returns a builder for a client. `seeds` are addresses of replicas: `HOST` for the port 2379, `HOST:PORT`,
    /// a URL, or a list of them as in `QUORATE_SEEDS`. Host names are resolved on every connection attempt. One
    /// reachable seed is enough; the client discovers the other replicas from it.
    pub fn builder<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Builder {
        Builder::new(seeds.into_iter().map(Into::into).collect())
    }
}

impl Builder {
    fn new(seeds: Vec<String>) -> Self {
        Self {
            seeds,
            network: Arc::new(Tcp),
            deadline: CALL_TIMEOUT_DEFAULT,
            tls: None,
            credentials: None,
        }
    }

    /// Connects through this network instead of TCP.
    #[must_use]
    pub fn network(mut self, network: Arc<dyn Network>) -> Self {
        self.network = network;
        self
    }

    /// Connects with TLS. Replicas must present a certificate signed by the CA in `files`. The files are
    /// reloaded when they change.
    #[must_use]
    pub fn tls(mut self, files: ClientFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// Logs in as this user.
    ///
    /// A built-in login, such as `quorate-worker`, needs no other setting for TLS: the client and the replica prove the
    /// password to each other in the handshake. A seed with `http://` turns that off. A stored user sends its password
    /// when the cluster asks for it, in the clear unless you call [`Self::tls`].
    #[must_use]
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self
    }

    /// Sets the default timeout for calls (10 seconds if not set). [`Client::with_deadline`] overrides it for
    /// one handle.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Creates the client. It connects in the background, so the cluster need not be running yet. Fails with
    /// [`Error::Invalid`] if there are no seeds, too many seeds, or an invalid seed, or if a TLS
    /// file cannot be used.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    pub fn connect(self) -> Result<Client, Error> {
        let is_built_in = self.credentials.as_ref().is_some_and(Credentials::is_built_in);
        let asks_for_plaintext = seeds::ask_for_plaintext(&self.seeds);
        let uses_password_tls = is_built_in && self.tls.is_none() && !asks_for_plaintext;
        let seeds = seeds::parse(&self.seeds, self.tls.is_some() || uses_password_tls);
        let seeds = seeds.map_err(|why| Error::invalid("seeds", why))?;
        if seeds.len() > SEEDS_MAX {
            let given = seeds.len();
            return Err(Error::invalid(
                "seeds",
                format!("{given} given; the maximum is {SEEDS_MAX}"),
            ));
        }
        let tls = self.tls.as_ref().map(ClientTls::load).transpose();
        let tls = tls.map_err(|error| Error::invalid(error.file().setting(), error.line()))?;
        let mut network = match &tls {
            Some(tls) => tls.network(self.network),
            None => self.network,
        };
        let authentication = match self.credentials {
            None => Authentication::None,
            Some(credentials) if uses_password_tls => {
                network = credentials.clone().network(network, PasswordUse::LogIn);
                Authentication::Handshake(Arc::new(credentials))
            }
            Some(credentials) => {
                if asks_for_plaintext && tls.is_none() {
                    tracing::warn!("a seed has http://, so the password travels in the clear");
                } else if tls.is_none() {
                    credentials.refuse_mistyped_built_in()?;
                }
                Authentication::Token(Arc::new(Login::new(credentials)))
            }
        };
        let core = Core::start(seeds, network, authentication);
        if let Some(tls) = tls {
            core.spawn_tls_reload(tls);
        }
        Ok(Client::new(core, self.deadline))
    }
}
