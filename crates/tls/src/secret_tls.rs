//! Mutual TLS between replicas that share a secret.
//!
//! Each secret yields the key of a CA. At its start, and when its secrets change, a replica signs a new certificate with
//! the CA of its first secret, and trusts the CAs of all. A secret's holder can sign any certificate, so host names
//! would prove nothing, and every certificate has the same.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use quorate_host::{Listener, Network};
use rcgen::{ExtendedKeyUsagePurpose, KeyPair, PKCS_ED25519};
use rustls::version::TLS13;

use crate::accept::{Hello, TlsListener, warning_reason};
use crate::authority::{self, Authority, always_valid, cannot_derive, derived_file};
use crate::configs::{
    ClientSide, ServerSide, client_config, client_verifier, load_identity_at, server_config, server_verifier,
};
use crate::dial::{TlsNetwork, explain_tls_error, is_closed};
use crate::error::{FileKind, TlsError};
use crate::mismatch::SecretMismatch;
use crate::pem::PemFile;
use crate::provider::provider;
use crate::rules::LoadedRules;
use crate::secret::{Secret, Secrets};

// Replicas of different releases must agree on these two, and on the name of a CA.
const CA_KEY_LABEL: &str = "peer CA";
const REPLICA_HOST: &str = "replica.quorate.invalid";
/// What precedes the seed of an Ed25519 key in PKCS#8 (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The TLS configuration that a replica derives from the cluster's secrets. Clones share it.
#[derive(Clone)]
pub struct SecretTls {
    sides: Arc<ArcSwap<Sides>>,
    /// Has no conditions. It tells the established connections of a change.
    rules: LoadedRules,
}

struct Sides {
    outgoing: Arc<ClientSide>,
    incoming: Arc<ServerSide>,
}

impl Sides {
    fn new(secrets: &Secrets) -> Result<Self, TlsError> {
        let [cert, key, ca] = issue(secrets).map_err(cannot_derive)?;
        let identity = load_identity_at(&cert, &key, None)?;
        let servers = server_verifier(&ca, LoadedRules::default())?;
        let clients = client_verifier(&ca, LoadedRules::default())?;
        let unusable = |error| cert.unusable(error);
        Ok(Self {
            outgoing: client_config(servers, Some(&identity), &[&TLS13], &[]).map_err(unusable)?,
            incoming: server_config(&identity.key, clients, provider(), &[&TLS13], &[]).map_err(unusable)?,
        })
    }
}

impl SecretTls {
    /// Derives the CAs, and signs this replica's certificate.
    pub fn new(secrets: &Secrets) -> Result<Self, TlsError> {
        Ok(Self {
            sides: Arc::new(ArcSwap::from_pointee(Sides::new(secrets)?)),
            rules: LoadedRules::default(),
        })
    }

    /// Uses other secrets from now on, and closes the connections that a removed one has admitted.
    pub fn replace(&self, secrets: &Secrets) -> Result<(), TlsError> {
        self.sides.store(Arc::new(Sides::new(secrets)?));
        self.rules.announce_change();
        Ok(())
    }

    /// Returns the network between replicas, on which each side proves that it has a secret that the other accepts.
    #[must_use]
    pub fn peer_network(&self, inner: Arc<dyn Network>) -> Arc<dyn Network> {
        let (dialling, accepting) = (Arc::clone(&self.sides), self.clone());
        let network = TlsNetwork::new(
            inner,
            Box::new(move || Arc::clone(&dialling.load().outgoing)),
            Some(Box::new(move |listener| {
                let sides = Arc::clone(&accepting.sides);
                let offer = Box::new(move |_: &Hello| Ok(Arc::clone(&sides.load().incoming).into()));
                let rules = accepting.rules.clone();
                Listener::new(TlsListener::offering(listener, rules, offer, rejection_reason))
            })),
        );
        Arc::new(
            network
                .refreshing(self.rules.clone())
                .expecting_host(REPLICA_HOST.to_owned())
                .explaining(explain_dial_error),
        )
    }
}

fn rejection_reason(error: &io::Error) -> Option<String> {
    match SecretMismatch::of_tls_error(error) {
        Some(mismatch) => Some(mismatch.to_string()),
        None => warning_reason(error),
    }
}

fn explain_dial_error(error: io::Error) -> io::Error {
    let closed = is_closed(&error).then_some(SecretMismatch::Closed);
    match SecretMismatch::of_tls_error(&error).or(closed) {
        Some(mismatch) => io::Error::new(io::ErrorKind::InvalidData, mismatch),
        None => explain_tls_error(error),
    }
}

/// Returns a new certificate, its key, and the CAs to trust.
fn issue(secrets: &Secrets) -> Result<[PemFile; 3], rcgen::Error> {
    let authorities: Vec<_> = secrets.iter().map(authority).collect::<Result<_, _>>()?;
    let key = KeyPair::generate()?;
    let mut params = always_valid("Quorate replica", vec![REPLICA_HOST.to_owned()])?;
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let cert = params.signed_by(&key, &authorities[0])?;
    Ok([
        derived_file(FileKind::Certificate, cert.pem()),
        derived_file(FileKind::Key, key.serialize_pem()),
        derived_file(FileKind::Ca, authorities.iter().map(|ca| ca.pem()).collect()),
    ])
}

fn authority(secret: &Secret) -> Result<Authority, rcgen::Error> {
    let der = [ED25519_PKCS8_PREFIX, &secret.key(CA_KEY_LABEL)].concat();
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&der.into(), &PKCS_ED25519)?;
    let id = base16ct::lower::encode_string(&key.public_key_raw()[..8]);
    authority::authority(&format!("Quorate cluster {id}"), key)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::UnixTime;

    use super::*;
    use crate::certificate::common_name;

    fn secrets() -> Secrets {
        Secrets::parse("0123456789abcdef0123456789abcdef", "the test").unwrap()
    }

    /// The name has the start of the public key, here as Python's `hmac` and OpenSSL derive it.
    #[test]
    fn the_ca_of_a_secret_never_changes() {
        let ca = authority(secrets().first()).unwrap();
        assert_eq!(common_name(ca.der()).unwrap(), "Quorate cluster 5019d404e71de723");
    }

    #[test]
    fn a_certificate_is_valid_whatever_the_clock_shows() {
        let [cert, ..] = issue(&secrets()).unwrap();
        let [.., ca] = issue(&secrets()).unwrap();
        let verifier = client_verifier(&ca, LoadedRules::default()).unwrap();
        let cert = cert.certificates().unwrap().remove(0);
        for years in [0, 57, 5_000] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(years * 365 * 86_400));
            verifier.verify_client_cert(&cert, &[], now).unwrap();
        }
    }
}
