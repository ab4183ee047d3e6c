//! Builds rustls configurations from the contents of certificate, key and CA files.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientCertVerifierBuilder, NoClientAuth, NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, InconsistentKeys, RootCertStore, ServerConfig, SupportedProtocolVersion};

use crate::certificate::{CertificateInfo, unix_seconds};
use crate::error::TlsError;
use crate::pem::PemFile;
use crate::provider::provider;
use crate::rules::LoadedRules;
use crate::verifier::Verifier;

/// The ALPN id of HTTP/2. gRPC clients in other languages require it to be negotiated.
pub(crate) const ALPN_H2: &[u8] = b"h2";
pub(crate) const CLIENT_PROTOCOLS: &[&[u8]] = &[ALPN_H2, b"http/1.1", b"http/1.0"];

/// A configuration with its verifier, which also checks the established connections.
pub(crate) struct Side<C, V: ?Sized> {
    pub(crate) config: Arc<C>,
    pub(crate) verifier: Arc<V>,
}

pub(crate) type ServerSide = Side<ServerConfig, dyn ClientCertVerifier>;
pub(crate) type ClientSide = Side<ClientConfig, dyn ServerCertVerifier>;

#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) info: CertificateInfo,
}

/// Reads a certificate and its key, and checks that they match and are valid now.
pub(crate) fn load_identity(cert: &PemFile, key: &PemFile, now: UnixTime) -> Result<Identity, TlsError> {
    load_identity_at(cert, key, Some(now))
}

/// Like [`load_identity`], but checks the dates only if `now` is given.
pub(crate) fn load_identity_at(
    cert: &PemFile,
    key: &PemFile,
    now: Option<UnixTime>,
) -> Result<Identity, TlsError> {
    let mut chain = cert.certificates()?;
    let signer = provider().key_provider.load_private_key(key.key()?);
    let signer = signer.map_err(|_| {
        key.bad_content("has an unsupported type or size (reissue the certificate with a new key)")
    })?;
    // TLS sends the key's own certificate first, but some tools write the CA first.
    let matches = |certificate: &CertificateDer<'static>| {
        CertifiedKey::new(vec![certificate.clone()], Arc::clone(&signer))
            .keys_match()
            .is_ok()
    };
    let leaf = chain.iter().position(matches).unwrap_or(0);
    chain[..=leaf].reverse();
    let info = CertificateInfo::read(&chain[0]);
    let info = info.ok_or_else(|| cert.unusable(rustls::CertificateError::BadEncoding.into()))?;
    if info.is_v1 {
        return Err(cert.bad_content(
            "is X.509 version 1 (reissue it with a subjectAltName: openssl x509 -req -extfile FILE)",
        ));
    }
    let out_of_time = |validity| TlsError::OutOfTime {
        cert: cert.path.clone(),
        subject: info.subject.clone(),
        validity,
    };
    let now = now.map(|now| i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    if now.is_some_and(|now| now > unix_seconds(info.not_after)) {
        return Err(out_of_time(format!("expired at {}", info.not_after)));
    }
    if now.is_some_and(|now| now < unix_seconds(info.not_before)) {
        return Err(out_of_time(format!("is not valid before {}", info.not_before)));
    }
    let pair = CertifiedKey::new(chain, signer);
    pair.keys_match().map_err(|error| match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => TlsError::KeyMismatch {
            cert: cert.path.clone(),
            key: key.path.clone(),
        },
        rustls::Error::InvalidCertificate(_) => cert.unusable(error),
        error => key.unusable(error),
    })?;
    let key = Arc::new(pair);
    Ok(Identity { key, info })
}

/// Trusts every certificate in a CA file, so the file can hold the old and the new CA during a rotation.
fn load_roots(ca: &PemFile) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in ca.certificates()? {
        roots.add(certificate).map_err(|error| ca.unusable(error))?;
    }
    Ok(Arc::new(roots))
}

