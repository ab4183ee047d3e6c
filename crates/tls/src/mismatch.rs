//! Explains a failed handshake of a replica that uses the cluster's secret.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Why a replica that uses a secret has no connection with another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SecretMismatch {
    /// One side does not accept the secret with which the other signs.
    #[error(
        "the other side has another secret, or uses tls_ca instead; each replica must list the first secret of \
         every other"
    )]
    OtherSecret,
    /// The other side uses no TLS, or has no certificate.
    #[error("the other side uses no secret; give every replica the secret, or set open_peer_port on all")]
    NoSecret,
    /// A replica without TLS closes the connection, and so does one that is stopping.
    #[error(
        "the other side closed the connection; unless it is stopping, it uses no secret, so give every replica \
         the secret, or set open_peer_port on all"
    )]
    Closed,
}

impl SecretMismatch {
    /// Returns the mismatch for which a dial has failed, if that is the cause.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }

    pub(crate) fn of_tls_error(error: &io::Error) -> Option<Self> {
        match error.get_ref()?.downcast_ref()? {
            Error::InvalidMessage(InvalidMessage::InvalidContentType) | Error::NoCertificatesPresented => {
                Some(Self::NoSecret)
            }
            Error::InvalidCertificate(CertificateError::UnknownIssuer)
            | Error::AlertReceived(AlertDescription::UnknownCA) => Some(Self::OtherSecret),
            _ => None,
        }
    }
}
