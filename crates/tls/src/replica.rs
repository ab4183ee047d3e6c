//! TLS for one replica.
//!
//! Loading fails if the other replicas would reject the certificate: for a wrong CA, a missing host
//! name or a missing key usage. Replicas use TLS 1.3 with each other. Clients may also use TLS 1.2.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_host::{CertificateExpiry, Listener, Network};
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use rustls::server::NoClientAuth;
use rustls::version::TLS13;

use crate::accept::TlsListener;
use crate::auto::{self, AnyServer};
use crate::certificate::CertificateInfo;
use crate::configs::{
    ClientSide, Identity, ServerSide, client_config, client_port_config, client_verifier,
    leaf_and_intermediates, load_identity, server_config, server_verifier,
};
use crate::dial::{TlsNetwork, host_of, server_name};
use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;
use crate::provider::provider;
use crate::reload::{Reloadable, Reloader};
use crate::rules::{CertificateRules, LoadedRules};
use crate::verifier::is_ca_used_as_leaf;

/// The paths of a replica's PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaFiles {
    /// The replica's certificate, followed by any intermediate certificates. It must allow server and client
    /// authentication, and name every host under which the replica is listed.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The CA of all replicas. Any certificate from it that a server can use can act as a replica, so use it for nothing else.
    pub ca: PathBuf,
    /// The CA of clients. If set, clients must present a certificate.
    pub client_ca: Option<PathBuf>,
}

/// A replica's TLS configuration, reloaded when its files change. Clones share it.
#[derive(Clone)]
pub struct ReplicaTls(Arc<Reloader<Configs>>);

struct Configs {
    info: CertificateInfo,
    outgoing: Arc<ClientSide>,
    peer_port: Arc<ServerSide>,
    client_port: Arc<ServerSide>,
    rules: Rules,
}

/// These outlive a reload, so an invalid certificate file does not delay a revocation.
#[derive(Clone, Default)]
struct Rules {
    peers: LoadedRules,
    clients: LoadedRules,
}

impl Reloadable for Configs {
    fn certificate(&self) -> Option<&CertificateInfo> {
        Some(&self.info)
    }

    fn rules(&self) -> Vec<&LoadedRules> {
        vec![&self.rules.peers, &self.rules.clients]
    }
}

impl ReplicaTls {
    /// Reads a replica's files, and verifies its certificate as peers would that dial each `host:port` given.
    pub fn load<'a>(
        files: &ReplicaFiles,
        addresses: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, TlsError> {
        let none = CertificateRules::default();
        Self::load_with_rules(files, addresses, &none, &none)
    }

