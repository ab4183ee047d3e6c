//! Reads the subject, serial number and validity of a certificate, for messages. Trust decisions are left to rustls.

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{DateTime, Decode, Reader, SliceReader, Tag, Tagged};

/// Longer subject names are cut.
const NAME_CHARS_MAX: usize = 64;
/// The encoded object identifiers of common name (2.5.4.3) and organization (2.5.4.10).
const NAMES: [&[u8]; 2] = [&[0x55, 4, 3], &[0x55, 4, 10]];

/// The fields of a certificate that appear in messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Common name or organization of the subject.
    pub(crate) subject: String,
    /// In hexadecimal.
    pub(crate) serial: String,
    pub(crate) not_before: DateTime,
    pub(crate) not_after: DateTime,
    /// X.509 version 1, which has no extensions.
    pub(crate) is_v1: bool,
}

impl Facts {
    /// Reads a certificate (RFC 5280, section 4.1); `None` if it is malformed.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let certificate = children(AnyRef::from_der(der).ok()?)?;
        let fields = children(*certificate.first()?)?;
        let is_v1 = !fields.first()?.tag().is_context_specific();
        let [serial, _algorithm, _issuer, validity, subject, ..] = fields[usize::from(!is_v1)..] else {
            return None;
        };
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

/// Seconds since the Unix epoch.
pub(crate) fn unix_s(time: DateTime) -> i64 {
    time.unix_duration().as_secs().cast_signed()
}

/// The elements of a sequence or set.
fn children(parent: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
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

/// The first common name of a subject, or else its organization.
fn name(subject: AnyRef<'_>) -> Option<String> {
    let sets = children(subject)?.into_iter().filter_map(children);
    let attributes: Vec<_> = sets.flatten().filter_map(children).collect();
    let value = NAMES.iter().find_map(|wanted| {
        attributes.iter().find_map(|attribute| match attribute[..] {
            [id, value] if id.value() == *wanted => Some(value),
            _ => None,
        })
    })?;
    let text = String::from_utf8_lossy(value.value());
    let shown = text.chars().take(NAME_CHARS_MAX);
    Some(shown.map(|c| if c.is_control() { '?' } else { c }).collect())
}

#[cfg(test)]
mod tests {
    use quorate_testkit::certificates::{Authority, Wanted};

    use super::*;

    fn issued(name: &str) -> Vec<u8> {
        let wanted = Wanted {
            name,
            ..Wanted::LOOPBACK
        };
        Authority::new("house").issue(&wanted).der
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
            let got = got.map(|time| (unix_s(time), time.to_string()));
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
        let facts = Facts::read(&der).expect("a certificate");
        assert_eq!(facts.subject, "replica a");
        assert!(facts.not_before < facts.not_after && !facts.is_v1);
        assert!(!facts.serial.is_empty());
        for end in 0..der.len() {
            assert_eq!(Facts::read(&der[..end]), None, "cut off at {end}");
        }
        for at in 0..der.len() {
            for flip in [0xff, 0x80, 0x01] {
                let mut bad = der.clone();
                bad[at] ^= flip;
                let _ = Facts::read(&bad);
            }
        }
    }

    #[test]
    fn subject_names_are_cut_and_escaped() {
        let long = format!("\u{1b}[2J{}", "x".repeat(1_000));
        let facts = Facts::read(&issued(&long)).expect("a certificate");
        assert!(facts.subject.starts_with("?[2Jxxx"), "{}", facts.subject);
        assert_eq!(facts.subject.chars().count(), NAME_CHARS_MAX);
    }
}
