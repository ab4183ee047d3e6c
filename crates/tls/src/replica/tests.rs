//! Tests of invalid TLS files, and of the handshakes that a replica accepts.

use std::fs;
use std::path::Path;

use quorate_testkit::certificates::{Authority, CertificateOptions, Paths};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::TLS12;
use rustls::{
    ClientConfig, ClientConnection, PeerIncompatible, ProtocolVersion, RootCertStore, ServerConnection,
    SupportedProtocolVersion,
};

use super::*;
use crate::configs::ALPN_H2;
use crate::{ClientPortSettings, ClientPortTls};

fn files(paths: &Paths) -> ReplicaFiles {
    ReplicaFiles {
        cert: paths.cert.clone(),
        key: paths.key.clone(),
        ca: paths.ca.clone(),
        client_ca: None,
    }
}

fn load(files: &ReplicaFiles) -> Result<(), TlsError> {
    ReplicaTls::load(files, ["127.0.0.1:2379", "127.0.0.1:2380", "localhost.:2382"]).map(drop)
}

#[test]
fn invalid_file_content_is_reported_in_one_line() {
    let authority = Authority::new("cluster");
    let directory = tempfile::tempdir().expect("a directory");
    let good = || authority.write(directory.path(), &CertificateOptions::LOOPBACK);
    let issue = |change: fn(CertificateOptions<'static>) -> CertificateOptions<'static>| {
        authority
            .issue(&change(CertificateOptions::LOOPBACK))
            .cert
            .into_bytes()
    };
    let valid = authority.issue(&CertificateOptions::LOOPBACK);
    let truncated = valid.cert.as_bytes()[..valid.cert.len() / 2].to_vec();
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let no_certificate = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let other = Authority::new("another cluster").pem();
    type Case<'a> = (&'a str, fn(&Paths) -> &Path, Vec<u8>, &'a str);
    // A case has a label, the file to overwrite, its new content, and the expected error message.
    let cases: Vec<Case<'_>> = vec![
        (
            "empty",
            |paths| &paths.cert,
            vec![],
            "certificate CERT is empty; use a PEM file with the certificate",
        ),
        (
            "garbage",
            |paths| &paths.cert,
            vec![0xff; 1_000],
            "certificate CERT holds no certificate",
        ),
        (
            "a directory's listing",
            |paths| &paths.cert,
            b"cert.pem\n".to_vec(),
            "holds no certificate",
        ),
        (
            "a key in place of the certificate",
            |paths| &paths.cert,
            valid.key.clone().into_bytes(),
            "holds no certificate",
        ),
        (
            "a truncated certificate",
            |paths| &paths.cert,
            truncated,
            "certificate CERT is damaged",
        ),
        (
            "an oversized file",
            |paths| &paths.cert,
            vec![b'-'; 2 << 20],
            "has more than 1048576 bytes",
        ),
        (
            "a PEM block with invalid content",
            |paths| &paths.cert,
            no_certificate.into(),
            "CERT cannot be used: invalid peer certificate: BadEncoding",
        ),
        (
            "a certificate for another key",
            |paths| &paths.cert,
            issue(|options| options),
            "private key KEY does not match the certificate CERT",
        ),
        (
            "expired",
            |paths| &paths.cert,
            issue(|options| CertificateOptions {
                until_s: -60,
                ..options
            }),
            "CERT (a test) expired at 20", // The subject, and the start of the year.
        ),
        (
            "not valid yet",
            |paths| &paths.cert,
            issue(|options| CertificateOptions {
                from_s: 86_400,
                ..options
            }),
            "CERT (a test) is not valid before 20",
        ),
        (
            "empty",
            |paths| &paths.key,
            vec![],
            "private key KEY is empty; use",
        ),
        (
            "garbage",
            |paths| &paths.key,
            vec![0xff; 1_000],
            "private key KEY holds no private key",
        ),
        (
            "a certificate in place of the key",
            |paths| &paths.key,
            valid.cert.clone().into_bytes(),
            "holds no private key",
        ),
        (
            "encrypted",
            |paths| &paths.key,
            encrypted.into(),
            "private key KEY is encrypted with a passphrase",
        ),
        (
            "the key of another certificate",
            |paths| &paths.key,
            valid.key.clone().into_bytes(),
            "private key KEY does not match",
        ),
        (
            "empty",
            |paths| &paths.ca,
            vec![],
            "CA AUTHORITY is empty; use a PEM file with the certificates of the CA",
        ),
        (
            "garbage",
            |paths| &paths.ca,
            vec![b'a'; 1_000],
            "CA AUTHORITY holds no certificate",
        ),
        (
            "a PEM block with invalid content",
            |paths| &paths.ca,
            no_certificate.into(),
            "CA AUTHORITY cannot be used",
        ),
        (
            "another cluster's CA",
            |paths| &paths.ca,
            other.into_bytes(),
            "would be rejected by the other replicas; have the CA in AUTHORITY sign it",
        ),
    ];
    for (case, path_of, content, want) in cases {
        let paths = good();
        load(&files(&paths)).expect(case);
        fs::write(path_of(&paths), content).expect("written");
        let line = load(&files(&paths)).expect_err(case).line();
        let display = |path: &Path| path.display().to_string();
        let want = want
            .replace("CERT", &display(&paths.cert))
            .replace("KEY", &display(&paths.key))
            .replace("AUTHORITY", &display(&paths.ca));
        assert!(line.contains(&want) && !line.contains('\n'), "{case}: {line}");
    }
}

