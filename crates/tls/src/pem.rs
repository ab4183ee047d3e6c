//! Reads PEM files. Error messages quote only the label of a section, because the rest may be a private key.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::error::{FileKind, TlsError};

/// This limit is four times the size of a bundle of every public CA.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Enough for about 500,000 revoked certificates.
const CRL_BYTES_MAX: u64 = 32 * 1024 * 1024;
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const LABEL_CHARS_MAX: usize = 40;
/// The first byte of a revocation list in DER.
const DER_SEQUENCE: u8 = 0x30;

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
        self.sections("certificate")
    }

    /// The revocation lists of a PEM file, or the one of a DER file.
    pub(crate) fn revocation_lists(&self) -> Result<Vec<CertificateRevocationListDer<'_>>, TlsError> {
        match self.sections("revocation list") {
            Err(_) if self.bytes.first() == Some(&DER_SEQUENCE) => Ok(vec![self.bytes().into()]),
            lists => lists,
        }
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        Ok(self.sections("private key")?.swap_remove(0))
    }

    /// All sections of type `T`, at least one. Errors call them `name`.
    fn sections<T: PemObject>(&self, name: &str) -> Result<Vec<T>, TlsError> {
        let text = quorate_text_file::decode(&self.bytes).map_err(|error| {
            self.bad_content(format!(
                "holds no {name} as text: {error} (convert DER or PKCS#12 to PEM)"
            ))
        })?;
        // The parser would skip such a section, and a CA or a revocation would be missing without notice.
        if let Some(line) = line_with_misplaced_boundary(&text) {
            return Err(self.bad_content(format!(
                "has characters before {BEGIN}or {END}in line {line} (indentation, a lost line break or the byte order mark of a second file)"
            )));
        }
        let found: Result<Vec<T>, _> = T::pem_slice_iter(text.as_bytes()).collect();
        let why = match found {
            Ok(found) if !found.is_empty() => return Ok(found),
            // PKCS#8 says so in the label, and the older formats in a header.
            _ if self.file == FileKind::Key && text.contains("ENCRYPTED") => {
                "is encrypted with a passphrase (decrypt it: openssl pkey -in FILE -out NEW)".to_owned()
            }
            Err(_) => "is damaged or cut off".to_owned(),
            Ok(_) if text.trim().is_empty() => "is empty".to_owned(),
            Ok(_) => match first_label(&text) {
                Some(label) => format!("holds no {name}: its first section is {label:?}"),
                None => format!("holds no {name}: no line starts with {}", BEGIN.trim_end()),
            },
        };
        Err(self.bad_content(why))
    }

    /// An error for content that rustls rejects.
    pub(crate) fn unusable(&self, cause: rustls::Error) -> TlsError {
        TlsError::Unusable {
            file: self.file,
            path: self.path.clone(),
            cause: Box::new(cause),
        }
    }

    pub(crate) fn bad_content(&self, why: impl Into<String>) -> TlsError {
        TlsError::NotPem {
            file: self.file,
            path: self.path.clone(),
            why: why.into(),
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

/// The number of the first line, other than a comment, that has a section's boundary after its start.
fn line_with_misplaced_boundary(text: &str) -> Option<usize> {
    let is_misplaced = |line: &str| {
        !line.trim_start().starts_with('#')
            && [BEGIN, END].iter().any(|boundary| line.rfind(boundary) > Some(0))
    };
    // The parser also ends a line at a lone carriage return.
    let index = text.lines().position(|line| line.split('\r').any(is_misplaced))?;
    Some(index + 1)
}

fn first_label(text: &str) -> Option<String> {
    let rest = text
        .split(['\r', '\n'])
        .find_map(|line| line.strip_prefix(BEGIN))?;
    Some(
        rest.chars()
            .take_while(|c| *c != '-')
            .take(LABEL_CHARS_MAX)
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use quorate_testkit::certificates::{Authority, CertificateOptions};

    use super::*;
    use crate::error::FileKind::{Ca, Certificate, ClientCrl, Key};

    fn content(file: FileKind, bytes: impl Into<Vec<u8>>) -> PemFile {
        let (path, bytes) = ("file".into(), bytes.into());
        PemFile { file, path, bytes }
    }

    #[test]
    fn pem_loads_as_windows_and_openssl_save_it() {
        let authority = Authority::new("ca");
        let issued = authority.issue(&CertificateOptions::LOOPBACK);
        let chain = issued.cert + &authority.pem();
        let cases: [(&str, fn(&str) -> Vec<u8>); 9] = [
            ("CRLF", |pem| pem.replace('\n', "\r\n").into()),
            ("CR", |pem| pem.replace('\n', "\r").into()),
            ("a byte order mark", |pem| format!("\u{feff}{pem}").into()),
            ("UTF-16", |pem| {
                format!("\u{feff}{pem}")
                    .encode_utf16()
                    .flat_map(u16::to_le_bytes)
                    .collect()
            }),
            ("trailing spaces", |pem| pem.replace('\n', "  \n").into()),
            ("no final line break", |pem| pem.trim_end().into()),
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
    fn a_section_that_the_parser_would_skip_is_an_error() {
        let (first, second) = (Authority::new("a").pem(), Authority::new("b").pem());
        let next = first.lines().count() + 1;
        let cases = [
            (format!("{first}\u{feff}{second}"), next),
            (format!("{first}  {}", second.replace('\n', "\n  ")), next),
            (format!("{first}{}", second.replace('\n', " ")), next),
            (format!("{first}{second:?}"), next),
            (format!("{}{second}", first.trim_end()), next - 1),
        ];
        for (text, line) in cases {
            let why = content(Ca, text).certificates().unwrap_err().line();
            assert!(why.contains(&format!("-----END in line {line} ")), "{why}");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let der = Authority::new("ca").issue(&CertificateOptions::LOOPBACK).der;
        let section = |label: &str, body: &str| {
            format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").into_bytes()
        };
        let legacy = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA";
        let cases = [
            (Ca, b" \n".to_vec(), "is empty"),
            (Ca, der.clone(), "convert DER or PKCS#12"),
            (Key, der, "convert DER or PKCS#12"),
            (ClientCrl, b"\n# caf\xe9".to_vec(), "line 2 is not valid UTF-8"),
            (
                Ca,
                b"LS0tLS1CRUdJTiBDRVJU".to_vec(),
                "no line starts with -----BEGIN;",
            ),
            (
                Certificate,
                section("CERTIFICATE REQUEST", "AAAA"),
                "holds no certificate: its first section is \"CERTIFICATE REQUEST\"",
            ),
            (
                Ca,
                section("TRUSTED CERTIFICATE", "AAAA"),
                "\"TRUSTED CERTIFICATE\"",
            ),
            (Ca, section("PKCS7", "AAAA"), "\"PKCS7\""),
            (Ca, section("CERTIFICATE", "A!AA"), "is damaged"),
            (Key, section("ENCRYPTED PRIVATE KEY", "AAAA"), "is encrypted"),
            (Key, section("RSA PRIVATE KEY", legacy), "is encrypted"),
            (
                Key,
                section("OPENSSH PRIVATE KEY", "AAAA"),
                "\"OPENSSH PRIVATE KEY\"",
            ),
            (Key, section("PUBLIC KEY", "AAAA"), "\"PUBLIC KEY\""),
        ];
        for (file, bytes, want) in cases {
            let content = content(file, bytes);
            let error = match file {
                Key => content.key().expect_err(want),
                ClientCrl => content.revocation_lists().expect_err(want),
                _ => content.certificates().expect_err(want),
            };
            assert!(error.line().contains(want), "{want}: {}", error.line());
        }
    }
}
