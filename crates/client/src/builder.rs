//! Configures and creates a client. Invalid addresses are reported before any connection is attempted.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::{Network, Tcp};
use quorate_tls::{ClientFiles, ClientTls};
use quorate_types::check_address;

use crate::client::Client;
use crate::core::Core;
use crate::credentials::Credentials;
use crate::error::Error;
use crate::login::Login;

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
    /// Creates a client with default settings. `seeds` are `host:port` addresses of replicas.
    pub fn connect<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Result<Self, Error> {
        Self::builder(seeds).connect()
    }

    /// Returns a builder for a client. `seeds` are `host:port` addresses of replicas, and host names are
    /// resolved on every connection attempt. One reachable seed is enough; the client discovers the other
    /// replicas from it.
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

    /// Logs in as this etcd user when the cluster asks for a login, and again when the token expires. Without
    /// TLS, the password is sent in the clear.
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
    /// [`Error::Invalid`] if there are no seeds, too many seeds, or a seed that is not `host:port`, or if a TLS
    /// file cannot be used.
    ///
    /// # Panics
    /// Panics if called outside a tokio runtime.
    pub fn connect(self) -> Result<Client, Error> {
        if self.seeds.is_empty() {
            return Err(Error::invalid(
                "seeds",
                "none given; list at least one replica as host:port",
            ));
        }
        if self.seeds.len() > SEEDS_MAX {
            let given = self.seeds.len();
            return Err(Error::invalid(
                "seeds",
                format!("{given} given; the maximum is {SEEDS_MAX}"),
            ));
        }
        for seed in &self.seeds {
            check_address(seed).map_err(|error| Error::invalid("seeds", error.to_string()))?;
        }
        let tls = self.tls.as_ref().map(ClientTls::load).transpose();
        let tls = tls.map_err(|error| Error::invalid(error.file().setting(), error.line()))?;
        let core = Core::start(
            self.seeds,
            self.network,
            tls.clone(),
            self.credentials.map(Login::new),
        );
        if let Some(tls) = tls {
            core.spawn_tls_reload(tls);
        }
        Ok(Client::new(core, self.deadline))
    }
}
