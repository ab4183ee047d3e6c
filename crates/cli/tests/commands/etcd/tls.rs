//! Tests of generated certificates, revocation lists and allowed names.

use std::fs;

use quorate_testkit::certificates::{Authority, CertificateOptions};

use super::{EtcdHost, three_members_detect_a_crash, unused_ports, url_flags};

/// A version 1 list without entries, written by OpenSSL.
const EMPTY_CRL: &str = "-----BEGIN X509 CRL-----
MIGAMDQwBQYDK2VwMA0xCzAJBgNVBAMMAmNhFw0yNjEyMjgwNjIxMjJaFw0yNjEy
MjkwNjIxMjJaMAUGAytlcANBAAb705bVFL+NmJAP3DANrnvmlZVPUIEJuplN912a
5xazD7CaDMRw2MZaqA/0jQFtTFRu/tp1PUGXHqeT3SFFWgg=
-----END X509 CRL-----";

#[tokio::test]
async fn members_with_generated_certificates_detect_a_leader_crash() {
    three_members_detect_a_crash("https", "--peer-auto-tls", &EtcdHost::new()).await;
}

#[tokio::test]
async fn members_with_certificate_rules_detect_a_leader_crash() {
    let host = EtcdHost::new();
    host.write_certificate("p", &CertificateOptions::LOOPBACK);
    fs::write(host.path("crl"), EMPTY_CRL).unwrap();
    let flags = "--peer-cert-file p/cert.pem --peer-key-file p/key.pem --peer-trusted-ca-file p/ca.pem \
                 --peer-crl-file crl --peer-cert-allowed-hostname localhost";
    three_members_detect_a_crash("https", flags, &host).await;
}

#[test]
fn a_generated_certificate_survives_a_restart_and_client_rules_apply() {
    let (host, [clients, peers]) = (EtcdHost::new(), unused_ports());
    let authority = Authority::new("clients");
    for name in ["good", "bad"] {
        let _ = authority.write(
            &host.path(name),
            &CertificateOptions {
                name,
                ..CertificateOptions::LOOPBACK
            },
        );
    }
    fs::write(host.path("crl"), EMPTY_CRL).unwrap();
    let line = format!(
        "{} --data-dir d --auto-tls --peer-auto-tls --trusted-ca-file good/ca.pem --client-crl-file crl \
         --client-cert-allowed-cn good",
        url_flags(clients, peers).replace("http:", "https:")
    );
    drop(host.start(&line).ready());
    fs::copy(host.path("d/fixtures/client/cert.pem"), host.path("pinned")).unwrap();
    let _member = host.start(&line).ready();
    let connects = |name: &str, deadline_ms: u32| {
        let output = host.quorate(&format!(
            "leader show --seeds 127.0.0.1:{clients} --deadline-ms {deadline_ms} --tls-ca pinned \
             --tls-cert {name}/cert.pem --tls-key {name}/key.pem"
        ));
        output.code == Some(0)
    };
    assert!(connects("good", 60_000));
    assert!(!connects("bad", 1_000));
    fs::remove_file(host.path("crl")).unwrap();
    assert!(!connects("good", 1_000));
    fs::write(host.path("crl"), EMPTY_CRL).unwrap();
    assert!(connects("good", 60_000));
}

#[tokio::test]
async fn members_dial_each_other_with_a_separate_certificate() {
    let (host, authority) = (EtcdHost::new(), Authority::new("peers"));
    for (name, server) in [("server", true), ("client", false)] {
        let options = CertificateOptions {
            server,
            client: !server,
            ..CertificateOptions::LOOPBACK
        };
        let _ = authority.write(&host.path(name), &options);
    }
    host.write_certificate("foreign", &CertificateOptions::LOOPBACK);
    let flags = |name: &str| {
        format!(
            "--peer-cert-file server/cert.pem --peer-key-file server/key.pem --peer-trusted-ca-file server/ca.pem \
             --peer-client-cert-file {name}/cert.pem --peer-client-key-file {name}/key.pem"
        )
    };
    let [peers] = unused_ports();
    let output = host.quorate(&format!(
        "etcd --listen-peer-urls https://127.0.0.1:{peers} {}",
        flags("foreign")
    ));
    assert!(
        output.code == Some(2) && output.err.contains("foreign/cert.pem"),
        "{output:?}"
    );
    three_members_detect_a_crash("https", &flags("client"), &host).await;
}

#[tokio::test]
async fn the_peer_certificate_replaces_an_unusable_one_for_dialling() {
    let host = EtcdHost::new();
    let _ = Authority::new("peers").write(&host.path("both"), &CertificateOptions::LOOPBACK);
    let flags = "--peer-cert-file both/cert.pem --peer-key-file both/key.pem --peer-trusted-ca-file both/ca.pem \
                 --peer-client-cert-file missing/cert.pem --peer-client-key-file missing/key.pem";
    three_members_detect_a_crash("https", flags, &host).await;
}
