//! Parses the settings for revocation lists, allowed names and generated certificates.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_tls::{CertificateRules, ClientPortSettings, ReplicaFiles};

use crate::raw::RawSettings;
use crate::value::{boolean, number};

/// Where etcd keeps generated certificates, inside the data directory.
pub(crate) const FIXTURES_DIR: &str = "fixtures";

/// The TLS settings other than the certificate, key and CA files.
#[derive(Debug, PartialEq, Eq)]
pub struct TlsOptions {
    /// Conditions on the certificates of other replicas.
    pub peer_rules: CertificateRules,
    /// Conditions on the certificates of clients.
    pub client_rules: CertificateRules,
    /// Replicas encrypt their connections without authenticating each other.
    pub peer_auto: bool,
    /// The client port uses a generated certificate.
    pub client_auto: bool,
    auto_years: u32,
}

impl TlsOptions {
    pub(crate) fn parse(values: &RawSettings) -> Result<Self, String> {
        Ok(Self {
            peer_rules: rules(values, "peer")?,
            client_rules: rules(values, "client")?,
            peer_auto: values.parse("tls-peer-auto", boolean)?,
            client_auto: values.parse("tls-client-auto", boolean)?,
            auto_years: values.parse("tls-auto-years", |text| number(text, 1..=u64::from(u32::MAX)))? as u32,
        })
    }

    /// Rejects options that would have no effect with these files.
    pub(crate) fn check(&self, files: Option<&ReplicaFiles>) -> Result<(), String> {
        let why = if files.is_some() && (self.peer_auto || self.client_auto) {
            "tls_peer_auto and tls_client_auto cannot be combined with tls_cert"
        } else if files.is_none() && !self.peer_rules.is_empty() {
            "tls_peer_crl and tls_peer_allowed_* need tls_cert, tls_key and tls_ca"
        } else if files.is_none_or(|files| files.client_ca.is_none()) && !self.client_rules.is_empty() {
            "tls_client_crl and tls_client_allowed_* need tls_client_ca"
        } else {
            return Ok(());
        };
        Err(why.to_owned())
    }

    /// A client port with a generated certificate for loopback and the host of each `host:port`.
    pub fn auto_client_port<'a>(
        &self,
        data_dir: &Path,
        addresses: impl IntoIterator<Item = &'a String>,
    ) -> ClientPortSettings {
        let mut hosts = BTreeSet::from(["localhost", "127.0.0.1", "::1"]);
        for (host, _) in addresses
            .into_iter()
            .filter_map(|address| address.rsplit_once(':'))
        {
            hosts.insert(match host.trim_matches(['[', ']', '.']) {
                "" => "0.0.0.0",
                host => host,
            });
        }
        let directory = data_dir.join(FIXTURES_DIR).join("client");
        ClientPortSettings::self_signed(directory, hosts.into_iter().map(str::to_owned), self.auto_years)
    }
}

fn rules(values: &RawSettings, side: &str) -> Result<CertificateRules, String> {
    let mut rules = CertificateRules::default();
    if let Some(path) = values.path(&format!("tls-{side}-crl"))? {
        rules = rules.revocation_list(path);
    }
    let common_names = values.optional(&format!("tls-{side}-allowed-cn"), names)?;
    let hosts = values.optional(
        &format!("tls-{side}-allowed-hostname"),
        |text| match common_names {
            Some(_) => Err("allowed common names and host names are mutually exclusive".to_owned()),
            None => names(text),
        },
    )?;
    Ok(match (common_names, hosts) {
        (Some(names), _) => rules.allowed_common_names(names),
        (None, Some(hosts)) => rules.allowed_hostnames(hosts),
        (None, None) => rules,
    })
}

/// Splits only at commas, because a common name may contain spaces.
fn names(text: &str) -> Result<Vec<String>, String> {
    let entries = text.strip_suffix(',').unwrap_or(text).split(',');
    let names = Vec::from_iter(entries.map(|name| name.trim().to_owned()));
    match names.iter().any(String::is_empty) {
        true => Err("a name is empty".to_owned()),
        false => Ok(names),
    }
}