pub(crate) fn server_verifier(
    ca: &PemFile,
    rules: LoadedRules,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let roots = load_roots(ca)?;
    let webpki = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider()).build();
    Ok(Arc::new(Verifier {
        webpki: webpki.map_err(|error| ca.unusable(rustls::Error::General(error.to_string())))?,
        roots,
        algorithms: provider().signature_verification_algorithms,
        rules,
    }))
}

pub(crate) fn client_verifier(
    ca: &PemFile,
    rules: LoadedRules,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    build_client_verifier(ca, rules, |builder| builder)
}

/// Also admits a client that presents no certificate.
pub(crate) fn optional_client_verifier(ca: &PemFile) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    build_client_verifier(
        ca,
        LoadedRules::default(),
        ClientCertVerifierBuilder::allow_unauthenticated,
    )
}

fn build_client_verifier(
    ca: &PemFile,
    rules: LoadedRules,
    configure: fn(ClientCertVerifierBuilder) -> ClientCertVerifierBuilder,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let roots = load_roots(ca)?;
    let webpki = configure(WebPkiClientVerifier::builder_with_provider(
        Arc::clone(&roots),
        provider(),
    ))
    .build();
    Ok(Arc::new(Verifier {
        webpki: webpki.map_err(|error| ca.unusable(rustls::Error::General(error.to_string())))?,
        roots,
        algorithms: provider().signature_verification_algorithms,
        rules,
    }))
}

/// `tls12_suites` restricts TLS 1.2 to the cipher suites with these IANA names.
pub(crate) fn client_port_config(
    cert: &PemFile,
    identity: &Identity,
    client_ca: Option<&PemFile>,
    rules: &LoadedRules,
    tls12_suites: Option<&[String]>,
) -> Result<Arc<ServerSide>, TlsError> {
    let clients = match client_ca {
        Some(ca) => client_verifier(ca, rules.clone())?,
        None => Arc::new(NoClientAuth),
    };
    let mut provider = Arc::unwrap_or_clone(provider());
    if let Some(allowed) = tls12_suites {
        provider.cipher_suites.retain(|suite| {
            suite.tls13().is_some()
                || allowed
                    .iter()
                    .any(|name| Some(name.as_str()) == suite.suite().as_str())
        });
    }
    // Clients of etcd 3.5.0 to 3.5.7 support nothing newer than TLS 1.2.
    let has_tls12 = provider.cipher_suites.iter().any(|suite| suite.tls13().is_none());
    let versions = if has_tls12 {
        vec![&TLS13, &TLS12]
    } else {
        vec![&TLS13]
    };
    server_config(
        &identity.key,
        clients,
        Arc::new(provider),
        &versions,
        CLIENT_PROTOCOLS,
    )
    .map_err(|error| cert.unusable(error))
}

pub(crate) fn server_config(
    identity: &Arc<CertifiedKey>,
    clients: Arc<dyn ClientCertVerifier>,
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    protocols: &[&[u8]],
) -> Result<Arc<ServerSide>, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(Arc::clone(&clients))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(identity))));
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    // Disable resumption, which would skip verification. TLS 1.2 tickets are off by default.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(Side {
        config: Arc::new(config),
        verifier: clients,
    }))
}

pub(crate) fn client_config(
    servers: Arc<dyn ServerCertVerifier>,
    identity: Option<&Identity>,
    versions: &[&'static SupportedProtocolVersion],
    protocols: &[&[u8]],
) -> Result<Arc<ClientSide>, rustls::Error> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&servers));
    let mut config = match identity {
        Some(identity) => {
            config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&identity.key))))
        }
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(Side {
        config: Arc::new(config),
        verifier: servers,
    }))
}

pub(crate) fn leaf_and_intermediates<'a>(
    identity: &'a Identity,
) -> Option<(&'a CertificateDer<'a>, &'a [CertificateDer<'a>])> {
    identity.key.cert.split_first()
}
