//! Turns etcd's TLS flags into the settings of each port. A TLS flag is an error if the port that it
//! configures would still serve plaintext only.

use std::path::PathBuf;

use quorate_tls::{CertificateRules, ClientPortSettings, ReplicaFiles, has_cipher_suite};

use super::cluster::Cluster;
use super::flags::Flags;
use crate::address::split_list;
use crate::settings::Settings;
use crate::tls_options::TlsOptions;
use crate::value::{excerpt, keyword};

/// The flags that take effect only if the port has a CA.
const CLIENT_CHECKS: [&str; 5] = [
    "trusted-ca-file",
    "client-cert-auth",
    "client-crl-file",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
];
const PEER_CHECKS: [&str; 5] = [
    "peer-trusted-ca-file",
    "peer-client-cert-auth",
    "peer-crl-file",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
];
/// As in etcd, certificate files take precedence over a generated certificate.
const FILES_COME_FIRST: &str = "certificate files are given";

/// TLS for the https client URLs, if there are any.
pub(super) fn client_tls(
    flags: &Flags,
    cluster: &Cluster,
    settings: &Settings,
    warnings: &mut Vec<String>,
) -> Result<Option<ClientPortSettings>, String> {
    let min_version = flags.parse("tls-min-version", |text| keyword(text, ["tls1.2", "tls1.3"]))?;
    let suites = flags.parse("cipher-suites", cipher_suites)?;
    if cluster.listen_https_clients.is_empty() {
        let names = [&["cert-file", "key-file", "auto-tls"][..], &CLIENT_CHECKS].concat();
        reject_unused(flags, &names, "--listen-client-urls")?;
        let why = "no client URL is https, and members use only TLS 1.3";
        warnings.extend(ignored(flags, &["tls-min-version", "cipher-suites"], why));
        return Ok(None);
    }
    let mut tls = match (flags.value("cert-file"), flags.value("key-file")) {
        (Some(cert), Some(key)) => {
            warnings.extend(ignored(flags, &["auto-tls"], FILES_COME_FIRST));
            ClientPortSettings::new(cert, key)
        }
        (None, None) if flags.is_on("auto-tls") => {
            let advertised = cluster.replicas.iter().map(|listed| &listed.client_address);
            let addresses = advertised.chain(&cluster.listen_https_clients);
            settings
                .tls_options
                .auto_client_port(&settings.data_dir, addresses)
        }
        _ => return Err("an https client URL needs --cert-file and --key-file, or --auto-tls".to_owned()),
    };
    if let Some(ca) = flags.value("trusted-ca-file") {
        // As in etcd, this requires certificates even without --client-cert-auth.
        tls = tls.client_ca(ca);
    } else if let Some(origin) = given(flags, &CLIENT_CHECKS).next() {
        return Err(format!("{origin} needs --trusted-ca-file"));
    }
    if min_version == Some("tls1.3") {
        warnings.extend(ignored(
            flags,
            &["cipher-suites"],
            "the suites of TLS 1.3 are never restricted",
        ));
        tls = tls.tls12_cipher_suites([]);
    } else if let Some(suites) = suites {
        for suite in suites.iter().filter(|suite| !has_cipher_suite(suite)) {
            warnings.push(format!(
                "ignoring the cipher suite {}: it is not supported",
                excerpt(suite)
            ));
        }
        tls = tls.tls12_cipher_suites(suites);
    }
    for address in &cluster.listen_http_clients {
        warnings.push(format!(
            "clients of the http URL {address} need neither TLS nor a certificate"
        ));
    }
    Ok(Some(tls))
}

/// The files for TLS between members, if their URLs are https. Records `--peer-auto-tls` in `options`.
pub(super) fn peer_tls(
    flags: &Flags,
    cluster: &Cluster,
    options: &mut TlsOptions,
    warnings: &mut Vec<String>,
) -> Result<Option<ReplicaFiles>, String> {
    if !cluster.peers_use_https {
        let names = [
            &["peer-cert-file", "peer-key-file", "peer-auto-tls"][..],
            &PEER_CHECKS,
        ]
        .concat();
        if !cluster.peers_are_local {
            reject_unused(flags, &names, "--listen-peer-urls")?;
        }
        let why = "--listen-peer-urls has no https URL, and only this host can connect to the peer port";
        if let Some(warning) = ignored(flags, &names, why) {
            warnings.push(warning);
            options.peer_rules = CertificateRules::default();
        }
        return Ok(None);
    }
    match ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"].map(|flag| flags.value(flag)) {
        [Some(cert), Some(key), Some(ca)] => {
            warnings.extend(ignored(flags, &["peer-auto-tls"], FILES_COME_FIRST));
            Ok(Some(ReplicaFiles {
                cert: cert.into(),
                key: key.into(),
                ca: ca.into(),
                client_ca: None,
            }))
        }
        [None, None, _] if flags.is_on("peer-auto-tls") => {
            if let Some(origin) = given(flags, &PEER_CHECKS).next() {
                return Err(format!(
                    "{origin} would have no effect, because --peer-auto-tls verifies no certificates"
                ));
            }
            options.peer_auto = true;
            Ok(None)
        }
        _ => Err(
            "an https peer URL needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or \
             --peer-auto-tls"
                .to_owned(),
        ),
    }
}

/// The separate certificate and key for dialling other members.
pub(super) fn peer_client_identity(
    flags: &Flags,
    cluster: &Cluster,
    warnings: &mut Vec<String>,
) -> Option<(PathBuf, PathBuf)> {
    let names = ["peer-client-cert-file", "peer-client-key-file"];
    match names.map(|flag| flags.value(flag)) {
        [Some(cert), Some(key)] if cluster.peers_use_https && flags.get("peer-cert-file").is_some() => {
            Some((cert.into(), key.into()))
        }
        _ => {
            let why = "a separate certificate needs an https peer URL, --peer-cert-file, and both \
                       --peer-client-cert-file and --peer-client-key-file";
            warnings.extend(ignored(flags, &names, why));
            None
        }
    }
}

/// Returns a warning that names each of these flags that is set, if any is.
fn ignored(flags: &Flags, names: &[&str], why: &str) -> Option<String> {
    let origins = Vec::from_iter(given(flags, names));
    (!origins.is_empty()).then(|| format!("ignoring {}: {why}", origins.join(", ")))
}

/// The origins of those of these flags that are set.
fn given<'a>(flags: &'a Flags, names: &[&str]) -> impl Iterator<Item = &'a str> {
    let entries = names.iter().filter_map(|flag| flags.get(flag));
    entries
        .filter(|entry| entry.value != "false")
        .map(|entry| entry.origin.as_str())
}

fn reject_unused(flags: &Flags, names: &[&str], urls: &str) -> Result<(), String> {
    match given(flags, names).next() {
        Some(origin) => Err(format!(
            "{origin} would have no effect, because {urls} has no https URL"
        )),
        None => Ok(()),
    }
}

/// Converts Go's cipher suite names to IANA names.
fn cipher_suites(text: &str) -> Result<Vec<String>, String> {
    let iana = |name: &str| match name {
        _ if !name.starts_with("TLS_") => {
            Err("expected names such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned())
        }
        _ if name.ends_with("_POLY1305") => Ok(format!("{name}_SHA256")),
        _ => Ok(name.to_owned()),
    };
    split_list(text)?.into_iter().map(iana).collect()
}
