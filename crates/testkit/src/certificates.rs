//! A throwaway certificate authority for tests.
//!
//! Every key is newly generated, and nothing is read from the host. Do not use it as a real CA.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    date_time_ymd,
};

const INFALLIBLE: &str = "a certificate for a test can always be made";

/// A certificate authority with a self-signed root.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// The parameters of a certificate to issue.
#[derive(Debug, Clone)]
pub struct CertificateOptions<'a> {
    /// The common name.
    pub name: &'a str,
    /// The host names and IP addresses that the certificate is valid for.
    pub hosts: &'a [&'a str],
    /// The start of validity, in seconds from now.
    pub from_s: i64,
    /// The end of validity, in seconds from now.
    pub until_s: i64,
    /// Whether servers may use it.
    pub server: bool,
    /// Whether clients may use it.
    pub client: bool,
}

impl CertificateOptions<'_> {
    /// A server and client certificate for localhost, valid from a day ago until a year from now.
    pub const LOOPBACK: CertificateOptions<'static> = CertificateOptions {
        name: "a test",
        hosts: &["127.0.0.1", "localhost"],
        from_s: -86_400,
        until_s: 365 * 86_400,
        server: true,
        client: true,
    };
}

/// A certificate and its key.
pub struct Issued {
    /// The certificate, PEM.
    pub cert: String,
    /// The private key, PEM.
    pub key: String,
    /// The certificate, DER.
    pub der: Vec<u8>,
}

/// The paths of the files that [`Authority::write`] wrote.
#[derive(Debug, Clone)]
pub struct Paths {
    /// The certificate.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The CA that signed it.
    pub ca: PathBuf,
}

impl Authority {
    /// Creates a CA with this common name.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect(INFALLIBLE);
        Self(CertifiedIssuer::self_signed(params, key).expect(INFALLIBLE))
    }

    /// The CA's certificate, PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Signs a certificate with a new key.
    #[must_use]
    pub fn issue(&self, options: &CertificateOptions<'_>) -> Issued {
        let hosts: Vec<String> = options.hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect(INFALLIBLE);
        params.distinguished_name.push(DnType::CommonName, options.name);
        let purposes = [
            (options.server, ExtendedKeyUsagePurpose::ServerAuth),
            (options.client, ExtendedKeyUsagePurpose::ClientAuth),
        ];
        let allowed = purposes.into_iter().filter(|(is_allowed, _)| *is_allowed);
        params.extended_key_usages = allowed.map(|(_, purpose)| purpose).collect();
        let at = |from_now_s| date_time_ymd(1970, 1, 1) + Duration::from_secs(from_now(from_now_s));
        (params.not_before, params.not_after) = (at(options.from_s), at(options.until_s));
        let key = KeyPair::generate().expect(INFALLIBLE);
        let cert = params.signed_by(&key, &self.0).expect(INFALLIBLE);
        Issued {
            cert: cert.pem(),
            key: key.serialize_pem(),
            der: cert.der().to_vec(),
        }
    }

    /// Issues a certificate, and writes or overwrites it, its key and the CA certificate in `directory`.
    #[must_use]
    pub fn write(&self, directory: &Path, options: &CertificateOptions<'_>) -> Paths {
        let issued = self.issue(options);
        let write = |name: &str, content: &str| {
            let path = directory.join(name);
            fs::create_dir_all(directory).expect("a directory for certificates");
            fs::write(&path, content).expect("the certificate file is written");
            path
        };
        Paths {
            cert: write("cert.pem", &issued.cert),
            key: write("key.pem", &issued.key),
            ca: write("ca.pem", &self.pem()),
        }
    }
}

fn from_now(seconds: i64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.as_secs().saturating_add_signed(seconds)
}
