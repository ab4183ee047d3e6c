//! Checks two kinds of certificate that etcd accepts and webpki does not: X.509 version 1, and a leaf
//! certificate that is marked as a CA.
//!
//! No chain is built. A trusted certificate must have signed such a certificate directly. A self-signed
//! certificate is accepted if it is itself trusted.

use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, Reader, SliceReader};
use rustls::pki_types::{SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, RootCertStore};

use crate::certificate::{CertificateInfo, unix_seconds};

/// Encoded object identifiers: the extension for extended key usage, and its two purposes.
const EXTENDED_KEY_USAGE: &[u8] = &[6, 3, 0x55, 29, 37];
pub(crate) const SERVER_AUTH: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, 1];
pub(crate) const CLIENT_AUTH: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, 2];
const SUBJECT_ALT_NAME: &[u8] = &[6, 3, 0x55, 29, 17];
const EXTENSIONS_TAG: u8 = 0xa3;

pub(crate) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// The parts of a certificate that decide whether it is trusted (RFC 5280, section 4.1).
pub(crate) struct LenientCertificate<'a> {
    pub(crate) info: CertificateInfo,
    /// The encoded `SubjectPublicKeyInfo`.
    pub(crate) public_key: &'a [u8],
    signed: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
    issuer: &'a [u8],
    /// The extended key usages. `None` allows every purpose.
    purposes: Option<Vec<&'a [u8]>>,
    alt_names: Vec<&'a [u8]>,
}

impl<'a> LenientCertificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let info = CertificateInfo::read(der)?;
        let [signed, algorithm, signature] = elements(der)?[..] else {
            return None;
        };
        let fields = elements(signed)?;
        let ([_serial, signed_algorithm, issuer, _validity, _subject, public_key], optional) =
            fields.get(usize::from(!info.is_v1)..)?.split_first_chunk::<6>()?;
        // Reject a version 1 certificate that has extensions, because nothing would check them.
        if *signed_algorithm != algorithm || info.is_v1 && !optional.is_empty() {
            return None;
        }
        let mut purposes = None;
        let mut alt_names = Vec::new();
        for extensions in optional
            .iter()
            .filter(|field| field.first() == Some(&EXTENSIONS_TAG))
        {
            for extension in elements(content(extensions)?)? {
                match elements(extension)?[..] {
                    [EXTENDED_KEY_USAGE, .., value] => purposes = Some(elements(content(value)?)?),
                    [SUBJECT_ALT_NAME, .., value] => {
                        alt_names = content(value).and_then(elements).unwrap_or_default()
                    }
                    _ => {}
                }
            }
        }
        Some(Self {
            info,
            public_key,
            signed,
            algorithm: content(algorithm)?,
            signature: bits(signature)?,
            issuer: content(issuer)?,
            purposes,
            alt_names,
        })
    }

    /// The tag and the content of each subjectAltName.
    pub(crate) fn alt_names(&self) -> impl Iterator<Item = (u8, &[u8])> {
        self.alt_names
            .iter()
            .filter_map(|name| Some((*name.first()?, content(name)?)))
    }

    pub(crate) fn is_issued_by(&self, roots: &RootCertStore, algorithms: Algorithms) -> bool {
        let has_signed = |root: &TrustAnchor<'_>| {
            let matching = algorithms
                .iter()
                .filter(|algorithm| *algorithm.signature_alg_id() == *self.algorithm);
            is_signed(
                &root.subject_public_key_info,
                matching,
                self.signed,
                self.signature,
            )
        };
        // Name constraints are not evaluated here, so a root that has them does not count.
        let mut roots = roots.roots.iter().filter(|root| root.name_constraints.is_none());
        roots.any(|root| *root.subject == *self.issuer && has_signed(root))
    }

    pub(crate) fn check_usable(&self, purpose: &[u8], now: UnixTime) -> Result<(), CertificateError> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < unix_seconds(self.info.not_before) {
            return Err(CertificateError::NotValidYet);
        }
        if now > unix_seconds(self.info.not_after) {
            return Err(CertificateError::Expired);
        }
        match &self.purposes {
            Some(allowed) if !allowed.contains(&purpose) => Err(CertificateError::InvalidPurpose),
            _ => Ok(()),
        }
    }

    /// Whether this certificate's key has signed `message` with one of `algorithms`.
    pub(crate) fn has_signed(&self, algorithms: Algorithms, message: &[u8], signature: &[u8]) -> bool {
        content(self.public_key).is_some_and(|key| is_signed(key, algorithms.iter(), message, signature))
    }
}

/// Whether `signature` is valid for `message` under `key`, which is the content of a `SubjectPublicKeyInfo`.
fn is_signed(
    key: &[u8],
    mut algorithms: impl Iterator<Item = &'static &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let parts = split(key).and_then(|parts| Some((content(parts.first()?)?, bits(parts.get(1)?)?)));
    parts.is_some_and(|(key_type, key)| {
        algorithms.any(|algorithm| {
            *algorithm.public_key_alg_id() == *key_type
                && algorithm.verify_signature(key, message, signature).is_ok()
        })
    })
}

/// A DER value without its tag and length.
fn content(der: &[u8]) -> Option<&[u8]> {
    Some(AnyRef::from_der(der).ok()?.value())
}

fn bits(der: &[u8]) -> Option<&[u8]> {
    BitStringRef::from_der(der).ok()?.as_bytes()
}

/// The encoded elements of a sequence.
fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    split(content(der)?)
}

fn split(values: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = SliceReader::new(values).ok()?;
    let mut parts = Vec::new();
    while !reader.is_finished() {
        parts.push(reader.tlv_bytes().ok()?);
    }
    Some(parts)
}