#[test]
fn bad_path_is_reported_with_the_file_to_fix() {
    let authority = Authority::new("cluster");
    let directory = tempfile::tempdir().expect("a directory");
    let good = files(&authority.write(directory.path(), &CertificateOptions::LOOPBACK));
    let missing = directory.path().join("missing.pem");
    let cases = [
        (FileKind::Certificate, missing.clone(), "No such file"),
        (FileKind::Key, missing.clone(), "No such file"),
        (FileKind::Ca, missing.clone(), "No such file"),
        (FileKind::ClientCa, missing, "No such file"),
        (FileKind::Key, directory.path().to_owned(), "is not a file"),
        (FileKind::Ca, "/dev/zero".into(), "is not a file"),
        (FileKind::ClientCa, good.key.clone(), "holds no certificate"),
        (FileKind::Certificate, "".into(), "No such file"),
    ];
    for (file, path, want) in cases {
        let mut files = good.clone();
        match file {
            FileKind::Certificate => files.cert = path,
            FileKind::Key => files.key = path,
            FileKind::Ca => files.ca = path,
            FileKind::ClientCa => files.client_ca = Some(path),
            FileKind::PeerCrl | FileKind::ClientCrl => unreachable!("no case has a revocation list"),
        }
        let error = load(&files).expect_err(want);
        assert_eq!(error.file(), file);
        assert!(error.line().contains(want), "{}", error.line());
    }
}

#[test]
fn certificate_that_peers_would_reject_fails_to_load() {
    let authority = Authority::new("cluster");
    let directory = tempfile::tempdir().expect("a directory");
    let cases = [
        (
            CertificateOptions {
                hosts: &["127.0.0.1"],
                ..CertificateOptions::LOOPBACK
            },
            "for the host \"localhost.\"; reissue it with that host in subjectAltName",
        ),
        (
            CertificateOptions {
                hosts: &["localhost"],
                ..CertificateOptions::LOOPBACK
            },
            "for the host \"127.0.0.1\"; reissue it with that host in subjectAltName",
        ),
        (
            CertificateOptions {
                client: false,
                ..CertificateOptions::LOOPBACK
            },
            "extendedKeyUsage=serverAuth,clientAuth",
        ),
        (
            CertificateOptions {
                server: false,
                ..CertificateOptions::LOOPBACK
            },
            "extendedKeyUsage=serverAuth,clientAuth",
        ),
    ];
    for (options, want) in cases {
        let error = load(&files(&authority.write(directory.path(), &options))).expect_err(want);
        assert!(error.line().contains(want), "{}", error.line());
    }
    // A certificate without extended key usages is valid for both server and client authentication.
    let any = CertificateOptions {
        client: false,
        server: false,
        ..CertificateOptions::LOOPBACK
    };
    load(&files(&authority.write(directory.path(), &any))).expect("good");
}

