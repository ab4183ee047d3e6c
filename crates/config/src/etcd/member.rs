//! Merges etcd's flags, variables and file into the checked settings of a replica.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use quorate_tls::{ClientPortSettings, ReplicaFiles};
use quorate_types::MemberName;

use super::cluster::Cluster;
use super::flags::{Flags, VARIABLE_PREFIX, read_variables};
use super::name::member_name;
use super::table::{Converted, Handling};
use super::{clamp, tls, yaml_file};
use crate::environment::Environment;
use crate::raw::RawSettings;
use crate::secret::SecretSource;
use crate::settings::Settings;
use crate::tls_options::FIXTURES_DIR;
use crate::toml_file::read_text;
use crate::value::excerpt;

/// Settings of `serve` that etcd's flags replace, so their `QUORATE_*` variables do not apply.
const CLUSTER_SETTINGS: [&str; 6] = ["name", "replicas", "peers-dns", "group-size", "join", "bind"];
const TLS_SETTINGS: [&str; 6] = [
    "tls-cert",
    "tls-key",
    "tls-ca",
    "tls-client-ca",
    "tls-client-auto",
    "tls-peer-auto",
];

/// The configuration of a replica that is started like an etcd member.
#[derive(Debug)]
pub struct Member {
    /// etcd's `--name`, converted to a valid member name.
    pub name: MemberName,
    /// All settings other than the name, the cluster and the certificate files.
    pub settings: Settings,
    /// The members and the local addresses.
    pub cluster: Cluster,
    /// TLS for the https client URLs.
    pub client_tls: Option<ClientPortSettings>,
    /// TLS between members.
    pub peer_tls: Option<ReplicaFiles>,
    /// The certificate and key for dialling other members, if they are not those of `peer_tls`.
    pub peer_client_identity: Option<(PathBuf, PathBuf)>,
    /// Whether the client port serves the JSON gateway.
    pub json_gateway: bool,
    /// To be logged once logging has started.
    pub warnings: Vec<String>,
}

impl Member {
    /// Merges `flags`, the `ETCD_*` variables in `environment` and the YAML file that they name. `QUORATE_*`
    /// variables have the lowest precedence.
    pub fn read(flags: Flags, environment: &[(OsString, OsString)]) -> Result<Self, String> {
        let etcd = Environment::with_prefix(VARIABLE_PREFIX, environment.iter().cloned());
        let quorate = Environment::new(environment.iter().cloned());
        let mut warnings = Vec::new();
        let variables = read_variables(&etcd, &mut warnings)?;
        warnings.extend_from_slice(flags.replaced());
        warnings.extend_from_slice(variables.replaced());
        let flags = merge(flags, variables, &mut warnings)?;
        let given_name = flags.value("name").unwrap_or("default");
        let name = member_name(given_name);
        if name.as_str() != given_name {
            warnings.push(format!(
                "a member's name has at most 63 letters, digits, '-', '.' and '_'; this member is listed as {name}"
            ));
        }

        let mut quorate_values = RawSettings::from_environment(&quorate);
        warnings.extend(quorate.unknown().iter().map(ToString::to_string));
        for setting in CLUSTER_SETTINGS.into_iter().chain(TLS_SETTINGS) {
            let Some(variable) = quorate_values.remove(setting) else {
                continue;
            };
            // If --cert-file is set, the TLS variables are meant for other commands in the same container.
            if TLS_SETTINGS.contains(&setting)
                && flags.get("cert-file").is_none()
                && !(setting == "tls-ca" && flags.is_on("auto-tls"))
            {
                return Err(format!(
                    "{variable} does not apply to `etcd`; use --cert-file and the other TLS flags"
                ));
            }
            warnings.push(format!("ignoring {variable}: etcd's flags replace this setting"));
        }
        let values = clamp::clamped_settings(&flags, &mut warnings).or(apply_table(&flags, &mut warnings)?);
        let secret = SecretSource::choose(None, &quorate)?;
        let values = token_settings(&flags, &mut warnings)?
            .overriding(values, &mut warnings)
            .overriding(quorate_values, &mut warnings)
            .or(etcd_defaults(given_name, secret.is_some()));
        let mut settings = Settings::without_cluster(values)?;
        settings.secret = secret;

        let has_data = settings.data_dir.read_dir().is_ok_and(|mut entries| {
            entries.any(|entry| {
                entry
                    .is_ok_and(|entry| entry.file_name() != "lost+found" && entry.file_name() != FIXTURES_DIR)
            })
        });
        let cluster = Cluster::read(&flags, &name, has_data, &mut warnings)?;
        Ok(Self {
            client_tls: tls::client_tls(&flags, &cluster, &settings, &mut warnings)?,
            peer_tls: tls::peer_tls(&flags, &cluster, &mut settings.tls_options, &mut warnings)?,
            peer_client_identity: tls::peer_client_identity(&flags, &cluster, &mut warnings),
            json_gateway: flags.value("enable-grpc-gateway") != Some("false"),
            name,
            settings,
            cluster,
            warnings,
        })
    }
}

