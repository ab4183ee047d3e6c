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

/// The common name of the other side's verified certificate. It is in the extensions of every request on a
/// client connection.
///
/// The handshake runs on the first read, after this value was cloned, so all clones share one cell.
#[derive(Debug, Clone, Default)]
pub struct CertificateName(Arc<OnceLock<String>>);

impl CertificateName {
    /// Records the name after the certificate was verified. Only the first call counts.
    pub fn set(&self, name: String) {
        let _ = self.0.set(name);
    }

    /// Returns the name, or `None` before the handshake or if no certificate with a common name was sent.
    #[must_use]
    pub fn get(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }
}
