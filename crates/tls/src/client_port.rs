//! TLS for the client port, with a certificate that is separate from the one used between replicas.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_host::{CertificateExpiry, Listener};
use rustls::pki_types::UnixTime;

use crate::accept::TlsListener;
use crate::auto;
use crate::certificate::CertificateInfo;
use crate::configs::{ServerSide, client_port_config, load_identity_at};
use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;
use crate::reload::{Reloadable, Reloader};
use crate::rules::{CertificateRules, LoadedRules};

/// The TLS settings of the client port. Files are in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientPortSettings {
    cert: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
    tls12_suites: Option<Vec<String>>,
    /// The hosts and the years of a certificate to generate if the files are missing.
    self_signed: Option<(Vec<String>, u32)>,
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
            self_signed: None,
        }
    }

    /// Uses `cert.pem` and `key.pem` in `directory`. If one is missing, the start generates a self-signed
    /// certificate for these host names and IP addresses, valid for `years`.
    #[must_use]
    pub fn self_signed(
        directory: impl Into<PathBuf>,
        hosts: impl IntoIterator<Item = String>,
        years: u32,
    ) -> Self {
        let directory: PathBuf = directory.into();
        Self {
            self_signed: Some((hosts.into_iter().collect(), years)),
            ..Self::new(directory.join("cert.pem"), directory.join("key.pem"))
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
pub struct ClientPortTls {
    reloader: Arc<Reloader<Config>>,
    rules: LoadedRules,
    generated: Option<Arc<[PemFile; 2]>>,
    is_self_signed: bool,
}

struct Config {
    info: CertificateInfo,
    server: Arc<ServerSide>,
    rules: LoadedRules,
}

impl Reloadable for Config {
    fn certificate(&self) -> Option<&CertificateInfo> {
        Some(&self.info)
    }

    fn rules(&self) -> Vec<&LoadedRules> {
        vec![&self.rules]
    }
}

impl ClientPortTls {
    /// Reads the files.
    pub fn load(settings: &ClientPortSettings) -> Result<Self, TlsError> {
        Self::load_with_rules(settings, &CertificateRules::default())
    }

    /// Like [`Self::load`], with rules for the certificates from the client CA.
    pub fn load_with_rules(
        settings: &ClientPortSettings,
        rules: &CertificateRules,
    ) -> Result<Self, TlsError> {
        let (cert, key) = (&settings.cert, &settings.key);
        let is_missing = [cert, key]
            .iter()
            .any(|path| matches!(path.try_exists(), Ok(false)));
        let generated = match &settings.self_signed {
            Some((hosts, years)) if is_missing => Some(Arc::new(auto::generate(cert, key, hosts, *years)?)),
            _ => None,
        };
        let mut contents = match &generated {
            Some(files) => files.to_vec(),
            None => vec![
                PemFile::read(FileKind::Certificate, cert)?,
                PemFile::read(FileKind::Key, key)?,
            ],
        };
        if let Some(ca) = &settings.client_ca {
            contents.push(PemFile::read(FileKind::ClientCa, ca)?);
        }
        let rules = LoadedRules::load(rules, FileKind::ClientCrl)?;
        let is_self_signed = settings.self_signed.is_some();
        let (settings, clients) = (settings.clone(), rules.clone());
        let build = Box::new(move |contents: &[PemFile], now| build(contents, &settings, &clients, now));
        Ok(Self {
            reloader: Arc::new(Reloader::with_contents(contents, build, UnixTime::now())?),
            rules,
            generated,
            is_self_signed,
        })
    }

    /// Writes the certificate and key, if loading has generated them. An error has the certificate's path.
    pub fn save_generated(&self) -> Result<(), (PathBuf, io::Error)> {
        if let Some(files) = &self.generated {
            let path = &files[0].path;
            auto::save(files).map_err(|cause| (path.clone(), cause))?;
            tracing::info!(path = %path.display(), "generated a self-signed certificate for the client port");
        }
        Ok(())
    }

    /// Accepts the connections of `listener` through TLS.
    #[must_use]
    pub fn client_listener(&self, listener: Listener) -> Listener {
        TlsListener::listener(listener, self.rules.clone(), {
            let tls = self.clone();
            Box::new(move || tls.current())
        })
    }

    pub(crate) fn current(&self) -> Arc<ServerSide> {
        Arc::clone(&self.reloader.current().server)
    }

    /// When the certificate in use and its issuers expire. A generated one stays in use afterwards, so it is left out.
    #[must_use]
    pub fn expiries(&self) -> Vec<CertificateExpiry> {
        if self.is_self_signed {
            Vec::new()
        } else {
            self.reloader.expiries()
        }
    }

    /// Reads the files again every [`RELOAD_INTERVAL`](crate::RELOAD_INTERVAL). Never returns.
    pub async fn reload_forever(self) {
        self.reloader.reload_forever().await;
    }
}

fn build(
    contents: &[PemFile],
    settings: &ClientPortSettings,
    rules: &LoadedRules,
    now: UnixTime,
) -> Result<Config, TlsError> {
    let [cert, key, client_ca @ ..] = contents else {
        unreachable!("the list of files starts with the certificate and the key");
    };
    // As in etcd, a generated certificate stays in use after it expires: most of its clients do not verify it.
    let identity = load_identity_at(cert, key, settings.self_signed.is_none().then_some(now))?;
    Ok(Config {
        server: client_port_config(
            cert,
            &identity,
            client_ca.first(),
            rules,
            settings.tls12_suites.as_deref(),
        )?,
        info: identity.info,
        rules: rules.clone(),
    })
}
