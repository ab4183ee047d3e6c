//! Turns etcd's TLS flags into the settings of each port. A TLS flag is an error if the port that it
//! configures would still serve plaintext only.

use std::path::PathBuf;

use quorate_tls::{CertificateRules, ClientPortSettings, ReplicaFiles};

use super::cluster::Cluster;
use super::flags::Flags;
use crate::address::split_list;
use crate::settings::Settings;
use crate::tls_options::TlsOptions;
use crate::value::keyword;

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
        return reject_unused(flags, &names, "--listen-client-urls").map(|()| None);
    }
    let mut tls = match (flags.value("cert-file"), flags.value("key-file")) {
        (Some(cert), Some(key)) => {
            warnings.extend(unused_auto_tls(flags, "auto-tls"));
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
    } else if let Some(origin) = first_given(flags, &CLIENT_CHECKS) {
        return Err(format!("{origin} needs --trusted-ca-file"));
    }
    if min_version == Some("tls1.3") {
        tls = tls.tls12_cipher_suites([]);
    } else if let Some(suites) = suites {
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
        return match reject_unused(flags, &names, "--listen-peer-urls") {
            Err(why) if cluster.peers_are_local => {
                warnings.push(format!("{why}; only this host can connect to the peer port"));
                options.peer_rules = CertificateRules::default();
                Ok(None)
            }
            checked => checked.map(|()| None),
        };
    }
    match ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"].map(|flag| flags.value(flag)) {
        [Some(cert), Some(key), Some(ca)] => {
            warnings.extend(unused_auto_tls(flags, "peer-auto-tls"));
            Ok(Some(ReplicaFiles {
                cert: cert.into(),
                key: key.into(),
                ca: ca.into(),
                client_ca: None,
            }))
        }
        [None, None, _] if flags.is_on("peer-auto-tls") => {
            if let Some(origin) = first_given(flags, &PEER_CHECKS) {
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
    let origin = first_given(flags, &names)?;
    match names.map(|flag| flags.value(flag)) {
        [Some(cert), Some(key)] if cluster.peers_use_https && flags.get("peer-cert-file").is_some() => {
            Some((cert.into(), key.into()))
        }
        _ => {
            warnings.push(format!(
                "ignoring {origin}: it needs an https peer URL, --peer-cert-file, and both --peer-client-cert-file \
                 and --peer-client-key-file"
            ));
            None
        }
    }
}

/// Returns a warning if the auto-TLS `flag` is on. As in etcd, certificate files take precedence over it.
fn unused_auto_tls(flags: &Flags, flag: &str) -> Option<String> {
    let entry = flags.get(flag).filter(|entry| entry.value == "true")?;
    Some(format!("ignoring {}: certificate files are given", entry.origin))
}

/// The origin of the first of these flags that is set.
fn first_given<'a>(flags: &'a Flags, names: &[&str]) -> Option<&'a str> {
    let mut entries = names.iter().filter_map(|flag| flags.get(flag));
    entries
        .find(|entry| entry.value != "false")
        .map(|entry| entry.origin.as_str())
}

fn reject_unused(flags: &Flags, names: &[&str], urls: &str) -> Result<(), String> {
    match first_given(flags, names) {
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
