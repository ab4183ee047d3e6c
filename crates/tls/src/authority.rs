//! CAs whose keys derive from a secret or a password, so that all holders compute the same CA and nothing is stored.
//!
//! A holder can sign any certificate, so dates would prove nothing: every certificate is always valid.

use std::path::Path;

use p256::pkcs8::EncodePrivateKey;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, date_time_ymd,
};

use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;

/// Stands in for a file's path in errors.
const ORIGIN: &str = "(derived from the secret)";

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

/// The key on the curve P-256, which every TLS library accepts, whose scalar is `bytes` without the highest bit.
pub(crate) fn p256_key(mut bytes: [u8; 32]) -> Result<KeyPair, rcgen::Error> {
    // This keeps the scalar below the order of the curve.
    bytes[0] &= 0x7f;
    let key = p256::SecretKey::from_slice(&bytes).ok();
    let der = key.and_then(|key| key.to_pkcs8_der().ok());
    let der = der.ok_or(rcgen::Error::CouldNotParseKeyPair)?;
    KeyPair::from_pkcs8_der_and_sign_algo(&der.as_bytes().into(), &PKCS_ECDSA_P256_SHA256)
}

/// Each CA needs a `name` of its own. Another secret's CA is then reported as unknown, and not as a bad signature.
pub(crate) fn authority(name: &str, key: KeyPair) -> Result<Authority, rcgen::Error> {
    let mut params = always_valid(name, Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    CertifiedIssuer::self_signed(params, key)
}

pub(crate) fn always_valid(name: &str, hosts: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    Ok(params)
}

pub(crate) fn derived_file(kind: FileKind, pem: String) -> PemFile {
    PemFile::new(kind, Path::new(ORIGIN), pem.into_bytes())
}

pub(crate) fn cannot_derive(error: impl ToString) -> TlsError {
    TlsError::Unusable {
        file: FileKind::Certificate,
        path: ORIGIN.into(),
        cause: Box::new(rustls::Error::General(error.to_string())),
    }
}
