//! Certificates that are marked as a CA, are of version 1 or have a P-521 key pass the same checks as others.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, NameConstraints, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;

use super::*;
use crate::configs::{client_verifier, server_verifier};
use crate::error::FileKind;
use crate::pem::PemFile;
use crate::provider::provider;

/// A client certificate from `openssl x509 -req` and then its CA, both valid from 2026 to 2126.
const VERSION_1: &str = include_str!("version1-chain.pem");

fn marked_as_ca(change: fn(&mut CertificateParams)) -> CertificateParams {
    let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    params
}

fn ca_file(pem: &str) -> PemFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, pem).unwrap();
    PemFile::read(FileKind::Ca, file.path()).unwrap()
}

/// Whether the certificate passes as the server `a.test`, and as a client.
fn passes(cert: &CertificateDer<'_>, ca: &str, now: UnixTime) -> [bool; 2] {
    let (ca, name) = (ca_file(ca), ServerName::try_from("a.test").unwrap());
    let servers = server_verifier(&ca, LoadedRules::default()).unwrap();
    let clients = client_verifier(&ca, LoadedRules::default()).unwrap();
    [
        servers.verify_server_cert(cert, &[], &name, &[], now).is_ok(),
        clients.verify_client_cert(cert, &[], now).is_ok(),
    ]
}

#[test]
fn a_leaf_marked_as_a_ca_is_still_checked_for_issuer_dates_name_and_purpose() {
    let issuer = |params| CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let (ca, same_name) = (issuer(marked_as_ca(|_| ())), issuer(marked_as_ca(|_| ())));
    let cases: [(fn(&mut CertificateParams), _); 6] = [
        (|_| (), [true, true]),
        (|params| params.subject_alt_names.clear(), [false, true]),
        (
            |params| params.not_after = date_time_ymd(2000, 1, 1),
            [false, false],
        ),
        (
            |params| params.not_before = date_time_ymd(3000, 1, 1),
            [false, false],
        ),
        (
            |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
            [true, false],
        ),
        (
            |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
            [false, true],
        ),
    ];
    let now = UnixTime::now();
    for (case, (change, want)) in cases.into_iter().enumerate() {
        let self_signed = issuer(marked_as_ca(change));
        let issued = marked_as_ca(change)
            .signed_by(&KeyPair::generate().unwrap(), &ca)
            .unwrap();
        assert_eq!(
            passes(self_signed.der(), &self_signed.pem(), now),
            want,
            "self-signed {case}"
        );
        assert_eq!(passes(issued.der(), &ca.pem(), now), want, "issued {case}");
        for cert in [self_signed.der(), issued.der()] {
            assert_eq!(passes(cert, &same_name.pem(), now), [false, false], "{case}");
        }
    }

    let constrained = issuer(marked_as_ca(|params| {
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("other.test".to_owned())],
            excluded_subtrees: Vec::new(),
        });
    }));
    let issued = marked_as_ca(|_| ()).signed_by(&KeyPair::generate().unwrap(), &constrained);
    assert_eq!(
        passes(issued.unwrap().der(), &constrained.pem(), now),
        [false, false]
    );
}

#[test]
fn an_unknown_extension_is_rejected_only_if_it_is_critical() {
    let now = UnixTime::now();
    for is_critical in [false, true] {
        let mut extension = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473, 1], vec![5, 0]);
        extension.set_criticality(is_critical);
        let mut params = marked_as_ca(|_| ());
        params.custom_extensions.push(extension);
        let cert = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(passes(cert.der(), &cert.pem(), now), [!is_critical; 2]);

        // The result must not depend on which of the two faults webpki reports first.
        let lenient = LenientCertificate::parse(cert.der()).unwrap();
        assert_eq!(
            lenient.check_usable(Purpose::Client, now).err(),
            is_critical.then_some(CertificateError::UnhandledCriticalExtension)
        );
    }
}

