//! Generates self-signed certificates, like etcd's `--auto-tls` and `--peer-auto-tls`.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::error::{FileKind, TlsError};
use crate::pem::PemFile;

const DAY_S: u64 = 86_400;
/// The end of the year 9999, the last time that X.509 can express.
const TIME_MAX_S: u64 = 253_402_300_799;

/// Returns a new certificate and its key, in memory.
pub(crate) fn generate(
    cert: &Path,
    key: &Path,
    hosts: &[String],
    years: u32,
) -> Result<[PemFile; 2], TlsError> {
    let (cert_pem, key_pem) = sign(hosts, years).map_err(|error| TlsError::Unusable {
        file: FileKind::Certificate,
        path: cert.to_owned(),
        cause: Box::new(Error::General(error.to_string())),
    })?;
    Ok([
        PemFile::new(FileKind::Certificate, cert, cert_pem.into_bytes()),
        PemFile::new(FileKind::Key, key, key_pem.into_bytes()),
    ])
}

fn sign(hosts: &[String], years: u32) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(hosts.to_vec())?;
    // OpenSSL finds a trusted certificate by its subject, and a client trusts those of several replicas.
    let id = base16ct::lower::encode_string(&key.public_key_raw()[1..9]);
    params
        .distinguished_name
        .push(DnType::CommonName, format!("Quorate {id}"));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let at = |seconds: u64| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.min(TIME_MAX_S));
    let now = UnixTime::now().as_secs();
    // A client's clock may be behind.
    params.not_before = at(now.saturating_sub(DAY_S));
    params.not_after = at(now + u64::from(years) * 365 * DAY_S);
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Writes the certificate last, so an interruption never leaves it beside another key.
pub(crate) fn save([cert, key]: &[PemFile; 2]) -> io::Result<()> {
    let directory = cert.path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    if cert.path.exists() {
        fs::remove_file(&cert.path)?;
    }
    for (file, mode) in [(key, 0o600), (cert, 0o644)] {
        let temporary = file.path.with_extension("tmp");
        let mut opened = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(&temporary)?;
        opened.write_all(file.bytes())?;
        opened.sync_all()?;
        fs::rename(&temporary, &file.path)?;
        File::open(directory)?.sync_all()?;
    }
    Ok(())
}

/// Accepts any server that has the key of the certificate that it presents.
#[derive(Debug)]
pub(crate) struct AnyServer(pub(crate) WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
