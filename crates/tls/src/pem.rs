//! Reads PEM files. Error messages never quote a file's content, because it may be a private key.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use der::asn1::AnyRef;
use der::{Decode, Tag, Tagged};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::error::{FileKind, TlsError};

/// This limit is four times the size of a bundle of every public CA.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Enough for about 500,000 revoked certificates.
const CRL_BYTES_MAX: u64 = 32 * 1024 * 1024;
const DAMAGED: &str = "is damaged or cut off";

/// A file that was read. It does not implement `Debug`, because it may hold a private key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PemFile {
    pub(crate) file: FileKind,
    pub(crate) path: PathBuf,
    bytes: Vec<u8>,
}

impl PemFile {
    pub(crate) fn new(file: FileKind, path: &Path, bytes: Vec<u8>) -> Self {
        let path = path.to_owned();
        Self { file, path, bytes }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn read(file: FileKind, path: &Path) -> Result<Self, TlsError> {
        let unreadable = |cause| TlsError::Unreadable {
            file,
            path: path.to_owned(),
            cause,
        };
        let content = |bytes| Self::new(file, path, bytes);
        let bytes_max = match file {
            FileKind::PeerCrl | FileKind::ClientCrl => CRL_BYTES_MAX,
            _ => FILE_BYTES_MAX,
        };
        // Reject pipes and devices, because opening one can block forever.
        if !fs::metadata(path).map_err(unreadable)?.is_file() {
            return Err(content(Vec::new()).bad_content("is not a file"));
        }
        let mut bytes = Vec::new();
        let opened = fs::File::open(path).map_err(unreadable)?;
        let read = opened.take(bytes_max + 1).read_to_end(&mut bytes);
        if read.map_err(unreadable)? as u64 > bytes_max {
            return Err(TlsError::TooLarge {
                file,
                path: path.to_owned(),
                bytes_max,
            });
        }
        Ok(content(bytes))
    }

    /// All certificates in the file, at least one.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let text = normalized(&self.bytes);
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        match found {
            Ok(found) if found.is_empty() => Err(self.format_error(&text, "holds no certificate")),
            Ok(found) => Ok(found),
            Err(_) => Err(self.bad_content(DAMAGED)),
        }
    }

    /// All revocation lists of a PEM file, or else the whole file, which may be one in DER.
    pub(crate) fn revocation_lists(&self) -> Result<Vec<CertificateRevocationListDer<'_>>, TlsError> {
        let text = normalized(&self.bytes);
        let found: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
        match found {
            Ok(found) if found.is_empty() => Ok(vec![self.bytes().into()]),
            Ok(found) => Ok(found),
            Err(_) => Err(self.bad_content(DAMAGED)),
        }
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let text = normalized(&self.bytes);
        match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
            Ok(key) => Ok(key),
            Err(_)
                if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type:4,ENCRYPTED") =>
            {
                Err(self.bad_content(
                    "is encrypted with a passphrase (decrypt it: openssl pkey -in FILE -out NEW)",
                ))
            }
            Err(pem::Error::NoItemsFound) => Err(self.format_error(&text, "holds no private key")),
            Err(_) => Err(self.bad_content(DAMAGED)),
        }
    }

    /// An error for content that rustls rejects.
    pub(crate) fn unusable(&self, cause: rustls::Error) -> TlsError {
        TlsError::Unusable {
            file: self.file,
            path: self.path.clone(),
            cause: Box::new(cause),
        }
    }

    /// Builds an error that names the actual format of a file that lacks the expected PEM section.
    fn format_error(&self, text: &str, otherwise: &'static str) -> TlsError {
        let is_key = self.file == FileKind::Key;
        self.bad_content(match self.bytes[..] {
            _ if self.bytes.trim_ascii().is_empty() => "is empty",
            // A sequence that starts with the integer 3, the version of PKCS#12.
            [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
                "is a PKCS#12 archive (convert it: openssl pkcs12 -in FILE -nodes -out NEW)"
            }
            _ if AnyRef::from_der(&self.bytes).is_ok_and(|value| value.tag() == Tag::Sequence) => {
                match is_key {
                    true => "is in DER format (convert it: openssl pkey -inform der -in FILE -out NEW)",
                    false => "is in DER format (convert it: openssl x509 -inform der -in FILE -out NEW)",
                }
            }
            // "-----BEGIN" in base64, as in the manifest of a Kubernetes secret.
            _ if text.starts_with("LS0tLS1CRUdJT") => "is base64-encoded (decode it: base64 -d FILE)",
            _ if is_key && text.contains("BEGIN OPENSSH PRIVATE KEY") => {
                "is an OpenSSH key (create a TLS key with openssl genpkey)"
            }
            _ if is_key && text.contains("PUBLIC KEY-----") => "holds a public key, not the private key",
            _ if is_key => otherwise,
            _ if text.contains("CERTIFICATE REQUEST-----") => "is a signing request (have the CA sign it)",
            _ if text.contains("BEGIN TRUSTED CERTIFICATE") => {
                "has OpenSSL trust settings (remove them: openssl x509 -in FILE -out NEW)"
            }
            _ if text.contains("BEGIN PKCS7") => {
                "is a PKCS#7 bundle (convert it: openssl pkcs7 -print_certs -in FILE -out NEW)"
            }
            _ => otherwise,
        })
    }

    pub(crate) fn bad_content(&self, why: &'static str) -> TlsError {
        TlsError::NotPem {
            file: self.file,
            path: self.path.clone(),
            why,
            wanted: match self.file {
                FileKind::Certificate => "the certificate and any intermediate certificates",
                FileKind::Key => {
                    "an unencrypted key: RSA of 2048 to 4096 bits, ECDSA P-256, P-384 or P-521, or Ed25519"
                }
                FileKind::Ca | FileKind::ClientCa => "the certificates of the CA",
                FileKind::PeerCrl | FileKind::ClientCrl => "an X509 CRL, or the same in DER",
            },
        }
    }
}