#[test]
fn one_file_may_hold_the_chain_and_the_key_in_any_order() {
    let authority = Authority::new("ca");
    let directory = tempfile::tempdir().expect("a directory");
    let mut files = files(&authority.write(directory.path(), &CertificateOptions::LOOPBACK));
    files.key = files.cert.clone();
    let (issued, ca) = (authority.issue(&CertificateOptions::LOOPBACK), authority.pem());
    let (cert, key) = (issued.cert.as_str(), issued.key.as_str());
    for parts in [[cert, &ca, key], [&ca, cert, key], [key, &ca, cert]] {
        fs::write(&files.cert, parts.concat()).expect("written");
        let tls = ReplicaTls::load(&files, ["127.0.0.1:1"]).expect("it loads");
        assert_eq!(tls.0.current().info.subject, CertificateOptions::LOOPBACK.name);
    }
}

#[test]
fn errors_for_default_openssl_certificates_say_how_to_reissue_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let files = files(&Authority::new("ca").write(directory.path(), &CertificateOptions::LOOPBACK));
    // A self-signed CA certificate, like the one that `openssl req -x509` creates.
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a host");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let self_signed = params.self_signed(&key).expect("signed").pem();
    let key = key.serialize_pem();
    let other_ca = Authority::new("other").pem();
    let unsupported = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    let cases = [
        (self_signed.as_str(), key.as_str(), "basicConstraints=CA:FALSE"),
        (
            include_str!("version1.pem"),
            &key,
            "is X.509 version 1 (reissue it",
        ),
        (&self_signed, unsupported, "has an unsupported type or size"),
    ];
    for (cert, key, want) in cases {
        for (path, content) in [(&files.cert, cert), (&files.ca, &other_ca), (&files.key, key)] {
            fs::write(path, content).expect("written");
        }
        let line = load(&files).expect_err(want).line();
        assert!(line.contains(want), "{line}");
    }
}

/// Runs a handshake in memory, and returns the negotiated version or the error.
fn handshake(
    server: &ServerSide,
    ca: &Path,
    version: &'static SupportedProtocolVersion,
    identity: Option<&Paths>,
) -> Result<Option<ProtocolVersion>, rustls::Error> {
    let read = |path: &Path| fs::read(path).expect("a file");
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&read(ca)) {
        roots.add(certificate.expect("a certificate")).expect("a CA");
    }
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[version])
        .expect("a version that is known")
        .with_root_certificates(roots);
    let mut config = match identity {
        Some(identity) => {
            let cert = read(&identity.cert);
            let chain = CertificateDer::pem_slice_iter(&cert).map(|parsed| parsed.expect("a certificate"));
            let key = PrivateKeyDer::from_pem_slice(&read(&identity.key)).expect("a key");
            config
                .with_client_auth_cert(chain.collect(), key)
                .expect("a pair")
        }
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    let host = server_name("127.0.0.1").expect("a host");
    let mut client = ClientConnection::new(Arc::new(config), host).expect("a client");
    let mut server = ServerConnection::new(Arc::clone(&server.config)).expect("a server");
    while client.is_handshaking() || server.is_handshaking() {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes).expect("written to memory");
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            server.read_tls(&mut rest).expect("read from memory");
            server.process_new_packets()?;
        }
        bytes.clear();
        while server.wants_write() {
            server.write_tls(&mut bytes).expect("written to memory");
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            client.read_tls(&mut rest).expect("read from memory");
            client.process_new_packets()?;
        }
    }
    Ok(server.protocol_version())
}

