//! Dials a server that is not a replica and may present its CA's own certificate, as a Kubernetes API server
//! with a self-signed certificate does. Go and OpenSSL accept that; webpki alone does not.

use std::path::Path;
use std::sync::Arc;

use quorate_host::Network;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use crate::certificate::CertificateInfo;
use crate::configs::{ALPN_H2, ClientSide, client_config, server_verifier};
use crate::dial::TlsNetwork;
use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;
use crate::reload::{Reloadable, Reloader};
use crate::rules::LoadedRules;

/// Returns a network that dials HTTP/2 servers over TLS 1.2 or 1.3. A server's certificate must be signed by
/// one in the file `ca`, or be one of them.
pub fn https_network(ca: &Path, inner: Arc<dyn Network>) -> Result<Arc<dyn Network>, TlsError> {
    let files = vec![(FileKind::Ca, ca.to_owned())];
    let reloader = Reloader::load(files, Box::new(build), UnixTime::now())?;
    let config = Arc::clone(&reloader.current().0);
    let config = Box::new(move || Arc::clone(&config));
    Ok(Arc::new(TlsNetwork::new(inner, config, None)))
}

struct Config(Arc<ClientSide>);

impl Reloadable for Config {
    fn certificate(&self) -> Option<&CertificateInfo> {
        None
    }
}

fn build(contents: &[PemFile], _: UnixTime) -> Result<Config, TlsError> {
    let ca = &contents[0];
    let verifier = SelfSignedVerifier {
        webpki: server_verifier(ca, LoadedRules::default())?,
        trusted: ca.certificates()?,
    };
    let config = client_config(Arc::new(verifier), None, rustls::DEFAULT_VERSIONS, &[ALPN_H2]);
    Ok(Config(config.map_err(|error| ca.unusable(error))?))
}

#[derive(Debug)]
struct SelfSignedVerifier {
    webpki: Arc<dyn ServerCertVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for SelfSignedVerifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_trusted = self.trusted.iter().any(|trusted| trusted[..] == cert[..]);
        match self
            .webpki
            .verify_server_cert(cert, intermediates, name, ocsp, now)
        {
            // webpki rejects a CA certificate that is used as a server's. By then it has checked the dates,
            // but not yet the host name, so check the name here.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if is_trusted => {
                verify_server_name(&ParsedCertificate::try_from(cert)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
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

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;

    use super::*;
    use crate::provider::provider;

    fn self_signed(expires_in_year: i32) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(vec!["api.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(expires_in_year, 1, 1);
        let cert = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        cert.der().clone()
    }

    #[test]
    fn a_self_signed_certificate_must_be_trusted_current_and_for_the_host() {
        let (good, expired, unknown) = (self_signed(3000), self_signed(2000), self_signed(3000));
        let trusted = vec![good.clone(), expired.clone()];
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.clone());
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider());
        let webpki = webpki.build().unwrap();
        let verifier = SelfSignedVerifier { webpki, trusted };
        let cases = [
            ("trusted", &good, "api.test", true),
            ("another host", &good, "other.test", false),
            ("expired", &expired, "api.test", false),
            ("unknown", &unknown, "api.test", false),
        ];
        for (case, cert, host, want) in cases {
            let name = ServerName::try_from(host).unwrap();
            let verified = verifier.verify_server_cert(cert, &[], &name, &[], UnixTime::now());
            assert_eq!(verified.is_ok(), want, "{case}: {verified:?}");
        }
    }
}
