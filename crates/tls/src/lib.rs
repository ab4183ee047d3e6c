//! TLS between replicas and for clients, as a layer over [`quorate_host::Network`].
//!
//! - Replicas use TLS 1.3 with each other. Clients may also use TLS 1.2.
//! - Between replicas, both sides present a certificate from the replicas' CA, and the dialling side also
//!   checks that it is valid for the dialled host.
//! - A replica presents its certificate to clients, and requires theirs if a client CA is configured.
//! - [`CertificateRules`] add a revocation list and allowed names to either check.
//! - Without files, replicas derive their CAs from [`Secrets`]: [`SecretTls`] for each other, and [`SecretPortTls`] for clients.
//! - With generated certificates, replicas encrypt their connections and verify nothing.
//! - A problem with the files is reported as one line, before any socket is opened.
//! - The files are reloaded at run time. New connections use the new files, and invalid files change nothing.
//!   A replica ends an established connection if the other side's certificate is revoked, or its CA is removed.
//! - A failed handshake is never reported as a refused connection, which failover treats as evidence that the
//!   peer has died.
//!
//! Deliberately unsupported: TLS on the HTTP port, and session resumption (a session would outlive a change
//! of the CA or a revocation).

mod accept;
mod authority;
mod auto;
mod certificate;
mod client;
mod client_port;
mod configs;
mod dial;
mod error;
mod established;
mod expiry;
mod lenient;
mod login;
mod mismatch;
mod password_tls;
mod pem;
mod provider;
mod reload;
mod replica;
mod revocation;
mod rules;
mod secret;
mod secret_port;
mod secret_tls;
mod self_signed;
mod verifier;

pub use client::{ClientFiles, ClientTls};
pub use client_port::{ClientPortSettings, ClientPortTls};
pub use error::{FileKind, TlsError};
pub use login::BuiltInLogin;
pub use mismatch::SecretMismatch;
pub use password_tls::{PasswordUse, UNKNOWN_PASSWORD, password_network};
pub use provider::has_cipher_suite;
pub use reload::RELOAD_INTERVAL;
pub use replica::{ReplicaFiles, ReplicaTls};
pub use rules::CertificateRules;
pub use secret::{Secret, SecretError, Secrets, is_misplaced_secret};
pub use secret_port::{SecretPortTls, client_port_cas};
pub use secret_tls::SecretTls;
pub use self_signed::https_network;
