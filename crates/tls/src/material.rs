//! Builds rustls configurations from the content of the files.

use std::sync::Arc;

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, InconsistentKeys, RootCertStore, ServerConfig, SupportedProtocolVersion};

use crate::certificate::{Facts, unix_s};
use crate::error::TlsError;
use crate::pem::Content;

/// What gRPC speaks; clients in other languages insist on hearing it.
pub(crate) const H2: &[u8] = b"h2";

/// A certificate with its key.
#[derive(Debug)]
pub(crate) struct Own {
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) facts: Facts,
}

/// The cryptography; the process's default is not asked, because others may have set it.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Reads a certificate and its key, and checks that they match and are valid now.
pub(crate) fn own(cert: &Content, key: &Content, now: UnixTime) -> Result<Own, TlsError> {
    let mut chain = cert.certificates()?;
    let signer = provider().key_provider.load_private_key(key.key()?);
    let signer = signer.map_err(|_| {
        key.not_pem("has an unsupported type or size (reissue the certificate with a new key)")
    })?;
    // TLS sends the key's own certificate first, but some tools write the CA first.
    let matches = |one: &CertificateDer<'static>| {
        CertifiedKey::new(vec![one.clone()], Arc::clone(&signer))
            .keys_match()
            .is_ok()
    };
    let leaf = chain.iter().position(matches).unwrap_or(0);
    chain[..=leaf].reverse();
    let facts = Facts::read(&chain[0]);
    let facts = facts.ok_or_else(|| cert.unusable(rustls::CertificateError::BadEncoding.into()))?;
    if facts.is_v1 {
        return Err(cert.not_pem(
            "is X.509 version 1 (reissue it with a subjectAltName: openssl x509 -req -extfile FILE)",
        ));
    }
    let out_of_time = |validity| TlsError::OutOfTime {
        cert: cert.path.clone(),
        subject: facts.subject.clone(),
        validity,
    };
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now > unix_s(facts.not_after) {
        return Err(out_of_time(format!("expired at {}", facts.not_after)));
    }
    if now < unix_s(facts.not_before) {
        return Err(out_of_time(format!("is not valid before {}", facts.not_before)));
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
    Ok(Own { key, facts })
}

/// Reads a CA: every certificate in the file is trusted, so that the old and the new one can stand there while they change.
pub(crate) fn roots(ca: &Content) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in ca.certificates()? {
        roots.add(certificate).map_err(|error| ca.unusable(error))?;
    }
    Ok(Arc::new(roots))
}

/// Verifies servers of a CA.
pub(crate) fn servers_of(
    ca: &Content,
    roots: Arc<RootCertStore>,
) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
    WebPkiServerVerifier::builder_with_provider(roots, provider())
        .build()
        .map_err(|error| ca.unusable(rustls::Error::General(error.to_string())))
}

/// Verifies clients of a CA.
pub(crate) fn clients_of(
    ca: &Content,
    roots: Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    WebPkiClientVerifier::builder_with_provider(roots, provider())
        .build()
        .map_err(|error| ca.unusable(rustls::Error::General(error.to_string())))
}

/// How the client port accepts connections. `tls12_suites` restricts TLS 1.2 to the suites with these IANA names.
pub(crate) fn client_port(
    cert: &Content,
    own: &Own,
    client_ca: Option<&Content>,
    tls12_suites: Option<&[String]>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let clients = match client_ca {
        Some(ca) => clients_of(ca, roots(ca)?)?,
        None => Arc::new(NoClientAuth),
    };
    let mut provider = ring::default_provider();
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
    let protocols = [H2, b"http/1.1", b"http/1.0"];
    accepting(own, clients, Arc::new(provider), &versions, &protocols).map_err(|error| cert.unusable(error))
}

/// How connections are accepted, in one of these versions of TLS.
pub(crate) fn accepting(
    own: &Own,
    clients: Arc<dyn ClientCertVerifier>,
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&own.key))));
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    // A resumed session would not be verified anew; without a ticketer there are no tickets of TLS 1.2 either.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// How connections are dialled.
pub(crate) fn dialling(
    servers: Arc<WebPkiServerVerifier>,
    own: Option<&Own>,
    protocols: &[&[u8]],
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_webpki_verifier(servers);
    let mut config = match own {
        Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&own.key)))),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The first certificate of a chain and those below it.
pub(crate) fn split<'a>(own: &'a Own) -> Option<(&'a CertificateDer<'a>, &'a [CertificateDer<'a>])> {
    own.key.cert.split_first()
}