/// Merges flags and variables. As in etcd, a config file replaces both. Unlike in etcd, it is an error if a
/// security flag would be lost that way.
fn merge(flags: Flags, variables: Flags, warnings: &mut Vec<String>) -> Result<Flags, String> {
    let Some(path) = flags.value("config-file").or(variables.value("config-file")) else {
        return flags.with_variables(variables);
    };
    let file = yaml_file::parse(&read_text(Path::new(path))?, path, warnings)?;
    for entry in flags.entries().chain(variables.entries()) {
        let (name, value) = (entry.flag.name, entry.value.as_str());
        let is_default = match entry.flag.handling {
            Handling::Rejected(_, accepted) => accepted.contains(&value),
            _ if name == "enable-grpc-gateway" => value == "true",
            _ => entry.flag.is_security && value == "false" || (name, value) == ("auth-token", "simple"),
        };
        if (name, value) == ("config-file", path)
            || file.value(name).map_or(is_default, |in_file| in_file == value)
        {
            continue;
        }
        let origin = &entry.origin;
        if entry.flag.is_security {
            return Err(format!(
                "{origin} would have no effect when a configuration file is used; move it into {path}"
            ));
        }
        warnings.push(format!(
            "ignoring {origin}: {path} replaces all flags and variables"
        ));
    }
    Ok(file)
}

/// Converts, ignores or rejects each flag.
fn apply_table(flags: &Flags, warnings: &mut Vec<String>) -> Result<RawSettings, String> {
    let mut values = RawSettings::default();
    for entry in flags.entries() {
        let origin = &entry.origin;
        match *entry.flag.handling {
            Handling::Setting(setting, convert) => {
                let value = match convert(&entry.value).map_err(|why| entry.invalid(&why))? {
                    Converted::Exact(value) => value,
                    Converted::Replaced(value, instead) => {
                        warnings.push(format!("{origin} is {}; {instead}", excerpt(&entry.value)));
                        value
                    }
                };
                if let Some(value) = value {
                    let mut own = RawSettings::default();
                    own.set(setting, value, origin.clone());
                    values = own.overriding(values, warnings);
                }
            }
            Handling::Custom(_) => {}
            Handling::Ignored(why) => warnings.push(format!("ignoring {origin}: {why}")),
            Handling::Rejected(_, [exact, ..]) if *exact == entry.value => {}
            Handling::Rejected(why, accepted) if accepted.contains(&entry.value.as_str()) => {
                warnings.push(format!("ignoring {origin}: {why}"));
            }
            Handling::Rejected(why, _) => return Err(format!("{origin} is not supported: {why}")),
        }
    }
    Ok(values)
}

/// Reads `--auth-token`. Of `jwt`, only the `ttl` is used: Quorate's tokens are valid at every member.
fn token_settings(flags: &Flags, warnings: &mut Vec<String>) -> Result<RawSettings, String> {
    let mut values = RawSettings::default();
    let Some(entry) = flags.get("auth-token") else {
        return Ok(values);
    };
    let mut options = entry.value.split(',');
    match options.next() {
        Some("simple") if options.next().is_some() => {
            warnings.push(format!(
                "ignoring the options of {}: `simple` has none",
                entry.origin
            ));
        }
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

/// The settings whose default in etcd differs from the default of `quorate serve`.
fn etcd_defaults(name: &str, has_secret: bool) -> RawSettings {
    // etcd listens beyond loopback only at addresses that its user states, and serves everyone there.
    let is_open = if has_secret { "false" } else { "true" };
    let mut values = RawSettings::default();
    for (setting, value) in [
        ("data-dir", format!("{name}.etcd").as_str()),
        ("etcd-snapshots", "true"),
        ("http", "off"),
        ("log-format", "json"),
        ("open-peer-port", is_open),
        ("open-client-port", is_open),
    ] {
        values.set(setting, value, format!("the default of {setting}"));
    }
    values
}
