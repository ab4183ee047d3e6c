//! What TLS tells the layers that do not depend on it: the identity of a connection, and when certificates expire.

use std::sync::{Arc, OnceLock};

/// The end of a certificate that this process needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// Seconds since 1970.
    pub at_s: i64,
    /// Set once its renewal is overdue.
    pub warning: Option<String>,
}

/// The common name of a client's verified certificate. It is in the extensions of every request on that connection.
#[derive(Debug, Clone)]
pub struct CertificateName(Arc<str>);

impl CertificateName {
    /// The caller must have verified the certificate.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(name.into())
    }

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// This is in the extensions of every request that a client has sent over TLS.
#[derive(Debug, Clone, Copy)]
pub struct Encrypted;

/// A built-in login whose password a client has proved to know.
pub struct ProvedLogin {
    /// The user name.
    pub user: &'static str,
    /// The password, which identifies the secret.
    pub password: String,
}

/// The result of the TLS handshake of an accepted connection.
///
/// The handshake runs on the first read, after this value was cloned, so all clones share one cell.
#[derive(Clone, Default)]
pub struct Handshake(Arc<OnceLock<Identity>>);

enum Identity {
    Anonymous,
    Named(CertificateName),
    LoggedIn(Arc<ProvedLogin>),
}

impl Handshake {
    /// Records a success, with the common name of the client's verified certificate.
    pub fn end(&self, name: Option<String>) {
        let named = |name: String| Identity::Named(CertificateName::new(&name));
        self.0.get_or_init(|| name.map_or(Identity::Anonymous, named));
    }

    /// Records a success in which the client has proved `login`.
    pub fn end_with_login(&self, login: Arc<ProvedLogin>) {
        self.0.get_or_init(|| Identity::LoggedIn(login));
    }

    /// False before the handshake, and on a connection without TLS.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.get().is_some()
    }

    /// The common name of the client's certificate.
    #[must_use]
    pub fn certificate_name(&self) -> Option<&CertificateName> {
        match self.0.get()? {
            Identity::Named(name) => Some(name),
            _ => None,
        }
    }

    /// The login that the client has proved.
    #[must_use]
    pub fn login(&self) -> Option<&ProvedLogin> {
        match self.0.get()? {
            Identity::LoggedIn(login) => Some(login),
            _ => None,
        }
    }
}
