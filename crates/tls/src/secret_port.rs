//! The TLS that a replica derives from its secrets for the client port. That port also serves plaintext.
//!
//! The host that a client asks for decides which certificate it gets:
//! - For the host of a built-in login, the login's own CA signs; see [`crate::password_tls`].
//! - For any other host, the clients' CA of the first secret signs a certificate with that name. No password leads to
//!   this CA, so a worker cannot impersonate the cluster to those who trust it.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use quorate_host::{Listener, ProvedLogin};
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::version::TLS13;
use rustls::{ALL_VERSIONS, SupportedProtocolVersion};

use crate::accept::{Hello, Offer, TlsListener, warning_reason};
use crate::authority::{Authority, always_valid, authority, cannot_derive, derived_file, p256_key};
use crate::configs::{CLIENT_PROTOCOLS, ServerSide, optional_client_verifier, server_config};
use crate::dial::host_of;
use crate::error::{FileKind, TlsError};
use crate::login::BuiltInLogin;
use crate::password_tls::{LOGIN_DOMAIN, PasswordCa};
use crate::provider::provider;
use crate::rules::LoadedRules;
use crate::secret::{Secret, Secrets};

/// Clients keep this CA in files, so neither its key nor its name ever changes.
const CA_KEY_LABEL: &str = "client port CA";
/// A client chooses the host that it asks for, so the certificates that are kept need a bound.
const SIGNED_MAX: usize = 256;

/// The certificates of the clients' CAs in PEM, one for each secret.
pub fn client_port_cas(secrets: &Secrets) -> Result<String, TlsError> {
    let pem = |secret| Ok(clients_authority(secret)?.pem());
    secrets.iter().map(pem).collect()
}

fn clients_authority(secret: &Secret) -> Result<Authority, TlsError> {
    let name = format!("Quorate secret {}", secret.id());
    let key = p256_key(secret.key(CA_KEY_LABEL));
    key.and_then(|key| authority(&name, key)).map_err(cannot_derive)
}

/// The client port's TLS configuration. Clones share it.
#[derive(Clone)]
pub struct SecretPortTls {
    offers: Arc<ArcSwap<Offers>>,
    /// A client names no host when it dials an IP address, so every certificate has these.
    addresses: Arc<[IpAddr]>,
    /// Has no conditions. It tells the established connections of a change.
    rules: LoadedRules,
}

struct Offers {
    key: ReplicaKey,
    clients_authority: Authority,
    /// By the login's host. Never empty.
    logins: Vec<(String, Offer)>,
    /// What `clients_authority` has signed, by the hosts. A browser's user accepts one certificate, and not its CA.
    signed: Mutex<HashMap<Vec<String>, Arc<ServerSide>>>,
}

/// The key of all certificates that this replica presents.
struct ReplicaKey {
    pair: KeyPair,
    signer: Arc<dyn SigningKey>,
}

impl SecretPortTls {
    /// `replicas` are the client addresses of the listed replicas, each `host:port`.
    pub fn new<'a>(secrets: &Secrets, replicas: impl IntoIterator<Item = &'a str>) -> Result<Self, TlsError> {
        let listed = replicas.into_iter().flat_map(|address| host_of(address).parse());
        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        Ok(Self {
            offers: Arc::new(ArcSwap::from_pointee(Offers::new(secrets)?)),
            addresses: listed.chain(loopback).collect(),
            rules: LoadedRules::default(),
        })
    }

    /// Uses other secrets from now on, and closes the connections that a removed one has logged in.
    pub fn replace(&self, secrets: &Secrets) -> Result<(), TlsError> {
        self.offers.store(Arc::new(Offers::new(secrets)?));
        self.rules.announce_change();
        Ok(())
    }

    /// Accepts the connections of `listener` through TLS if their first byte is that of a handshake.
    #[must_use]
    pub fn client_listener(&self, listener: Listener) -> Listener {
        let tls = self.clone();
        let offer = Box::new(move |hello: &Hello| tls.offer(hello));
        let listener = TlsListener::offering(listener, self.rules.clone(), offer, rejection_reason);
        Listener::new(listener.allowing_plaintext())
    }

    fn offer(&self, hello: &Hello) -> Result<Offer, rustls::Error> {
        let offers = self.offers.load();
        if let Some(host) = hello.host.as_ref().filter(|host| host.ends_with(LOGIN_DOMAIN)) {
            // Another login's certificate tells the client that this replica does not know its password.
            let known = offers.logins.iter().find(|(known, _)| known == host);
            return Ok(known.unwrap_or(&offers.logins[0]).1.clone());
        }
        let addresses = self.addresses.iter().chain(&hello.local).map(IpAddr::to_string);
        let hosts = hello.host.iter().cloned().chain(addresses).collect();
        offers.for_hosts(hosts).map(Offer::from)
    }
}

