//! Verifies the certificates of servers and clients: with webpki, and with [`crate::lenient`] for the kinds
//! that webpki rejects but etcd accepts.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use crate::lenient::{LenientCertificate, Purpose};
use crate::rules::LoadedRules;

/// A webpki verifier, with the roots and algorithms that it was built from.
#[derive(Debug)]
pub(crate) struct Verifier<V: ?Sized> {
    pub(crate) webpki: Arc<V>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) rules: LoadedRules,
}

impl<V: ?Sized> Verifier<V> {
    /// Rechecks a certificate that webpki has `rejected`, if it is X.509 version 1 or a leaf marked as a CA.
    fn recheck(&self, rejected: Error, der: &[u8], purpose: Purpose, now: UnixTime) -> Result<(), Error> {
        let certificate = LenientCertificate::parse(der).filter(|certificate| {
            (certificate.is_v1() || is_ca_used_as_leaf(&rejected))
                && certificate.is_issued_by(&self.roots, self.algorithms.all)
        });
        Ok(certificate.ok_or(rejected)?.check_usable(purpose, now)?)
    }
}

/// Whether webpki rejected a leaf for being a CA. rustls has no variant for this, so the text is matched.
pub(crate) fn is_ca_used_as_leaf(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if format!("{other:?}").contains("CaUsedAsEndEntity"))
}

fn parse_if_version_1(der: &[u8]) -> Option<LenientCertificate<'_>> {
    LenientCertificate::parse(der).filter(LenientCertificate::is_v1)
}

impl ServerCertVerifier for Verifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self
            .webpki
            .verify_server_cert(cert, intermediates, name, ocsp, now);
        if let Err(rejected) = verified {
            self.recheck(rejected, cert, Purpose::Server, now)?;
            // A version 1 certificate fails here, because it cannot name a host.
            verify_server_name(&ParsedCertificate::try_from(cert)?, name)?;
        }
        self.rules.check(cert, intermediates)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

impl ClientCertVerifier for Verifier<dyn ClientCertVerifier> {
    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.webpki.verify_client_cert(cert, intermediates, now);
        if let Err(rejected) = verified {
            self.recheck(rejected, cert, Purpose::Client, now)?;
        }
        self.rules.check(cert, intermediates)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(certificate) = parse_if_version_1(cert) else {
            return self.webpki.verify_tls12_signature(message, cert, signature);
        };
        let is_valid = self.algorithms.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signature.scheme && certificate.has_signed(algorithms, message, signature.signature())
        });
        match is_valid {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match parse_if_version_1(cert) {
            Some(certificate) => verify_tls13_signature_with_raw_key(
                message,
                &certificate.public_key().into(),
                signature,
                &self.algorithms,
            ),
            None => self.webpki.verify_tls13_signature(message, cert, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests;
