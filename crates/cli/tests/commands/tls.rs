//! Tests of TLS with the real binary: commands against a TLS cluster, a failover, and invalid certificates.

use std::fs;
use std::path::Path;
use std::time::Instant;

use quorate_local::{Cluster, ClusterConfig};
use quorate_testkit::certificates::{Authority, CertificateOptions, Paths};
use serde_json::Value;

use crate::test_cluster::{CommandOutput, TIMEOUT, quorate, run, run_quorate};

const REPLICAS: &str = "a=127.0.0.1:1/2/3"; // name=host:client/peer/liveness ports

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn retry_until_success(arguments: &[&str]) -> CommandOutput {
    let started_at = Instant::now();
    loop {
        let output = run_quorate(arguments);
        if output.code == Some(0) {
            return output;
        }
        assert!(started_at.elapsed() < TIMEOUT, "{arguments:?}: {output:?}");
    }
}

fn json(arguments: &[&str]) -> Value {
    serde_json::from_str(&retry_until_success(&[arguments, &["--output", "json"]].concat()).out).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_cluster_survives_a_failover_and_serves_only_clients_with_a_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new("test-ca");
    let Paths { cert, key, ca } =
        authority.write(&directory.path().join("tls"), &CertificateOptions::LOOPBACK);
    let config = ClusterConfig::new(env!("CARGO_BIN_EXE_quorate"), directory.path());
    let settings = [
        ("--tls-cert", &cert),
        ("--tls-key", &key),
        ("--tls-ca", &ca),
        ("--tls-client-ca", &ca),
    ];
    let config = settings.iter().fold(config, |config, (flag, path)| {
        config.argument(*flag).argument(path_str(path))
    });
    let cluster = Cluster::start(config).await.unwrap();
    let seeds = cluster.seeds().join(",");
    let tls_flags = [
        "--seeds",
        &seeds,
        "--tls-ca",
        path_str(&ca),
        "--tls-cert",
        path_str(&cert),
        "--tls-key",
        path_str(&key),
    ];
    let show = [&["leader", "show"][..], &tls_flags].concat();
    let first = json(&show);
    let create = [&["catalog", "database", "create", "books"][..], &tls_flags].concat();
    retry_until_success(&create);

    // The TLS settings also work as environment variables.
    let mut command = quorate(&["catalog", "database", "list"]);
    command
        .env("QUORATE_SEEDS", &seeds)
        .env("QUORATE_TLS_CA", &ca)
        .env("QUORATE_TLS_CERT", &cert)
        .env("QUORATE_TLS_KEY", &key);
    let output = run(command);
    assert!(
        output.code == Some(0) && output.out.contains("books"),
        "{output:?}"
    );

    // A client without TLS or without a certificate gets one line that explains the failure.
    let short_deadline = ["--seeds", &seeds, "--deadline-ms", "1000"];
    let with_ca = ["--tls-ca", path_str(&ca)];
    let cases = [
        (vec![], "uses TLS but this client does not; give the CA"),
        (with_ca.to_vec(), "asks for a certificate, and none was given"),
    ];
    for (flags, want) in cases {
        let arguments = [&["status"][..], &short_deadline, &flags].concat();
        let output = run_quorate(&arguments);
        output.assert_failed(3, &arguments);
        assert!(output.err.contains(want), "{}", output.err);
    }

    let leader = first["node_id"].as_u64().unwrap();
    cluster
        .process_by_node(quorate_types::NodeId(leader))
        .unwrap()
        .kill()
        .unwrap();
    let second = json(&show);
    assert_ne!(second["node_id"], first["node_id"]);
    let status = json(&[&["status"][..], &tls_flags].concat());
    // On a busy host, a timeout can start the election first.
    if std::env::var_os("TEST_HOST_IS_IDLE").is_some() {
        assert_eq!(status["last_leader_change"]["reason"], "crash", "{status}");
    }
    let list = retry_until_success(&[&["catalog", "database", "list"][..], &tls_flags].concat());
    assert!(list.out.contains("books"), "{list:?}");
    cluster.stop(TIMEOUT).await;
}