    /// Like [`Self::load`], with rules for other replicas, in both directions, and for certificates from the
    /// client CA. The replica's own certificate need not meet them.
    pub fn load_with_rules<'a>(
        files: &ReplicaFiles,
        addresses: impl IntoIterator<Item = &'a str>,
        peers: &CertificateRules,
        clients: &CertificateRules,
    ) -> Result<Self, TlsError> {
        Self::load_with_dial_identity(files, None, addresses, peers, clients)
    }

    /// Like [`Self::load_with_rules`]. If `dial_identity` names a certificate and its key, the replica presents
    /// that one when it dials, and each of its two certificates needs only one key usage. Its peer port then also
    /// accepts certificates that are valid only for clients.
    pub fn load_with_dial_identity<'a>(
        files: &ReplicaFiles,
        dial_identity: Option<&(PathBuf, PathBuf)>,
        addresses: impl IntoIterator<Item = &'a str>,
        peers: &CertificateRules,
        clients: &CertificateRules,
    ) -> Result<Self, TlsError> {
        let rules = Rules {
            peers: LoadedRules::load(peers, FileKind::PeerCrl)?
                .requiring_server_certificate(dial_identity.is_none()),
            clients: LoadedRules::load(clients, FileKind::ClientCrl)?,
        };
        let hosts: BTreeSet<String> = addresses
            .into_iter()
            .map(|address| host_of(address).to_owned())
            .collect();
        let mut paths = vec![
            (FileKind::Certificate, files.cert.clone()),
            (FileKind::Key, files.key.clone()),
            (FileKind::Ca, files.ca.clone()),
        ];
        paths.extend(files.client_ca.clone().map(|path| (FileKind::ClientCa, path)));
        if let Some((cert, key)) = dial_identity {
            paths.extend([
                (FileKind::Certificate, cert.clone()),
                (FileKind::Key, key.clone()),
            ]);
        }
        let build = Box::new(move |contents: &[PemFile], now| build(contents, &hosts, &rules, now));
        Ok(Self(Arc::new(Reloader::load(paths, build, UnixTime::now())?)))
    }

    /// Encrypts connections and authenticates neither side. No replica verifies the generated certificate, so
    /// it is not stored and does not expire.
    pub fn unauthenticated() -> Result<Self, TlsError> {
        let build = Box::new(|_: &[PemFile], now| build_unauthenticated(now));
        Ok(Self(Arc::new(Reloader::load(
            Vec::new(),
            build,
            UnixTime::now(),
        )?)))
    }

    /// Returns the network between replicas. Both sides present a certificate from the replicas' CA, and the
    /// server's must be valid for the dialled host.
    #[must_use]
    pub fn peer_network(&self, inner: Arc<dyn Network>) -> Arc<dyn Network> {
        let (dial, accept) = (Arc::clone(&self.0), Arc::clone(&self.0));
        let network = TlsNetwork::new(
            inner,
            Box::new(move || Arc::clone(&dial.current().outgoing)),
            Some(Box::new(move |listener| {
                let reloader = Arc::clone(&accept);
                TlsListener::listener(
                    listener,
                    accept.current().rules.peers.clone(),
                    Box::new(move || Arc::clone(&reloader.current().peer_port)),
                )
            })),
        );
        Arc::new(network.refreshing(self.0.current().rules.peers.clone()))
    }

    /// Wraps the client listener in TLS. Clients must present a certificate if a client CA is configured.
    #[must_use]
    pub fn client_listener(&self, listener: Listener) -> Listener {
        let reloader = Arc::clone(&self.0);
        TlsListener::listener(
            listener,
            self.0.current().rules.clients.clone(),
            Box::new(move || Arc::clone(&reloader.current().client_port)),
        )
    }

    /// When the certificates in use and their issuers expire.
    #[must_use]
    pub fn expiries(&self) -> Vec<CertificateExpiry> {
        self.0.expiries()
    }

    /// Logs the certificate in use, then reloads the files every [`RELOAD_INTERVAL`](crate::RELOAD_INTERVAL)
    /// and warns when the certificate is about to expire. Never returns; drop the future to stop it.
    pub async fn reload_forever(self) {
        self.0.reload_forever().await;
    }
}

fn build_unauthenticated(now: UnixTime) -> Result<Configs, TlsError> {
    let path = Path::new("(generated)");
    let [cert, key] = auto::generate(path, path, &["localhost".to_owned()], u32::MAX)?;
    let identity = load_identity(&cert, &key, now)?;
    let servers = Arc::new(AnyServer(provider().signature_verification_algorithms));
    let unusable = |error| cert.unusable(error);
    Ok(Configs {
        outgoing: client_config(servers, None, &[&TLS13], &[]).map_err(unusable)?,
        peer_port: server_config(&identity.key, Arc::new(NoClientAuth), provider(), &[&TLS13], &[])
            .map_err(unusable)?,
        client_port: client_port_config(&cert, &identity, None, &LoadedRules::default(), None)?,
        info: identity.info,
        rules: Rules::default(),
    })
}

