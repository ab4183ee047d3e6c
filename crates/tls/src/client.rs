//! TLS for a client of the cluster.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_host::Network;
use rustls::pki_types::UnixTime;

use crate::certificate::CertificateInfo;
use crate::configs::{ALPN_H2, ClientSide, client_config, load_identity, server_verifier};
use crate::dial::TlsNetwork;
use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;
use crate::reload::{Reloadable, Reloader};
use crate::rules::LoadedRules;

/// The paths of a client's PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientFiles {
    /// The CA that signs the certificates of the replicas.
    pub ca: PathBuf,
    /// The client's own certificate and key, if the replicas require one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// A client's TLS configuration, reloaded when its files change. Clones share it.
#[derive(Clone)]
pub struct ClientTls(Arc<Reloader<Config>>);

struct Config {
    info: Option<CertificateInfo>,
    outgoing: Arc<ClientSide>,
}

impl Reloadable for Config {
    fn certificate(&self) -> Option<&CertificateInfo> {
        self.info.as_ref()
    }
}

impl ClientTls {
    /// Reads the files.
    pub fn load(files: &ClientFiles) -> Result<Self, TlsError> {
        let mut paths = vec![(FileKind::Ca, files.ca.clone())];
        if let Some((cert, key)) = files.identity.clone() {
            paths.extend([(FileKind::Certificate, cert), (FileKind::Key, key)]);
        }
        Ok(Self(Arc::new(Reloader::load(
            paths,
            Box::new(build),
            UnixTime::now(),
        )?)))
    }

    /// Returns a network that dials replicas over TLS. It cannot listen.
    #[must_use]
    pub fn network(&self, inner: Arc<dyn Network>) -> Arc<dyn Network> {
        let reloader = Arc::clone(&self.0);
        let config = Box::new(move || Arc::clone(&reloader.current().outgoing));
        Arc::new(TlsNetwork::new(inner, config, None))
    }

    /// Reloads the files every [`RELOAD_INTERVAL`](crate::RELOAD_INTERVAL), until the future is dropped.
    pub async fn reload_forever(self) {
        self.0.reload_forever().await;
    }
}

fn build(contents: &[PemFile], now: UnixTime) -> Result<Config, TlsError> {
    let find = |file| contents.iter().find(|content| content.file == file);
    let Some(ca) = find(FileKind::Ca) else {
        unreachable!("a client's list of files has the CA");
    };
    let servers = server_verifier(ca, LoadedRules::default())?;
    let identity = match (find(FileKind::Certificate), find(FileKind::Key)) {
        (Some(cert), Some(key)) => Some(load_identity(cert, key, now)?),
        _ => None,
    };
    Ok(Config {
        outgoing: client_config(servers, identity.as_ref(), rustls::ALL_VERSIONS, &[ALPN_H2])
            .map_err(|error| ca.unusable(error))?,
        info: identity.map(|identity| identity.info),
    })
}
