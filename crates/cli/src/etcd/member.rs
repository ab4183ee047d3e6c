//! Merges etcd's flags, variables and file into the checked settings of a replica.

use std::path::Path;

use quorate::{Builder, ClientPortTls, MemberName, TlsFiles};

use super::cluster::Cluster;
use super::given::{self, Given};
use super::name::member_name;
use super::table::Handling;
use super::{bounds, file, tls};
use crate::input::environment::Environment;
use crate::serve::{self, Settings, Values};

/// Settings of `serve` whose place etcd's flags take, so that their `QUORATE_*` variables do not apply.
const CLUSTER_SETTINGS: [&str; 6] = ["name", "replicas", "peers-dns", "group-size", "join", "bind"];
const TLS_SETTINGS: [&str; 4] = ["tls-cert", "tls-key", "tls-ca", "tls-client-ca"];

#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: MemberName,
    pub(super) settings: Settings,
    pub(super) cluster: Cluster,
    pub(super) client_tls: Option<ClientPortTls>,
    pub(super) peer_tls: Option<TlsFiles>,
    pub(super) is_certificate_user: bool,
    /// To be logged once logging has started.
    pub(super) warnings: Vec<String>,
}

impl Member {
    /// `etcd` has the `ETCD_*` variables and `quorate` the `QUORATE_*` ones, which set what etcd's flags do not.
    pub(super) fn read(flags: Given, etcd: &Environment, quorate: &Environment) -> Result<Self, String> {
        let mut warnings = Vec::new();
        let variables = given::variables(etcd, &mut warnings)?;
        let given = merge(flags, variables, &mut warnings)?;
        let given_name = given.value("name").unwrap_or("default");
        let name = member_name(given_name);
        if name.as_str() != given_name {
            warnings.push(format!(
                "a member's name has at most 63 letters, digits, '-', '.' and '_'; this member is listed as {name}"
            ));
        }

        let mut own = Values::from_environment(quorate);
        warnings.extend(
            quorate
                .unknown(&serve::variables())
                .iter()
                .map(ToString::to_string),
        );
        for setting in CLUSTER_SETTINGS.into_iter().chain(TLS_SETTINGS) {
            let Some(variable) = own.remove(setting) else {
                continue;
            };
            // Beside --cert-file, these are for other commands in the same container.
            if TLS_SETTINGS.contains(&setting) && given.get("cert-file").is_none() {
                return Err(format!(
                    "{variable} does not apply to `etcd`; use --cert-file and the other TLS flags"
                ));
            }
            warnings.push(format!("ignoring {variable}: etcd's flags take its place"));
        }
        let values = bounds::nearest(&given, &mut warnings).or(apply_table(&given, &mut warnings)?);
        let values = tokens(&given, &mut warnings)?
            .or(values)
            .or(own)
            .or(defaults(given_name));
        let settings = Settings::without_cluster(values)?;

        let has_data = settings.data_dir().read_dir().is_ok_and(|mut entries| {
            entries.any(|entry| entry.is_ok_and(|entry| entry.file_name() != "lost+found"))
        });
        let cluster = Cluster::read(&given, &name, has_data, &mut warnings)?;
        Ok(Self {
            client_tls: tls::clients(&given, &cluster, &mut warnings)?,
            peer_tls: tls::peers(&given, &cluster, &mut warnings)?,
            is_certificate_user: given.is_on("client-cert-auth"),
            name,
            settings,
            cluster,
            warnings,
        })
    }

    pub(super) fn builder(&self) -> Builder {
        let cluster = &self.cluster;
        let mut builder = self
            .settings
            .builder()
            .name(self.name.as_str())
            .replicas(cluster.replicas.clone())
            .joins(cluster.joins)
            .etcd_membership(true)
            .listen_peers(cluster.peers.clone())
            .listen_clients(cluster.https_clients.clone())
            .listen_clients_without_tls(cluster.http_clients.clone());
        if !cluster.metrics.is_empty() {
            builder = builder.listen_http(cluster.metrics.clone());
        }
        if let Some(tls) = &self.client_tls {
            builder = builder.client_tls(tls.clone());
        }
        if self.is_certificate_user {
            builder = builder.client_cert_user(true);
        }
        if let Some(files) = &self.peer_tls {
            builder = builder.peer_tls(files.clone());
        }
        builder
    }
}

/// As in etcd, a file replaces all flags and variables. Unlike there, it cannot silently drop a security flag.
fn merge(flags: Given, variables: Given, warnings: &mut Vec<String>) -> Result<Given, String> {
    let Some(path) = flags.value("config-file").or(variables.value("config-file")) else {
        return flags.with_variables(variables);
    };
    let file = file::parse(&serve::read_text(Path::new(path))?, path, warnings)?;
    for entry in flags.entries().chain(variables.entries()) {
        let (name, value) = (entry.flag.name, entry.value.as_str());
        let is_default = match entry.flag.handling {
            Handling::Refused(_, accepted) => accepted.contains(&value),
            _ => entry.flag.is_security && value == "false" || (name, value) == ("auth-token", "simple"),
        };
        if name == "config-file" || file.value(name).map_or(is_default, |in_file| in_file == value) {
            continue;
        }
        let origin = &entry.origin;
        if entry.flag.is_security {
            return Err(format!(
                "{origin} would have no effect beside a configuration file; move it into {path}"
            ));
        }
        warnings.push(format!(
            "ignoring {origin}: {path} replaces all flags and variables"
        ));
    }
    Ok(file)
}

/// Converts, ignores or refuses each flag.
fn apply_table(given: &Given, warnings: &mut Vec<String>) -> Result<Values, String> {
    let mut values = Values::default();
    for entry in given.entries() {
        let origin = &entry.origin;
        match *entry.flag.handling {
            Handling::Setting(setting, convert) => {
                if let Some(value) = convert(&entry.value).map_err(|why| entry.invalid(&why))? {
                    values.set(setting, value, origin.clone());
                }
            }
            Handling::Mapped(_) => {}
            Handling::Ignored(why) => warnings.push(format!("ignoring {origin}: {why}")),
            Handling::Refused(_, accepted) if accepted.contains(&entry.value.as_str()) => {}
            Handling::Refused(why, _) => return Err(format!("{origin} is not supported: {why}")),
        }
    }
    Ok(values)
}

/// Quorate's own tokens are signed and valid at every member, which is what JWT is chosen for. Only its `ttl` is used.
fn tokens(given: &Given, warnings: &mut Vec<String>) -> Result<Values, String> {
    let mut values = Values::default();
    let Some(entry) = given.get("auth-token") else {
        return Ok(values);
    };
    let mut options = entry.value.split(',');
    match options.next() {
        Some("simple") => {}
        Some("jwt") => {
            warnings.push(format!(
                "{} asks for JWT; the cluster signs tokens in its own format, and does not read the key files",
                entry.origin
            ));
            if let Some(ttl) = options.find_map(|option| option.strip_prefix("ttl=")) {
                values.set("auth-token-ttl", ttl, entry.origin.clone());
            }
        }
        _ => return Err(entry.invalid("choose simple or jwt")),
    }
    Ok(values)
}

/// Where etcd's defaults differ from those of `serve`.
fn defaults(name: &str) -> Values {
    let mut values = Values::default();
    for (setting, value) in [
        ("data-dir", format!("{name}.etcd").as_str()),
        ("http", "off"),
        ("log-format", "json"),
        // In etcd, `auth enable` protects everything on the client port.
        ("require-login", "true"),
    ] {
        values.set(setting, value, format!("the default of {setting}"));
    }
    values
}