fn build(
    contents: &[PemFile],
    hosts: &BTreeSet<String>,
    rules: &Rules,
    now: UnixTime,
) -> Result<Configs, TlsError> {
    use FileKind::{Ca, Certificate, Key};
    let find = |file| contents.iter().find(|content| content.file == file);
    let (Some(cert), Some(key), Some(ca)) = (find(Certificate), find(Key), find(Ca)) else {
        unreachable!("a replica's list of files has a certificate, a key and a CA");
    };
    let identity = load_identity(cert, key, now)?;
    // A separate certificate and key for dialling come last.
    let find_last = |file| contents.iter().rfind(|content| content.file == file);
    let dial_cert = find_last(Certificate).unwrap_or(cert);
    let dial_identity = load_identity(dial_cert, find_last(Key).unwrap_or(key), now)?;
    verify_as_client(dial_cert, ca, &dial_identity, now)?;
    verify_as_server(cert, ca, &identity, hosts, now)?;
    let servers = server_verifier(ca, rules.peers.clone())?;
    let replicas = client_verifier(ca, rules.peers.clone())?;
    let unusable = |error| cert.unusable(error);
    Ok(Configs {
        outgoing: client_config(servers, Some(&dial_identity), &[&TLS13], &[]).map_err(unusable)?,
        peer_port: server_config(&identity.key, replicas, provider(), &[&TLS13], &[]).map_err(unusable)?,
        client_port: client_port_config(cert, &identity, find(FileKind::ClientCa), &rules.clients, None)?,
        rules: rules.clone(),
        info: identity.info,
    })
}

fn rejected(cert: &PemFile, ca: &PemFile, identity: &Identity, by: &str, cause: rustls::Error) -> TlsError {
    TlsError::Refused {
        cert: cert.path.clone(),
        subject: identity.info.subject.clone(),
        by: format!("{by}; {}", fix_hint(&cause, ca)),
        cause: Box::new(strip_algorithms(cause)),
    }
}

fn verify_as_client(
    cert: &PemFile,
    ca: &PemFile,
    identity: &Identity,
    now: UnixTime,
) -> Result<(), TlsError> {
    let replicas = client_verifier(ca, LoadedRules::default())?;
    let Some((leaf, intermediates)) = leaf_and_intermediates(identity) else {
        return Ok(());
    };
    let verified = replicas.verify_client_cert(leaf, intermediates, now);
    verified
        .map(drop)
        .map_err(|cause| rejected(cert, ca, identity, "by the other replicas", cause))
}

fn verify_as_server(
    cert: &PemFile,
    ca: &PemFile,
    identity: &Identity,
    hosts: &BTreeSet<String>,
    now: UnixTime,
) -> Result<(), TlsError> {
    let servers = server_verifier(ca, LoadedRules::default())?;
    let Some((leaf, intermediates)) = leaf_and_intermediates(identity) else {
        return Ok(());
    };
    for host in hosts {
        let verified = server_name(host)
            .map_err(|error| rustls::Error::General(error.to_string()))
            .and_then(|name| servers.verify_server_cert(leaf, intermediates, &name, &[], now));
        verified.map_err(|cause| rejected(cert, ca, identity, &format!("for the host {host:?}"), cause))?;
    }
    Ok(())
}

/// The list of supported algorithms prints as a kilobyte of ids.
fn strip_algorithms(mut cause: rustls::Error) -> rustls::Error {
    if let rustls::Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext {
        supported_algorithms,
        ..
    }) = &mut cause
    {
        supported_algorithms.clear();
    }
    cause
}

/// How to reissue a certificate that failed verification.
fn fix_hint(cause: &rustls::Error, ca: &PemFile) -> String {
    use CertificateError as E;
    let ca = ca.path.display();
    if is_ca_used_as_leaf(cause) {
        return format!(
            "it is a CA certificate; have the CA in {ca} sign it, or reissue it with basicConstraints=CA:FALSE"
        );
    }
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
            "reissue it with SHA-256 or SHA-384, signed by an RSA, P-256, P-384, P-521 or Ed25519 key"
                .to_owned()
        }
        E::Expired | E::ExpiredContext { .. } => "renew the intermediate certificate".to_owned(),
        _ => format!("have the CA in {ca} sign it, and append any intermediate certificates"),
    }
}

#[cfg(test)]
mod tests;
