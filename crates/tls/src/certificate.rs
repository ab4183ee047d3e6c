//! Reads the subject, serial number and validity of a certificate. Trust decisions are left to rustls.

use std::time::Duration;

use der::DateTime;
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate, X509Name, X509Version};

const NAME_CHARS_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertificateInfo {
    /// Common name or organization of the subject.
    pub(crate) subject: String,
    /// The serial number, in hexadecimal.
    pub(crate) serial: String,
    pub(crate) not_before: DateTime,
    pub(crate) not_after: DateTime,
    /// Whether the certificate is X.509 version 1, which has no extensions.
    pub(crate) is_v1: bool,
}

impl CertificateInfo {
    /// Reads a certificate; `None` if it is malformed.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let certificate = parse(der)?;
        let serial = certificate.raw_serial();
        Some(Self {
            subject: name(&certificate.subject).unwrap_or_else(|| "no subject name".to_owned()),
            serial: base16ct::lower::encode_string(&serial[..serial.len().min(20)]),
            not_before: time(certificate.validity.not_before)?,
            not_after: time(certificate.validity.not_after)?,
            is_v1: certificate.version == X509Version::V1,
        })
    }
}

/// Parses one certificate, after which no byte may follow.
pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// The subject's common name, exactly as written. If there are several, the last is used, as in etcd.
pub(crate) fn common_name(der: &[u8]) -> Option<String> {
    let certificate = parse(der)?;
    let value = certificate.subject.iter_common_name().last()?.attr_value();
    let is_text = matches!(
        value.tag(),
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString
    );
    let name = str::from_utf8(value.data).ok()?;
    (is_text && !name.is_empty()).then(|| name.to_owned())
}

pub(crate) fn serial_number(der: &[u8]) -> Option<&[u8]> {
    Some(parse(der)?.raw_serial())
}

pub(crate) fn unix_seconds(time: DateTime) -> i64 {
    time.unix_duration().as_secs().cast_signed()
}

fn time(value: ASN1Time) -> Option<DateTime> {
    let since_1970 = Duration::from_secs(value.timestamp().try_into().ok()?);
    DateTime::from_unix_duration(since_1970).ok()
}

/// The subject's first common name, or else its organization, truncated and made printable for messages.
fn name(subject: &X509Name<'_>) -> Option<String> {
    let value = subject
        .iter_common_name()
        .chain(subject.iter_organization())
        .next()?;
    let text = String::from_utf8_lossy(value.as_slice());
    let truncated = text.chars().take(NAME_CHARS_MAX);
    Some(truncated.map(|c| if c.is_control() { '?' } else { c }).collect())
}

#[cfg(test)]
mod tests {
    use quorate_testkit::certificates::{Authority, CertificateOptions};

    use super::*;

    fn issued(name: &str) -> Vec<u8> {
        let wanted = CertificateOptions {
            name,
            ..CertificateOptions::LOOPBACK
        };
        Authority::new("cluster").issue(&wanted).der
    }

    #[test]
    fn both_encodings_of_time_are_read() {
        let (utc, generalized) = (Tag::UtcTime, Tag::GeneralizedTime);
        let cases = [
            (utc, "700101000000Z", Some((0, "1970-01-01T00:00:00Z"))),
            (
                utc,
                "491231235959Z",
                Some((2_524_607_999, "2049-12-31T23:59:59Z")),
            ),
            (
                generalized,
                "99991231235959Z",
                Some((253_402_300_799, "9999-12-31T23:59:59Z")),
            ),
            (utc, "701301000000Z", None),
            (Tag::Integer, "700101000000Z", None),
        ];
        for (tag, text, want) in cases {
            let header = [u8::try_from(tag.0).unwrap(), u8::try_from(text.len()).unwrap()];
            let der = [&header, text.as_bytes()].concat();
            let got = ASN1Time::from_der(&der).ok().and_then(|(_, value)| time(value));
            let got = got.map(|time| (unix_seconds(time), time.to_string()));
            assert_eq!(
                got,
                want.map(|(seconds, date)| (seconds, date.to_owned())),
                "{text}"
            );
        }
    }

    #[test]
    fn damaged_certificates_do_not_panic() {
        let der = issued("replica a");
        let info = CertificateInfo::read(&der).expect("a certificate");
        assert_eq!(info.subject, "replica a");
        assert!(info.not_before < info.not_after && !info.is_v1);
        assert!(!info.serial.is_empty());
        for end in 0..der.len() {
            assert_eq!(CertificateInfo::read(&der[..end]), None, "cut off at {end}");
        }
        for at in 0..der.len() {
            for flip in [0xff, 0x80, 0x01] {
                let mut bad = der.clone();
                bad[at] ^= flip;
                let _ = CertificateInfo::read(&bad);
            }
        }
    }

    #[test]
    fn common_name_is_exact_and_has_no_fallback() {
        let long = format!("root\0{}", "x".repeat(100));
        assert_eq!(common_name(&issued(&long)), Some(long));

        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(rcgen::DnType::OrganizationName, "root");
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        assert_eq!(CertificateInfo::read(certificate.der()).unwrap().subject, "root");
        assert_eq!(common_name(certificate.der()), None);
    }

    #[test]
    fn subject_names_are_truncated_and_escaped() {
        let long = format!("\u{1b}[2J{}", "x".repeat(1_000));
        let info = CertificateInfo::read(&issued(&long)).expect("a certificate");
        assert!(info.subject.starts_with("?[2Jxxx"), "{}", info.subject);
        assert_eq!(info.subject.chars().count(), NAME_CHARS_MAX);
    }
}