#[test]
fn clients_may_use_tls_12_but_replicas_may_not() {
    let authority = Authority::new("cluster");
    let directory = tempfile::tempdir().expect("a directory");
    let paths = authority.write(directory.path(), &CertificateOptions::LOOPBACK);
    let mutual = ReplicaFiles {
        client_ca: Some(paths.ca.clone()),
        ..files(&paths)
    };
    let [no_client_ca, mutual] = [files(&paths), mutual].map(|files| {
        ReplicaTls::load(&files, ["127.0.0.1:1"])
            .expect("good files")
            .0
            .current()
    });
    let (tls12, tls13) = (
        Ok(Some(ProtocolVersion::TLSv1_2)),
        Ok(Some(ProtocolVersion::TLSv1_3)),
    );
    let identity = Some(&paths);
    let no_certificate = Err(rustls::Error::NoCertificatesPresented);
    let tls12_rejected = PeerIncompatible::Tls12NotOfferedOrEnabled;
    let cases = [
        ("a client", &no_client_ca.client_port, &TLS13, None, tls13.clone()),
        (
            "a TLS 1.2 client",
            &no_client_ca.client_port,
            &TLS12,
            None,
            tls12.clone(),
        ),
        (
            "a client with a certificate",
            &mutual.client_port,
            &TLS13,
            identity,
            tls13.clone(),
        ),
        (
            "a TLS 1.2 client with a certificate",
            &mutual.client_port,
            &TLS12,
            identity,
            tls12,
        ),
        (
            "a client without a certificate",
            &mutual.client_port,
            &TLS13,
            None,
            no_certificate.clone(),
        ),
        (
            "a TLS 1.2 client without a certificate",
            &mutual.client_port,
            &TLS12,
            None,
            no_certificate,
        ),
        ("a replica", &no_client_ca.peer_port, &TLS13, identity, tls13),
        (
            "a TLS 1.2 replica",
            &no_client_ca.peer_port,
            &TLS12,
            identity,
            Err(tls12_rejected.into()),
        ),
    ];
    for (case, server, version, identity, want) in cases {
        assert_eq!(handshake(server, &paths.ca, version, identity), want, "{case}");
    }
}

#[test]
fn client_port_settings_control_client_certificates_and_tls_12_suites() {
    let directory = tempfile::tempdir().expect("a directory");
    let server_only = CertificateOptions {
        client: false,
        ..CertificateOptions::LOOPBACK
    };
    let server = Authority::new("servers").write(&directory.path().join("server"), &server_only);
    let client =
        Authority::new("clients").write(&directory.path().join("client"), &CertificateOptions::LOOPBACK);
    let no_client_ca = || ClientPortSettings::new(&server.cert, &server.key);
    let only = |suite: &str| no_client_ca().tls12_cipher_suites([suite.to_owned()]);
    let cases = [
        (no_client_ca(), &TLS12, None, true),
        (no_client_ca().client_ca(&client.ca), &TLS13, Some(&client), true),
        (no_client_ca().client_ca(&client.ca), &TLS13, None, false),
        (no_client_ca().client_ca(&server.ca), &TLS13, Some(&client), false),
        (
            only("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
            &TLS12,
            None,
            true,
        ),
        // The certificate has an ECDSA key.
        (only("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"), &TLS12, None, false),
        (no_client_ca().tls12_cipher_suites([]), &TLS12, None, false),
        (no_client_ca().tls12_cipher_suites([]), &TLS13, None, true),
    ];
    for (settings, version, identity, want) in cases {
        let config = ClientPortTls::load(&settings).expect("good files").current();
        let got = handshake(&config, &server.ca, version, identity);
        assert_eq!(got.is_ok(), want, "{settings:?} {version:?}: {got:?}");
    }
}
