//! TLS for the client port, with a certificate that is separate from the one used between replicas.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_host::Listener;
use rustls::ServerConfig;
use rustls::pki_types::UnixTime;

use crate::accept::TlsListener;
use crate::certificate::CertificateInfo;
use crate::configs::{client_port_config, load_identity};
use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;
use crate::reload::{Reloadable, Reloader};

/// The TLS settings of the client port. Files are in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientPortSettings {
    cert: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
    tls12_suites: Option<Vec<String>>,
}

impl ClientPortSettings {
    /// Uses this certificate, followed by any intermediate certificates, and its key.
    #[must_use]
    pub fn new(cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            cert: cert.into(),
            key: key.into(),
            client_ca: None,
            tls12_suites: None,
        }
    }

    /// Requires clients to present a certificate from this CA.
    #[must_use]
    pub fn client_ca(mut self, ca: impl Into<PathBuf>) -> Self {
        self.client_ca = Some(ca.into());
        self
    }

    /// Returns whether clients must present a certificate.
    #[must_use]
    pub fn has_client_ca(&self) -> bool {
        self.client_ca.is_some()
    }

    /// Allows only these cipher suites in TLS 1.2, by their IANA names. If none of them is supported, clients
    /// need TLS 1.3, whose cipher suites are never restricted.
    #[must_use]
    pub fn tls12_cipher_suites(mut self, names: impl IntoIterator<Item = String>) -> Self {
        self.tls12_suites = Some(names.into_iter().collect());
        self
    }
}

/// The client port's TLS configuration, reloaded when its files change. Clones share it.
#[derive(Clone)]
pub struct ClientPortTls(Arc<Reloader<Config>>);

struct Config {
    info: CertificateInfo,
    server: Arc<ServerConfig>,
}

impl Reloadable for Config {
    fn certificate(&self) -> Option<&CertificateInfo> {
        Some(&self.info)
    }
}

impl ClientPortTls {
    /// Reads the files.
    pub fn load(settings: &ClientPortSettings) -> Result<Self, TlsError> {
        let ClientPortSettings {
            cert,
            key,
            client_ca,
            tls12_suites,
        } = settings.clone();
        let mut paths = vec![(FileKind::Certificate, cert), (FileKind::Key, key)];
        paths.extend(client_ca.map(|path| (FileKind::ClientCa, path)));
        let build = Box::new(move |contents: &[PemFile], now| build(contents, tls12_suites.as_deref(), now));
        Ok(Self(Arc::new(Reloader::load(paths, build, UnixTime::now())?)))
    }

    /// Accepts the connections of `listener` through TLS.
    #[must_use]
    pub fn client_listener(&self, listener: Listener) -> Listener {
        TlsListener::listener(listener, {
            let tls = self.clone();
            Box::new(move || tls.current())
        })
    }

    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.current().server)
    }

    /// Reads the files again every [`RELOAD_INTERVAL`](crate::RELOAD_INTERVAL). Never returns.
    pub async fn reload_forever(self) {
        self.0.reload_forever().await;
    }
}

fn build(contents: &[PemFile], tls12_suites: Option<&[String]>, now: UnixTime) -> Result<Config, TlsError> {
    let [cert, key, client_ca @ ..] = contents else {
        unreachable!("the list of files starts with the certificate and the key");
    };
    let identity = load_identity(cert, key, now)?;
    Ok(Config {
        server: client_port_config(cert, &identity, client_ca.first(), tls12_suites)?,
        info: identity.info,
    })
}