#[test]
fn a_version_1_certificate_is_accepted_only_for_a_client_and_if_valid_and_unchanged() {
    let cert = CertificateDer::from_pem_slice(VERSION_1.as_bytes()).unwrap();
    let ca = &VERSION_1[VERSION_1.rfind("-----BEGIN").unwrap()..];
    let year = |year: u64| UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
    assert_eq!(passes(&cert, ca, year(2050)), [false, true]);
    assert_eq!(passes(&cert, ca, year(2020)), [false, false]);
    assert_eq!(passes(&cert, ca, year(2200)), [false, false]);

    let ca = ca_file(ca);
    let clients = client_verifier(&ca, LoadedRules::default()).unwrap();
    // Flip a bit in each byte except the first, which is the outermost tag and is not signed.
    for at in 1..cert.len() {
        let mut changed = cert.to_vec();
        changed[at] ^= 1;
        let verified = clients.verify_client_cert(&changed.into(), &[], year(2050));
        assert!(verified.is_err(), "byte {at}");
    }
    let algorithms = provider().signature_verification_algorithms.all;
    assert!(
        !parse_if_version_1(&cert)
            .unwrap()
            .has_signed(algorithms, b"message", b"signature")
    );
}

#[test]
fn a_p521_key_signs_certificates_and_handshakes() {
    // A certificate that `openssl req -x509` self-signed with the key below and SHA-256; valid 2026 to 2126.
    let pem = include_str!("p521.pem");
    let cert = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let in_2050 = UnixTime::since_unix_epoch(Duration::from_secs(80 * 31_557_600));
    assert_eq!(passes(&cert, pem, in_2050), [true, true]);
    let mut forged = cert.to_vec();
    *forged.last_mut().unwrap() ^= 1;
    assert_eq!(passes(&forged.into(), pem, in_2050), [false, false]);

    let der = p521::SecretKey::from_slice(&[1; 66])
        .unwrap()
        .to_sec1_der()
        .unwrap();
    let der = rustls::pki_types::PrivateKeyDer::Sec1(der.to_vec().into());
    let key = provider().key_provider.load_private_key(der).unwrap();
    let certificate = LenientCertificate::parse(&cert).unwrap();
    assert_eq!(*key.public_key().unwrap(), *certificate.public_key());
    let scheme = SignatureScheme::ECDSA_NISTP521_SHA512;
    let signature = key.choose_scheme(&[scheme]).unwrap().sign(b"message").unwrap();
    let mut mapping = provider().signature_verification_algorithms.mapping.iter();
    let (_, algorithms) = mapping.find(|(candidate, _)| *candidate == scheme).unwrap();
    assert!(certificate.has_signed(algorithms, b"message", &signature));
    assert!(!certificate.has_signed(algorithms, b"another", &signature));
}

/// OpenSSL signs a TLS 1.2 handshake over SHA-256 whatever the curve of its key.
#[test]
fn every_ecdsa_scheme_has_a_verifier_for_p521_keys() {
    use rustls::pki_types::alg_id::{ECDSA_P256, ECDSA_P384, ECDSA_P521};
    let mapping = provider().signature_verification_algorithms.mapping;
    for (scheme, tls13_curve) in [
        (SignatureScheme::ECDSA_NISTP256_SHA256, ECDSA_P256),
        (SignatureScheme::ECDSA_NISTP384_SHA384, ECDSA_P384),
        (SignatureScheme::ECDSA_NISTP521_SHA512, ECDSA_P521),
    ] {
        let (_, algorithms) = mapping
            .iter()
            .find(|(candidate, _)| *candidate == scheme)
            .unwrap();
        let (first, last) = (algorithms[0], algorithms[algorithms.len() - 1]);
        assert_eq!(
            [first, last].map(|algorithm| algorithm.public_key_alg_id()),
            [tls13_curve, ECDSA_P521]
        );
        assert_eq!(first.signature_alg_id(), last.signature_alg_id());
    }
}