/// Undoes what editors, YAML, JSON and `cat` do to PEM: byte order marks, UTF-16, indentation, and escaped or
/// lost line breaks.
fn normalized(bytes: &[u8]) -> String {
    // PEM is ASCII, so this drops only byte order marks, the zero bytes of UTF-16, and parts of comments.
    let ascii = bytes.iter().filter(|byte| (1..128).contains(*byte));
    let text: String = ascii.map(|&byte| char::from(byte)).collect();
    // A certificate that is commented out must not become trusted.
    let lines = text
        .split(['\n', '\r'])
        .filter(|line| !line.trim_start().starts_with('#'));
    let text = lines
        .collect::<Vec<_>>()
        .join("\n")
        .replace("\\n", "\n")
        .replace("\\r", "\n");
    let mut pem = String::new();
    for part in text.split("-----") {
        if part.starts_with("BEGIN ") || part.starts_with("END ") {
            pem.extend(["\n-----", part, "-----\n"]);
        } else {
            pem.extend(part.split_whitespace());
        }
    }
    pem
}

#[cfg(test)]
mod tests {
    use quorate_testkit::certificates::{Authority, CertificateOptions};

    use super::*;
    use crate::error::FileKind::{Ca, Certificate, Key};

    fn content(file: FileKind, bytes: impl Into<Vec<u8>>) -> PemFile {
        let (path, bytes) = ("file".into(), bytes.into());
        PemFile { file, path, bytes }
    }

    #[test]
    fn pem_loads_however_it_was_saved() {
        let authority = Authority::new("ca");
        let issued = authority.issue(&CertificateOptions::LOOPBACK);
        let chain = issued.cert + &authority.pem();
        let cases: [(&str, fn(&str) -> Vec<u8>); 13] = [
            ("CRLF", |pem| pem.replace('\n', "\r\n").into()),
            ("CR", |pem| pem.replace('\n', "\r").into()),
            ("byte order marks", |pem| {
                pem.replace("-----BEGIN", "\u{feff}-----BEGIN").into()
            }),
            ("UTF-16", |pem| {
                format!("\u{feff}{pem}")
                    .encode_utf16()
                    .flat_map(u16::to_le_bytes)
                    .collect()
            }),
            ("indented", |pem| {
                format!("    {}", pem.replace('\n', "\n    ")).into()
            }),
            ("trailing spaces", |pem| pem.replace('\n', " \t\n").into()),
            ("no final line break", |pem| pem.trim_end().into()),
            ("concatenated without a line break", |pem| {
                pem.replace("-\n-", "--").into()
            }),
            ("on one line", |pem| pem.replace('\n', " ").into()),
            ("a JSON string", |pem| format!("{pem:?}").into()),
            ("exported from PKCS#12", |pem| {
                format!("Bag Attributes\n    localKeyID: 01\n{pem}").into()
            }),
            ("after EC parameters", |pem| {
                format!("-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{pem}")
                    .into()
            }),
            ("after a commented-out copy", |pem| {
                format!("# {}\n{pem}", pem.replace('\n', "\n# ")).into()
            }),
        ];
        let certificates = content(Certificate, chain.as_str()).certificates().unwrap();
        assert_eq!((certificates.len(), &*certificates[0]), (2, &*issued.der));
        let key = content(Key, issued.key.as_str()).key().unwrap();
        for (case, save) in cases {
            let got = content(Certificate, save(&chain)).certificates();
            assert_eq!(got.expect(case), certificates, "{case}");
            assert_eq!(content(Key, save(&issued.key)).key().expect(case), key, "{case}");
        }
    }

    #[test]
    fn other_formats_are_named() {
        let der = Authority::new("ca").issue(&CertificateOptions::LOOPBACK).der;
        let section = |label: &str, body: &str| {
            format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").into_bytes()
        };
        let legacy = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA";
        let cases = [
            (Ca, b" \n".to_vec(), "is empty"),
            (Ca, der.clone(), "openssl x509 -inform der"),
            (Key, der, "openssl pkey -inform der"),
            (Key, vec![0x30, 0x82, 0, 3, 2, 1, 3], "is a PKCS#12 archive"),
            (Ca, b"LS0tLS1CRUdJTiBDRVJU".to_vec(), "is base64-encoded"),
            (
                Certificate,
                section("CERTIFICATE REQUEST", "AAAA"),
                "is a signing request",
            ),
            (
                Ca,
                section("TRUSTED CERTIFICATE", "AAAA"),
                "has OpenSSL trust settings",
            ),
            (Ca, section("PKCS7", "AAAA"), "is a PKCS#7 bundle"),
            (Ca, section("CERTIFICATE", "A!AA"), "is damaged"),
            (Key, section("ENCRYPTED PRIVATE KEY", "AAAA"), "is encrypted"),
            (Key, section("RSA PRIVATE KEY", legacy), "is encrypted"),
            (Key, section("OPENSSH PRIVATE KEY", "AAAA"), "is an OpenSSH key"),
            (Key, section("PUBLIC KEY", "AAAA"), "holds a public key"),
        ];
        for (file, bytes, want) in cases {
            let content = content(file, bytes);
            let error = match file {
                Key => content.key().expect_err(want),
                _ => content.certificates().expect_err(want),
            };
            assert!(error.line().contains(want), "{want}: {}", error.line());
        }
    }
}
