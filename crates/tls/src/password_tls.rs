//! TLS in which a client and a replica prove to each other that they know the password of a built-in login.
//!
//! Both derive a CA and a host name from the password. The client asks for that host, and accepts only a certificate
//! from that CA. It presents the CA's own certificate, which logs its connection in. So the password never travels,
//! and a server that does not know it gets no request.
//!
//! The Go and Python clients derive the same values, which therefore never change. `docs/internals/client-protocol.md`
//! defines them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_host::{BoxFuture, Listener, Network, Stream};
use ring::hmac;
use rustls::version::TLS13;

use crate::authority::{Authority, authority, cannot_derive, derived_file, p256_key};
use crate::configs::{ALPN_H2, client_config, load_identity_at, server_verifier};
use crate::dial::{TlsNetwork, explain_tls_error, is_closed};
use crate::error::{FileKind, TlsError};
use crate::rules::LoadedRules;

pub(crate) const LOGIN_DOMAIN: &str = ".login.quorate.invalid";

/// The error of a dial whose server has not proved that it knows the password.
pub const UNKNOWN_PASSWORD: &str = "does not know the password of this login";
const NO_TLS: &str = "does not answer with TLS; it may be down or overloaded. Only for a replica of 0.10.0 or without \
    a secret, and for an HTTP/2 load balancer, write http:// before the seeds, which sends the password in the clear";

/// What derives from the password of one login. Under another name, the same password gives other values.
pub(crate) struct PasswordCa {
    pub(crate) host: String,
    pub(crate) authority: Authority,
}

impl PasswordCa {
    pub(crate) fn new(user: &str, password: &str) -> Result<Self, rcgen::Error> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, password.trim().as_bytes());
        let derive = |label: &str| -> [u8; 32] {
            let mac = hmac::sign(&key, format!("{label} {user}").as_bytes());
            mac.as_ref().try_into().expect("SHA-256 has 32 bytes")
        };
        let id = base16ct::lower::encode_string(&derive("quorate login name")[..8]);
        Ok(Self {
            host: format!("{id}{LOGIN_DOMAIN}"),
            authority: authority(&format!("login_{id}"), p256_key(derive("quorate login key"))?)?,
        })
    }
}

/// What a client does with the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordUse {
    /// It checks the replica, and logs in.
    LogIn,
    /// It only checks the replica. Its connections have no rights, so it may relay the calls of others.
    CheckOnly,
}

/// Returns a network that dials replicas with the TLS of a built-in login, and listens as `inner` does.
///
/// Each dial asks for the `password` again, so no new connection trusts a former one.
pub fn password_network(
    inner: Arc<dyn Network>,
    user: &str,
    password: impl Fn() -> String + Send + Sync + 'static,
    usage: PasswordUse,
) -> Arc<dyn Network> {
    Arc::new(PasswordNetwork {
        inner,
        user: user.to_owned(),
        password: Box::new(password),
        usage,
        latest: Mutex::default(),
    })
}

struct PasswordNetwork {
    inner: Arc<dyn Network>,
    user: String,
    password: Box<dyn Fn() -> String + Send + Sync>,
    usage: PasswordUse,
    /// The last password and its network.
    latest: Mutex<Option<(String, Arc<TlsNetwork>)>>,
}

impl PasswordNetwork {
    fn current(&self) -> io::Result<Arc<TlsNetwork>> {
        let password = (self.password)();
        let mut latest = self.latest.lock();
        if let Some((_, network)) = latest.as_ref().filter(|(known, _)| *known == password) {
            return Ok(Arc::clone(network));
        }
        let network = Arc::new(self.derive(&password).map_err(io::Error::other)?);
        *latest = Some((password, Arc::clone(&network)));
        Ok(network)
    }

    fn derive(&self, password: &str) -> Result<TlsNetwork, TlsError> {
        let PasswordCa { host, authority } = PasswordCa::new(&self.user, password).map_err(cannot_derive)?;
        let ca = derived_file(FileKind::Ca, authority.pem());
        let key = derived_file(FileKind::Key, authority.key().serialize_pem());
        let identity = load_identity_at(&ca, &key, None)?;
        let identity = (self.usage == PasswordUse::LogIn).then_some(&identity);
        let servers = server_verifier(&ca, LoadedRules::default())?;
        let config = client_config(servers, identity, &[&TLS13], &[ALPN_H2]).map_err(cannot_derive)?;
        let config = Box::new(move || Arc::clone(&config));
        Ok(TlsNetwork::new(Arc::clone(&self.inner), config, None)
            .expecting_host(host)
            .explaining(explain))
    }
}

fn explain(error: io::Error) -> io::Error {
    let why = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => UNKNOWN_PASSWORD,
        Some(rustls::Error::InvalidMessage(_)) => NO_TLS,
        None if is_closed(&error) => NO_TLS,
        _ => return explain_tls_error(error),
    };
    io::Error::new(io::ErrorKind::InvalidData, why)
}

impl Network for PasswordNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move { self.current()?.dial(address).await })
    }

    fn knock(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        self.inner.knock(address)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}
