//! Checks two kinds of certificate that etcd accepts and webpki does not: X.509 version 1, and a leaf
//! certificate that is marked as a CA.
//!
//! No chain is built. A trusted certificate must have signed such a certificate directly. A self-signed
//! certificate is accepted if it is itself trusted.

use rustls::pki_types::{SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, RootCertStore};
use x509_parser::asn1_rs::{Any, BitString};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate, X509Extension, X509Version};

use crate::certificate::parse;

pub(crate) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Server,
    Client,
}

pub(crate) struct LenientCertificate<'a>(X509Certificate<'a>);

impl<'a> LenientCertificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let certificate = parse(der)?;
        // The parser enforces none of these rules of RFC 5280, section 4.1.
        let is_well_formed = certificate.signature == certificate.signature_algorithm
            && certificate.signature_value.unused_bits == 0
            && (certificate.version == X509Version::V3 || certificate.extensions().is_empty());
        is_well_formed.then_some(Self(certificate))
    }

    pub(crate) fn is_v1(&self) -> bool {
        self.0.version == X509Version::V1
    }

    /// The encoded `SubjectPublicKeyInfo`.
    pub(crate) fn public_key(&self) -> &'a [u8] {
        self.0.subject_pki.raw
    }

    /// The encoded signature algorithm, which follows the signed part.
    fn algorithm(&self) -> Option<&[u8]> {
        let fields = content(self.0.as_raw())?;
        content(fields.strip_prefix(self.0.tbs_certificate.as_ref())?)
    }

    pub(crate) fn is_issued_by(&self, roots: &RootCertStore, algorithms: Algorithms) -> bool {
        let has_signed = |root: &TrustAnchor<'_>| {
            let matching = algorithms
                .iter()
                .filter(|algorithm| self.algorithm() == Some(&algorithm.signature_alg_id()));
            is_signed(
                &root.subject_public_key_info,
                matching,
                self.0.tbs_certificate.as_ref(),
                &self.0.signature_value.data,
            )
        };
        let issuer = content(self.0.issuer.as_raw());
        // Name constraints are not evaluated here, so a root that has them does not count.
        let mut roots = roots.roots.iter().filter(|root| root.name_constraints.is_none());
        roots.any(|root| issuer == Some(&root.subject) && has_signed(root))
    }

    pub(crate) fn check_usable(&self, purpose: Purpose, now: UnixTime) -> Result<(), CertificateError> {
        let mut extensions = self.0.iter_extensions();
        if extensions.any(|extension| extension.critical && !is_known(extension)) {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < self.0.validity.not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if now > self.0.validity.not_after.timestamp() {
            return Err(CertificateError::Expired);
        }
        let usages = self
            .0
            .extended_key_usage()
            .map_err(|_| CertificateError::BadEncoding)?;
        let is_allowed = usages.is_none_or(|usages| match purpose {
            Purpose::Server => usages.value.server_auth,
            Purpose::Client => usages.value.client_auth,
        });
        is_allowed.then_some(()).ok_or(CertificateError::InvalidPurpose)
    }

    /// Whether this certificate's key has signed `message` with one of `algorithms`.
    pub(crate) fn has_signed(&self, algorithms: Algorithms, message: &[u8], signature: &[u8]) -> bool {
        content(self.public_key()).is_some_and(|key| is_signed(key, algorithms.iter(), message, signature))
    }
}

/// Whether an extension may be critical. webpki allows the same ones in other certificates.
fn is_known(extension: &X509Extension<'_>) -> bool {
    matches!(
        extension.parsed_extension(),
        ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::CRLDistributionPoints(_)
    )
}

/// Whether `signature` is valid for `message` under `key`, which is the content of a `SubjectPublicKeyInfo`.
fn is_signed(
    key: &[u8],
    mut algorithms: impl Iterator<Item = &'static &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok((rest, key_type)) = Any::from_der(key) else {
        return false;
    };
    BitString::from_der(rest).is_ok_and(|(_, key)| {
        algorithms.any(|algorithm| {
            *algorithm.public_key_alg_id() == *key_type.data
                && algorithm.verify_signature(&key.data, message, signature).is_ok()
        })
    })
}

/// A DER value without its tag and length, as rustls keeps names, keys and algorithms.
fn content(der: &[u8]) -> Option<&[u8]> {
    Some(Any::from_der(der).ok()?.1.data)
}
