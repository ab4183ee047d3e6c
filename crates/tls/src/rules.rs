//! Restricts which of a CA's certificates are accepted.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use tokio::sync::watch;
use x509_parser::extensions::GeneralName;

use crate::certificate::{common_name, parse};
use crate::error::{FileKind, TlsError};
use crate::revocation::RevocationList;

/// Conditions that a certificate must meet, in addition to being signed by the CA. The default has none.
/// They are checked when a connection opens, and again when the revocation list changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateRules {
    revocation_list: Option<PathBuf>,
    common_names: Option<Vec<String>>,
    hostnames: Option<Vec<String>>,
}

impl CertificateRules {
    /// Rejects a chain with a serial number that this file (PEM or DER) lists. The file is read for each new
    /// connection, and every few seconds. While it is missing or invalid, only replicas that were accepted before can connect.
    #[must_use]
    pub fn revocation_list(mut self, path: impl Into<PathBuf>) -> Self {
        self.revocation_list = Some(path.into());
        self
    }

    /// Requires the common name to equal one of these.
    #[must_use]
    pub fn allowed_common_names(mut self, names: impl IntoIterator<Item = String>) -> Self {
        self.common_names = Some(names.into_iter().collect());
        self
    }

    /// Requires the subjectAltName to be valid for one of these host names or IP addresses.
    #[must_use]
    pub fn allowed_hostnames(mut self, hosts: impl IntoIterator<Item = String>) -> Self {
        self.hostnames = Some(hosts.into_iter().collect());
        self
    }

    /// Returns whether no condition is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Rules with their revocation list. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(crate) struct LoadedRules {
    rules: Arc<CertificateRules>,
    revoked: Option<Arc<RevocationList>>,
    requires_server_certificate: bool,
    changed: watch::Sender<()>,
}

impl LoadedRules {
    pub(crate) fn load(rules: &CertificateRules, list: FileKind) -> Result<Self, TlsError> {
        let path = rules.revocation_list.as_deref();
        let changed = watch::Sender::default();
        let load = |path| RevocationList::load(list, path, changed.clone());
        let revoked = path.map(load).transpose()?;
        Ok(Self {
            rules: Arc::new(rules.clone()),
            revoked: revoked.map(Arc::new),
            changed,
            requires_server_certificate: false,
        })
    }

    /// If true, also the side that dials must have a certificate that a server could use. Every replica has one, so this
    /// keeps out the clients of the same CA.
    pub(crate) fn requiring_server_certificate(mut self, is_required: bool) -> Self {
        self.requires_server_certificate = is_required;
        self
    }

    /// Subscribes to the changes of the revocation list, and of the CA that these rules narrow down.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(crate) fn announce_change(&self) {
        self.changed.send_replace(());
    }

    /// Must precede each handshake, because [`Self::check`] may not block on the file.
    pub(crate) async fn refresh(&self) {
        if let Some(list) = &self.revoked {
            Arc::clone(list).refresh().await;
        }
    }

    /// Checks a chain whose signatures are verified.
    pub(crate) fn check(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>]) -> Result<(), Error> {
        if let Some(list) = &self.revoked {
            list.check(leaf, rest)?;
        }
        if self.requires_server_certificate && !is_for_a_server(leaf) {
            return Err(Error::General(
                "the certificate is a client's; a replica's allows serverAuth and names a host".to_owned(),
            ));
        }
        let has_name = |names: &[String]| common_name(leaf).is_some_and(|name| names.contains(&name));
        let has_host = |hosts: &[String]| names_one_of(leaf, hosts);
        let is_allowed = self.rules.common_names.as_deref().is_none_or(has_name)
            && self.rules.hostnames.as_deref().is_none_or(has_host);
        match is_allowed {
            true => Ok(()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

/// A certificate without an extended key usage allows every use, but one that names no host cannot serve.
fn is_for_a_server(der: &[u8]) -> bool {
    let Some(certificate) = parse(der) else {
        return false;
    };
    let (Ok(usage), Ok(Some(names))) = (
        certificate.extended_key_usage(),
        certificate.subject_alternative_name(),
    ) else {
        return false;
    };
    let is_host =
        |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
    usage.is_none_or(|usage| usage.value.server_auth) && names.value.general_names.iter().any(is_host)
}

fn names_one_of(der: &[u8], hosts: &[String]) -> bool {
    let Some(certificate) = parse(der) else {
        return false;
    };
    let Ok(Some(extension)) = certificate.subject_alternative_name() else {
        return false;
    };
    let mut names = extension.value.general_names.iter();
    names.any(|name| hosts.iter().any(|host| matches_host(name, host)))
}

/// Matches like Go's `VerifyHostname`. Unlike in webpki, `host` may be `*.example.com`, which matches only a
/// certificate with that same wildcard.
fn matches_host(name: &GeneralName<'_>, host: &str) -> bool {
    match (name, host.trim_matches(['[', ']']).parse::<IpAddr>()) {
        (&GeneralName::IPAddress(bytes), Ok(ip)) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let named = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            named.is_ok_and(|named| named.to_canonical() == ip.to_canonical())
        }
        (GeneralName::DNSName(name), Err(_)) => {
            let equals = |text: &str| name.eq_ignore_ascii_case(text);
            let relative = host.strip_suffix('.').unwrap_or(host);
            let is_covered = relative
                .split_once('.')
                .is_some_and(|(label, parent)| !label.is_empty() && equals(&format!("*.{parent}")));
            equals(host) || equals(relative) || is_covered
        }
        _ => false,
    }
}
