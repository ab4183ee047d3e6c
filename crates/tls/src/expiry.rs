//! Finds the certificates whose expiry would stop new connections.

use quorate_host::CertificateExpiry;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{ParsedExtension, X509Certificate};

use crate::certificate::{CertificateInfo, parse, unix_seconds};
use crate::error::FileKind;
use crate::pem::PemFile;

pub(crate) const WARNING_DAYS: i64 = 30;
pub(crate) const DAY_S: i64 = 86_400;

/// The presented certificates, and their issuers in the CA files. Of each CA file, the certificate that lasts longest
/// counts too, because the other side's issuer is unknown. So an old CA that a rotation has left behind does not.
pub(crate) fn needed_certificates(files: &[PemFile]) -> Vec<CertificateInfo> {
    let read = |kinds: &[FileKind]| -> Vec<Vec<CertificateDer<'static>>> {
        let files = files.iter().filter(|file| kinds.contains(&file.file));
        files.filter_map(|file| file.certificates().ok()).collect()
    };
    let mut needed = read(&[FileKind::Certificate]).concat();
    let ca_files = read(&[FileKind::Ca, FileKind::ClientCa]);
    needed.extend(ca_files.iter().filter_map(|file| longest_lasting(file.iter())));
    let mut next = 0;
    while let Some(certificate) = needed.get(next) {
        let issuers = ca_files
            .iter()
            .flatten()
            .filter(|ca| may_have_issued(ca, certificate));
        let issuer = longest_lasting(issuers).filter(|issuer| !needed.contains(issuer));
        needed.extend(issuer);
        next += 1;
    }
    let mut needed: Vec<_> = needed
        .iter()
        .filter_map(|der| CertificateInfo::read(der))
        .collect();
    needed.sort_by_key(|info| (info.not_after, info.serial.clone()));
    needed.dedup();
    needed
}

fn longest_lasting<'a>(
    certificates: impl Iterator<Item = &'a CertificateDer<'static>>,
) -> Option<CertificateDer<'static>> {
    let end = |der: &&CertificateDer<'_>| CertificateInfo::read(der).map(|info| info.not_after);
    certificates.max_by_key(end).cloned()
}

/// The old and the new CA of a rotation often have the same name, so this also compares the ids of their keys.
fn may_have_issued(ca: &[u8], certificate: &[u8]) -> bool {
    let (Some(ca), Some(certificate)) = (parse(ca), parse(certificate)) else {
        return false;
    };
    let ids = own_key_id(&ca).zip(issuer_key_id(&certificate));
    ca.subject.as_raw() == certificate.issuer.as_raw() && ids.is_none_or(|(own, wanted)| own == wanted)
}

fn own_key_id<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    certificate
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        })
}

fn issuer_key_id<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    certificate
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
            _ => None,
        })
}

/// Tools renew a short-lived certificate when a third of its life is left, so the warning waits for the last quarter.
pub(crate) fn expiry(info: &CertificateInfo, now: UnixTime) -> CertificateExpiry {
    let at_s = unix_seconds(info.not_after);
    let left_s = at_s - i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let life_s = at_s - unix_seconds(info.not_before);
    let verb = if left_s < 0 { "expired" } else { "expires" };
    let warning = (left_s < (WARNING_DAYS * DAY_S).min(life_s / 4)).then(|| {
        format!(
            "the TLS certificate {:?} {verb} at {}, and new connections fail from then on; replace its file, which \
             needs no restart",
            info.subject, info.not_after
        )
    });
    CertificateExpiry { at_s, warning }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

    use super::*;

    type Certified = CertifiedIssuer<'static, KeyPair>;

    fn issue(name: &str, until_year: i32, issuer: Option<&Certified>) -> Certified {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(until_year, 1, 1);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().unwrap();
        match issuer {
            Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    fn years(chain: &[&Certified], cas: &[&Certified]) -> Vec<u16> {
        let file = |kind, certificates: &[&Certified]| {
            let pem: String = certificates.iter().map(|certificate| certificate.pem()).collect();
            PemFile::new(kind, Path::new("file"), pem.into_bytes())
        };
        let needed = needed_certificates(&[file(FileKind::Certificate, chain), file(FileKind::Ca, cas)]);
        needed.iter().map(|info| info.not_after.year()).collect()
    }

    #[test]
    fn the_whole_chain_counts_but_not_a_replaced_ca() {
        let (old, new) = (issue("ca", 2030, None), issue("ca", 2040, None));
        let intermediate = issue("intermediate", 2031, Some(&old));
        let leaf = issue("leaf", 2032, Some(&intermediate));
        assert_eq!(years(&[&leaf, &intermediate], &[&old]), [2030, 2031, 2032]);
        assert_eq!(
            years(&[&leaf], &[&new, &old, &intermediate]),
            [2030, 2031, 2032, 2040]
        );
        let renewed = issue("leaf", 2033, Some(&new));
        assert_eq!(years(&[&renewed], &[&old, &new]), [2033, 2040]);
    }

    #[test]
    fn a_warning_comes_in_the_last_30_days_or_the_last_quarter() {
        let mut info = CertificateInfo::read(issue("leaf", 2030, None).der()).unwrap();
        let end = info.not_after.unix_duration();
        let hours = |hours: u64| Duration::from_secs(hours * 3_600);
        for (life_h, left_h, is_due) in [
            (8_760, 721, false),
            (8_760, 719, true),
            (24, 8, false),
            (24, 5, true),
        ] {
            info.not_before = der::DateTime::from_unix_duration(end - hours(life_h)).unwrap();
            let found = expiry(&info, UnixTime::since_unix_epoch(end - hours(left_h)));
            assert_eq!(found.warning.is_some(), is_due, "{left_h} of {life_h} hours");
        }
        let late = expiry(&info, UnixTime::since_unix_epoch(end + hours(1)));
        assert!(late.warning.unwrap().contains("\"leaf\" expired at 2030-01-01"));
    }
}