impl Offers {
    fn new(secrets: &Secrets) -> Result<Self, TlsError> {
        let key = ReplicaKey::generate()?;
        let mut logins = Vec::new();
        for secret in secrets.iter() {
            for login in BuiltInLogin::ALL {
                let (user, password) = (login.name(), secret.password(login.name()));
                let PasswordCa { host, authority } =
                    PasswordCa::new(user, &password).map_err(cannot_derive)?;
                let clients = optional_client_verifier(&derived_file(FileKind::Ca, authority.pem()))?;
                let side = key.side(&authority, vec![host.clone()], Some(clients));
                let offer = Offer {
                    side: side.map_err(cannot_derive)?,
                    login: Some(Arc::new(ProvedLogin { user, password })),
                };
                logins.push((host, offer));
            }
        }
        Ok(Self {
            key,
            clients_authority: clients_authority(secrets.first())?,
            logins,
            signed: Mutex::default(),
        })
    }

    fn for_hosts(&self, hosts: Vec<String>) -> Result<Arc<ServerSide>, rustls::Error> {
        let mut signed = self.signed.lock();
        if let Some(side) = signed.get(&hosts) {
            return Ok(Arc::clone(side));
        }
        if signed.len() == SIGNED_MAX {
            signed.clear();
        }
        let side = self.key.side(&self.clients_authority, hosts.clone(), None)?;
        signed.insert(hosts, Arc::clone(&side));
        Ok(side)
    }
}

impl ReplicaKey {
    fn generate() -> Result<Self, TlsError> {
        let pair = KeyPair::generate().map_err(cannot_derive)?;
        let der = derived_file(FileKind::Key, pair.serialize_pem()).key()?;
        let signer = provider().key_provider.load_private_key(der);
        Ok(Self {
            signer: signer.map_err(cannot_derive)?,
            pair,
        })
    }

    /// A configuration with a new certificate for `hosts`. That of a login verifies its `clients`.
    fn side(
        &self,
        authority: &Authority,
        hosts: Vec<String>,
        clients: Option<Arc<dyn ClientCertVerifier>>,
    ) -> Result<Arc<ServerSide>, rustls::Error> {
        let is_login = clients.is_some();
        let signed = always_valid("Quorate replica", hosts).and_then(|mut params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            // Python's `ssl` requires this identifier. Each client builds a login's CA itself, with one of its own.
            params.use_authority_key_identifier_extension = !is_login;
            params.signed_by(&self.pair, authority)
        });
        let certificate = signed.map_err(|error| rustls::Error::General(error.to_string()))?;
        let identity = CertifiedKey::new(vec![certificate.into()], Arc::clone(&self.signer));
        let versions: &[&SupportedProtocolVersion] = if is_login { &[&TLS13] } else { ALL_VERSIONS };
        let clients = clients.unwrap_or_else(|| Arc::new(NoClientAuth));
        server_config(
            &Arc::new(identity),
            clients,
            provider(),
            versions,
            CLIENT_PROTOCOLS,
        )
    }
}

fn rejection_reason(error: &io::Error) -> Option<String> {
    match error.get_ref()?.downcast_ref()? {
        rustls::Error::AlertReceived(_) => Some(
            "the client does not trust this replica; give it the password of `quorate secret password`, or the CA of \
             `quorate secret ca`, for this cluster's secret"
                .to_owned(),
        ),
        _ => warning_reason(error),
    }
}

#[cfg(test)]
mod tests;
