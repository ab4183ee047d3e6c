//! Reads the subject, serial number and validity of a certificate. Trust decisions are left to rustls.

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{DateTime, Decode, Reader, SliceReader, Tag, Tagged};

const NAME_CHARS_MAX: usize = 64;
/// The encoded object identifiers of common name (2.5.4.3) and organization (2.5.4.10).
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];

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
    /// Reads a certificate (RFC 5280, section 4.1); `None` if it is malformed.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let (is_v1, [serial, _algorithm, _issuer, validity, subject]) = fields(der)?;
        let [not_before, not_after] = children(validity)?[..] else {
            return None;
        };
        Some(Self {
            subject: name(subject).unwrap_or_else(|| "no subject name".to_owned()),
            serial: base16ct::lower::encode_string(&serial.value()[..serial.value().len().min(20)]),
            not_before: time(not_before)?,
            not_after: time(not_after)?,
            is_v1,
        })
    }
}

/// The subject's common name, exactly as written. If there are several, the last is used, as in etcd.
pub(crate) fn common_name(der: &[u8]) -> Option<String> {
    let (_, [.., subject]) = fields(der)?;
    let value = attributes(subject, COMMON_NAME)?.pop()?;
    let is_text = matches!(
        value.tag(),
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString
    );
    let name = str::from_utf8(value.value()).ok()?;
    (is_text && !name.is_empty()).then(|| name.to_owned())
}

pub(crate) fn serial_number(der: &[u8]) -> Option<&[u8]> {
    let (_, [serial, ..]) = fields(der)?;
    Some(serial.value())
}

/// Whether the certificate is of version 1, and its fields from the serial number to the subject.
fn fields(der: &[u8]) -> Option<(bool, [AnyRef<'_>; 5])> {
    let certificate = children(AnyRef::from_der(der).ok()?)?;
    let fields = children(*certificate.first()?)?;
    let is_v1 = !fields.first()?.tag().is_context_specific();
    Some((is_v1, *fields[usize::from(!is_v1)..].first_chunk()?))
}

fn attributes<'a>(subject: AnyRef<'a>, wanted: &[u8]) -> Option<Vec<AnyRef<'a>>> {
    let sets = children(subject)?.into_iter().filter_map(children);
    let values = sets
        .flatten()
        .filter_map(children)
        .filter_map(|attribute| match attribute[..] {
            [id, value] if id.value() == wanted => Some(value),
            _ => None,
        });
    Some(values.collect())
}

pub(crate) fn unix_seconds(time: DateTime) -> i64 {
    time.unix_duration().as_secs().cast_signed()
}

pub(crate) fn children(parent: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(parent.value()).ok()?;
    let mut children = Vec::new();
    while !reader.is_finished() {
        children.push(reader.decode().ok()?);
    }
    Some(children)
}

fn time(value: AnyRef<'_>) -> Option<DateTime> {
    Some(match value.tag() {
        Tag::UtcTime => value.decode_as::<UtcTime>().ok()?.to_date_time(),
        _ => value.decode_as::<GeneralizedTime>().ok()?.to_date_time(),
    })
}

/// The subject's first common name, or else its organization, truncated and made printable for messages.
fn name(subject: AnyRef<'_>) -> Option<String> {
    let first = |wanted| attributes(subject, wanted)?.first().copied();
    let value = first(COMMON_NAME).or_else(|| first(ORGANIZATION))?;
    let text = String::from_utf8_lossy(value.value());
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
            let got = time(AnyRef::new(tag, text.as_bytes()).unwrap());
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
