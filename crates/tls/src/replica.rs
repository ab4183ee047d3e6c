//! TLS of one replica.
//!
//! Promises: what would make the other replicas refuse this one (another CA, a name that is missing, a purpose that is not
//! allowed) is found before anything is opened. Replicas speak TLS 1.3 with each other; clients may come with 1.2, and
//! nothing older.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_host::{Listener, Network};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::server::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig};

use crate::accept::Accepting;
use crate::certificate::Facts;
use crate::dial::{Dialling, host, server_name};
use crate::error::{File, TlsError};
use crate::kept::{Kept, Material};
use crate::material::{
    Own, accepting, client_port, clients_of, dialling, own, provider, roots, servers_of, split,
};
use crate::pem::Content;

/// Where a replica's files are, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaFiles {
    /// The replica's certificate, followed by any intermediate certificates. It must allow server and client
    /// authentication, and name every host under which the replica is listed.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The CA of all replicas. Any holder of a certificate from it can act as a replica, so use it for nothing else.
    pub ca: PathBuf,
    /// The CA of clients. If set, clients must present a certificate.
    pub client_ca: Option<PathBuf>,
}

/// A replica's TLS configuration, reloaded when its files change. Clones share it.
#[derive(Clone)]
pub struct ReplicaTls(Arc<Kept<Configs>>);

struct Configs {
    facts: Facts,
    dialling: Arc<ClientConfig>,
    replicas: Arc<ServerConfig>,
    clients: Arc<ServerConfig>,
}

impl Material for Configs {
    fn certificate(&self) -> Option<&Facts> {
        Some(&self.facts)
    }
}

impl ReplicaTls {
    /// Reads the files of a replica that others dial at `addresses`, each `host:port`, and checks them as they would.
    ///
    /// # Errors
    /// [`TlsError`] says what to fix.
    pub fn load<'a>(
        files: &ReplicaFiles,
        addresses: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, TlsError> {
        let hosts: BTreeSet<String> = addresses
            .into_iter()
            .map(|address| host(address).to_owned())
            .collect();
        let mut paths = vec![
            (File::Certificate, files.cert.clone()),
            (File::Key, files.key.clone()),
            (File::Ca, files.ca.clone()),
        ];
        paths.extend(files.client_ca.clone().map(|path| (File::ClientCa, path)));
        let build = Box::new(move |contents: &[Content], now| build(contents, &hosts, now));
        Ok(Self(Arc::new(Kept::load(paths, build, UnixTime::now())?)))
    }

    /// The network between replicas: both sides show a certificate of the replicas' CA, and that of the dialled side is
    /// for the dialled host.
    #[must_use]
    pub fn replicas(&self, below: Arc<dyn Network>) -> Arc<dyn Network> {
        let (dial, accept) = (Arc::clone(&self.0), Arc::clone(&self.0));
        Arc::new(Dialling::new(
            below,
            Box::new(move || Arc::clone(&dial.current().dialling)),
            Some(Box::new(move |listener| {
                let kept = Arc::clone(&accept);
                Accepting::listener(listener, Box::new(move || Arc::clone(&kept.current().replicas)))
            })),
        ))
    }

    /// What clients dial: the replica shows its certificate, and they theirs when there is a CA for them.
    #[must_use]
    pub fn clients(&self, listener: Listener) -> Listener {
        let kept = Arc::clone(&self.0);
        Accepting::listener(listener, Box::new(move || Arc::clone(&kept.current().clients)))
    }

    /// Tells which certificate is in use, then reads the files again every [`LOOK_EVERY`](crate::LOOK_EVERY) and warns
    /// when the certificate nears its end. It does not return; its owner drops it.
    pub async fn keep_fresh(self) {
        self.0.keep_fresh().await;
    }
}

fn build(contents: &[Content], hosts: &BTreeSet<String>, now: UnixTime) -> Result<Configs, TlsError> {
    let find = |file| contents.iter().find(|content| content.file == file);
    let (Some(cert), Some(key), Some(ca)) = (find(File::Certificate), find(File::Key), find(File::Ca)) else {
        unreachable!("a replica's list of files has all three");
    };
    let own = own(cert, key, now)?;
    let trusted = roots(ca)?;
    let servers = servers_of(ca, Arc::clone(&trusted))?;
    let replicas = clients_of(ca, trusted)?;
    as_others_see_it(cert, ca, &own, &servers, &*replicas, hosts, now)?;
    let unusable = |error| cert.unusable(error);
    Ok(Configs {
        dialling: dialling(servers, Some(&own), &[]).map_err(unusable)?,
        replicas: accepting(&own, replicas, provider(), &[&TLS13], &[]).map_err(unusable)?,
        clients: client_port(cert, &own, find(File::ClientCa), None)?,
        facts: own.facts,
    })
}

fn as_others_see_it(
    cert: &Content,
    ca: &Content,
    own: &Own,
    servers: &WebPkiServerVerifier,
    replicas: &dyn ClientCertVerifier,
    hosts: &BTreeSet<String>,
    now: UnixTime,
) -> Result<(), TlsError> {
    let refused = |by: String, cause| TlsError::Refused {
        cert: cert.path.clone(),
        subject: own.facts.subject.clone(),
        by,
        cause: Box::new(brief(cause)),
    };
    let Some((first, below)) = split(own) else {
        return Ok(());
    };
    replicas
        .verify_client_cert(first, below, now)
        .map_err(|cause| refused(format!("by the other replicas; {}", fix(&cause, ca)), cause))?;
    for host in hosts {
        let verified = server_name(host)
            .map_err(|error| rustls::Error::General(error.to_string()))
            .and_then(|name| servers.verify_server_cert(first, below, &name, &[], now));
        verified.map_err(|cause| refused(format!("for the host {host:?}; {}", fix(&cause, ca)), cause))?;
    }
    Ok(())
}

/// Drops the list of supported algorithms from an error, which is a kilobyte of hex.
#[allow(deprecated, reason = "the variant without that list is deprecated")]
fn brief(cause: rustls::Error) -> rustls::Error {
    match cause {
        rustls::Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext {
            ..
        }) => CertificateError::UnsupportedSignatureAlgorithm.into(),
        cause => cause,
    }
}

/// How to reissue a certificate that failed verification.
fn fix(cause: &rustls::Error, ca: &Content) -> String {
    use CertificateError as E;
    let ca = ca.path.display();
    let rustls::Error::InvalidCertificate(cause) = cause else {
        return "list the replica under a valid DNS name or IP address".to_owned();
    };
    match cause {
        E::NotValidForName | E::NotValidForNameContext { .. } => {
            "reissue it with that host in subjectAltName (the common name is ignored)".to_owned()
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "reissue it with extendedKeyUsage=serverAuth,clientAuth".to_owned()
        }
        E::UnsupportedSignatureAlgorithmContext { .. }
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "reissue it with SHA-256 or SHA-384, signed by an RSA, P-256, P-384 or Ed25519 key".to_owned()
        }
        E::Expired | E::ExpiredContext { .. } => "renew the intermediate certificate".to_owned(),
        // rustls has no variant for this error of its verifier.
        E::Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => {
            "it is a CA certificate; use it to sign a certificate with basicConstraints=CA:FALSE".to_owned()
        }
        _ => format!("have the CA in {ca} sign it, and append any intermediate certificates"),
    }
}

#[cfg(test)]
mod tests;