#[test]
fn invalid_tls_files_are_reported_in_one_line_with_exit_code_2() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new("test-ca");
    let good = authority.write(&directory.path().join("good"), &CertificateOptions::LOOPBACK);
    let other = Authority::new("other").write(&directory.path().join("other"), &CertificateOptions::LOOPBACK);
    let expired = CertificateOptions {
        until_s: -60, // Expired a minute ago.
        ..CertificateOptions::LOOPBACK
    };
    let expired = authority.write(&directory.path().join("expired"), &expired);
    let elsewhere = CertificateOptions {
        hosts: &["elsewhere"],
        ..CertificateOptions::LOOPBACK
    };
    let elsewhere = authority.write(&directory.path().join("elsewhere"), &elsewhere);
    let file = |name: &str, content: &[u8]| {
        let path = directory.path().join(name);
        fs::write(&path, content).unwrap();
        path
    };
    let (empty, garbage) = (file("empty.pem", b""), file("garbage", &[0xff; 10_000]));
    let (cert, key, ca) = (path_str(&good.cert), path_str(&good.key), path_str(&good.ca));
    let missing = "/nowhere/file.pem";
    let tls = |cert, key, ca| vec!["--tls-cert", cert, "--tls-key", key, "--tls-ca", ca];
    let serve: Vec<(Vec<&str>, &str)> = vec![
        (
            vec!["--tls-cert", cert],
            "incomplete TLS settings: tls_key, tls_ca missing; set",
        ),
        (
            vec!["--tls-client-ca", ca],
            "incomplete TLS settings: tls_cert, tls_key, tls_ca missing",
        ),
        (
            tls(missing, key, ca),
            "certificate /nowhere/file.pem cannot be read; check the path",
        ),
        (
            tls(cert, missing, ca),
            "private key /nowhere/file.pem cannot be read",
        ),
        (tls(cert, key, missing), "CA /nowhere/file.pem cannot be read"),
        (tls(cert, key, "/"), "CA / is not a file"),
        (tls(path_str(&empty), key, ca), "empty.pem is empty; use"),
        (tls(path_str(&garbage), key, ca), "garbage holds no certificate"),
        (tls(cert, path_str(&garbage), ca), "garbage holds no private key"),
        (
            tls(cert, path_str(&other.key), ca),
            "does not match the certificate",
        ),
        (
            tls(cert, key, path_str(&other.ca)),
            "would be rejected by the other replicas",
        ),
        (
            tls(path_str(&expired.cert), path_str(&expired.key), ca),
            "(a test) expired at 2", // The certificate's subject, and the first digit of the year.
        ),
        (
            tls(path_str(&elsewhere.cert), path_str(&elsewhere.key), ca),
            "for the host \"127.0.0.1\"; reissue it",
        ),
        (
            [tls(cert, key, ca), vec!["--tls-client-ca", missing]].concat(),
            "client CA /nowhere/file.pem cannot be read",
        ),
    ];
    let data = directory.path().join("data");
    let base = [
        "serve",
        "--name",
        "a",
        "--replicas",
        REPLICAS,
        "--data-dir",
        path_str(&data),
    ];
    for (flags, want) in serve {
        let arguments = [&base[..], &flags].concat();
        let output = run_quorate(&arguments);
        output.assert_failed(2, &arguments);
        assert!(output.err.contains(want), "{arguments:?}: {}", output.err);
        assert!(!data.exists(), "no data directory is created");
    }
    let status: Vec<(Vec<&str>, &str)> = vec![
        (
            vec!["--tls-cert", cert],
            "incomplete TLS settings: --tls-key is missing; use",
        ),
        (vec!["--tls-key", key], "--tls-cert is missing"),
        (vec!["--tls-cert", cert, "--tls-key", key], "--tls-ca is missing"),
        (
            vec!["--tls-ca", missing],
            "--tls-ca: the TLS CA /nowhere/file.pem cannot be read",
        ),
        (vec!["--tls-ca", path_str(&garbage)], "--tls-ca: the TLS CA"),
        (
            tls(cert, path_str(&other.key), ca),
            "--tls-key: the TLS private key",
        ),
        (
            tls(path_str(&expired.cert), path_str(&expired.key), ca),
            "--tls-cert: the TLS certificate",
        ),
    ];
    for (flags, want) in status {
        let arguments = [&["status", "--seeds", "127.0.0.1:1"][..], &flags].concat();
        let output = run_quorate(&arguments);
        output.assert_failed(2, &arguments);
        assert!(output.err.contains(want), "{arguments:?}: {}", output.err);
    }
    // `config --check` rejects the same mistake in a configuration file.
    let config = file(
        "quorate.toml",
        format!("replicas = [\"{REPLICAS}\"]\nname = \"a\"\ntls_cert = {cert:?}\ntls_key = {missing:?}\ntls_ca = {ca:?}\n").as_bytes(),
    );
    let arguments = ["config", "--check", path_str(&config)];
    let output = run_quorate(&arguments);
    output.assert_failed(2, &arguments);
    assert!(
        output
            .err
            .contains("private key /nowhere/file.pem cannot be read"),
        "{}",
        output.err
    );
}
