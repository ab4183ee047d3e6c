//! Errors in TLS files. Each is one line that names the file and the fix.

use std::error::Error;
use std::path::PathBuf;
use std::{fmt, io};

/// Which file of a TLS configuration is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// The certificate, followed by any intermediate certificates.
    Certificate,
    /// Its private key.
    Key,
    /// The CA that signs the certificates of replicas.
    Ca,
    /// The CA that signs the certificates of clients.
    ClientCa,
    /// The revocation list for replicas.
    PeerCrl,
    /// The revocation list for clients.
    ClientCrl,
}

impl FileKind {
    /// The name of the flag that sets this file, without its leading dashes.
    #[must_use]
    pub fn setting(self) -> &'static str {
        match self {
            Self::Certificate => "tls-cert",
            Self::Key => "tls-key",
            Self::Ca => "tls-ca",
            Self::ClientCa => "tls-client-ca",
            Self::PeerCrl => "tls-peer-crl",
            Self::ClientCrl => "tls-client-crl",
        }
    }
}

impl fmt::Display for FileKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Certificate => "certificate",
            Self::Key => "private key",
            Self::Ca => "CA",
            Self::ClientCa => "client CA",
            Self::PeerCrl | Self::ClientCrl => "revocation list",
        })
    }
}

/// Why a TLS file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file is missing or cannot be read.
    #[error("the TLS {file} {} cannot be read; check the path and its permissions", path.display())]
    Unreadable {
        /// Which file of the configuration it is.
        file: FileKind,
        /// Its path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// The file is too large.
    #[error("the TLS {file} {} has more than {bytes_max} bytes; use a PEM file", path.display())]
    TooLarge {
        /// Which file of the configuration it is.
        file: FileKind,
        /// Its path.
        path: PathBuf,
        /// The limit.
        bytes_max: u64,
    },
    /// The file has the wrong format or content.
    #[error("the TLS {file} {} {why}; use a PEM file with {wanted}", path.display())]
    NotPem {
        /// Which file of the configuration it is.
        file: FileKind,
        /// Its path.
        path: PathBuf,
        /// What is wrong.
        why: String,
        /// What should be in it.
        wanted: &'static str,
    },
    /// The content of the file cannot be used.
    #[error("the TLS {file} {} cannot be used", path.display())]
    Unusable {
        /// Which file of the configuration it is.
        file: FileKind,
        /// Its path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        cause: Box<rustls::Error>,
    },
    /// Certificate and key do not belong together.
    #[error("the TLS private key {} does not match the certificate {}; use the key that it was issued for",
        key.display(), cert.display())]
    KeyMismatch {
        /// The certificate.
        cert: PathBuf,
        /// The key.
        key: PathBuf,
    },
    /// The certificate has expired or is not valid yet.
    #[error("the TLS certificate {} ({subject}) {validity}; renew it, or correct the system clock", cert.display())]
    OutOfTime {
        /// The certificate.
        cert: PathBuf,
        /// Its subject name.
        subject: String,
        /// The violated bound, such as "expired at ..." or "is not valid before ...".
        validity: String,
    },
    /// The other replicas would reject the certificate.
    #[error("the TLS certificate {} ({subject}) would be rejected {by}", cert.display())]
    Refused {
        /// The certificate.
        cert: PathBuf,
        /// Its subject name.
        subject: String,
        /// The check that would fail, and how to fix it.
        by: String,
        /// The underlying error.
        #[source]
        cause: Box<rustls::Error>,
    },
}

impl TlsError {
    /// The file to fix.
    #[must_use]
    pub fn file(&self) -> FileKind {
        match self {
            Self::Unreadable { file, .. }
            | Self::TooLarge { file, .. }
            | Self::NotPem { file, .. }
            | Self::Unusable { file, .. } => *file,
            Self::KeyMismatch { .. } => FileKind::Key,
            Self::OutOfTime { .. } | Self::Refused { .. } => FileKind::Certificate,
        }
    }

    /// The error and its causes in one line.
    #[must_use]
    pub fn line(&self) -> String {
        let mut line = self.to_string();
        let mut cause = self.source();
        while let Some(error) = cause {
            line.push_str(&format!(": {error}"));
            cause = error.source();
        }
        line
    }
}
