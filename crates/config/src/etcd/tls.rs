//! Turns etcd's TLS flags into the settings of each port. A TLS flag is an error if the port that it
//! configures would still serve plaintext only.

use quorate_tls::{ClientPortSettings, ReplicaFiles};

use super::cluster::Cluster;
use super::flags::Flags;
use crate::address::split_list;
use crate::value::keyword;

/// TLS for the https client URLs, if there are any.
pub(super) fn client_tls(
    flags: &Flags,
    cluster: &Cluster,
    warnings: &mut Vec<String>,
) -> Result<Option<ClientPortSettings>, String> {
    let min_version = flags.parse("tls-min-version", |text| keyword(text, ["tls1.2", "tls1.3"]))?;
    let suites = flags.parse("cipher-suites", cipher_suites)?;
    if cluster.listen_https_clients.is_empty() {
        let names = [
            "cert-file",
            "key-file",
            "trusted-ca-file",
            "client-cert-auth",
            "auto-tls",
        ];
        return reject_unused(flags, &names, "--listen-client-urls").map(|()| None);
    }
    let (Some(cert), Some(key)) = (flags.value("cert-file"), flags.value("key-file")) else {
        return Err(
            "an https client URL needs --cert-file and --key-file; Quorate generates no certificates"
                .to_owned(),
        );
    };
    warnings.extend(unused_auto_tls(flags, "auto-tls"));
    let mut tls = ClientPortSettings::new(cert, key);
    match flags.value("trusted-ca-file") {
        // As in etcd, this requires certificates even without --client-cert-auth.
        Some(ca) => tls = tls.client_ca(ca),
        None if flags.is_on("client-cert-auth") => {
            return Err("--client-cert-auth needs --trusted-ca-file".to_owned());
        }
        None => {}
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

/// TLS between members, if their URLs are https.
pub(super) fn peer_tls(
    flags: &Flags,
    cluster: &Cluster,
    warnings: &mut Vec<String>,
) -> Result<Option<ReplicaFiles>, String> {
    let names = [
        "peer-cert-file",
        "peer-key-file",
        "peer-trusted-ca-file",
        "peer-client-cert-auth",
        "peer-auto-tls",
    ];
    if !cluster.peers_use_https {
        return match reject_unused(flags, &names, "--listen-peer-urls") {
            Err(why) if cluster.peers_are_local => {
                warnings.push(format!("{why}; only this host can connect to the peer port"));
                Ok(None)
            }
            checked => checked.map(|()| None),
        };
    }
    warnings.extend(unused_auto_tls(flags, "peer-auto-tls"));
    match names.map(|flag| flags.value(flag)) {
        [Some(cert), Some(key), Some(ca), ..] => Ok(Some(ReplicaFiles {
            cert: cert.into(),
            key: key.into(),
            ca: ca.into(),
            client_ca: None,
        })),
        _ => Err(
            "an https peer URL needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file; Quorate generates \
             no certificates".to_owned(),
        ),
    }
}

/// Returns a warning if the auto-TLS `flag` is on. As in etcd, certificate files take precedence over it.
fn unused_auto_tls(flags: &Flags, flag: &str) -> Option<String> {
    let entry = flags.get(flag).filter(|entry| entry.value == "true")?;
    Some(format!("ignoring {}: certificate files are given", entry.origin))
}

fn reject_unused(flags: &Flags, names: &[&str], urls: &str) -> Result<(), String> {
    let mut entries = names.iter().filter_map(|flag| flags.get(flag));
    match entries.find(|entry| entry.value != "false") {
        Some(entry) => Err(format!(
            "{} would have no effect, because {urls} has no https URL",
            entry.origin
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
