//! Tests etcdctl over TLS. The etcdctl under test supports only TLS 1.2.
//!
//! Every replica must serve a client with a certificate from the client CA, and reject a client without one.
//! There is no comparison with etcd.

use std::path::Path;

use quorate_local::Cluster;
use quorate_testkit::certificates::{Authority, CertificateOptions};
use tokio::time::{Instant, sleep};

use crate::etcdctl::Etcdctl;
use crate::response::Response;
use crate::servers::{LONG_TIMEOUT, POLL_INTERVAL, cluster_config};

pub(crate) async fn run(etcd_dir: &Path) -> Result<(), String> {
    let directory = tempfile::Builder::new().prefix("quorate-tls-").tempdir();
    let directory = directory.map_err(|error| error.to_string())?;
    let paths = Authority::new("cluster").write(&directory.path().join("tls"), &CertificateOptions::LOOPBACK);
    let [cert, key, ca] = [&paths.cert, &paths.key, &paths.ca].map(|path| path.display().to_string());
    let flags = [
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "--tls-ca",
        &ca,
        "--tls-client-ca",
        &ca,
    ];
    let config = cluster_config(directory.path());
    let config = flags.iter().fold(config, |config, flag| config.argument(*flag));
    let cluster = Cluster::start(config).await.map_err(|error| error.to_string())?;
    let with_certificate = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    for (number, seed) in cluster.seeds().iter().enumerate() {
        let ctl = Etcdctl::new(etcd_dir, &format!("https://{seed}"));
        let (name, value) = (format!("key{number}"), format!("value{number}"));
        let begun = Instant::now();
        // The cluster may still be forming.
        while !call(&ctl, &with_certificate, &["put", &name, &value])
            .await
            .has("stdout", "OK")
        {
            if begun.elapsed() > LONG_TIMEOUT {
                return Err(format!("{seed} accepts no put over TLS"));
            }
            sleep(POLL_INTERVAL).await;
        }
        for other in cluster.seeds() {
            let ctl = Etcdctl::new(etcd_dir, &format!("https://{other}"));
            let got = call(&ctl, &with_certificate, &["get", "--print-value-only", &name]).await;
            if !got.has("stdout", &value) {
                return Err(format!("{other} returns no value over TLS: {got:?}"));
            }
        }
        let without_certificate =
            call(&ctl, &["--cacert", &ca], &["--command-timeout=1s", "get", &name]).await;
        if without_certificate.has("exit", "0") {
            return Err(format!(
                "{seed} serves a client without a certificate: {without_certificate:?}"
            ));
        }
    }
    Ok(())
}

async fn call(ctl: &Etcdctl, tls: &[&str], call: &[&str]) -> Response {
    let arguments: Vec<String> = [tls, call].concat().iter().map(|&word| word.to_owned()).collect();
    ctl.run(&arguments, "").await
}
