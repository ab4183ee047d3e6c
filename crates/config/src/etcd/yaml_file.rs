//! Reads etcd's YAML configuration file.

use yaml_rust2::{Yaml, YamlLoader};

use super::flags::Flags;
use super::table::{self, Flag};
use super::yaml_limits;
use crate::value::excerpt;

const DURATIONS: [&str; 4] = [
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
    "grpc-keepalive-interval",
    "grpc-keepalive-timeout",
];
const CLIENT_TLS: &str = "client-transport-security";
const PEER_TLS: &str = "peer-transport-security";

/// Parses the text of the file called `name`, and adds a warning for each unknown key, which etcd ignores too.
pub(super) fn parse(text: &str, name: &str, warnings: &mut Vec<String>) -> Result<Flags, String> {
    yaml_limits::check(text).map_err(|why| format!("{name} {why}"))?;
    let documents = YamlLoader::load_from_str(text);
    let documents = documents.map_err(|error| format!("{name} is not valid YAML: {error}"))?;
    let mut reader = Reader {
        name,
        flags: Flags::default(),
        warnings,
    };
    let mut documents = documents
        .iter()
        .filter(|document| !is_empty(document) && !document.is_badvalue());
    if let Some(document) = documents.next() {
        reader.mapping("", document)?;
    }
    match documents.next() {
        Some(_) => Err(format!("{name} has more than one YAML document")),
        None => Ok(reader.flags),
    }
}

struct Reader<'a> {
    name: &'a str,
    flags: Flags,
    warnings: &'a mut Vec<String>,
}

impl Reader<'_> {
    fn mapping(&mut self, section: &str, mapping: &Yaml) -> Result<(), String> {
        let Yaml::Hash(mapping) = mapping else {
            let name = self.name;
            let what = if section.is_empty() {
                "the content"
            } else {
                section
            };
            return Err(format!("{what} of {name} is not a mapping of keys to values"));
        };
        for (key, value) in mapping.iter().filter(|(_, value)| !is_empty(value)) {
            // Go matches keys in any letter case.
            let key = as_flag_value(key).unwrap_or_default().to_ascii_lowercase();
            if section.is_empty()
                && [CLIENT_TLS, PEER_TLS, "socket-options", "discovery-config"].contains(&&*key)
            {
                self.mapping(&key, value)?;
                continue;
            }
            let path = format!("{section}.{}", excerpt(&key));
            let origin = format!("{} in {}", path.trim_start_matches('.'), self.name);
            let Some(flag) = flag(section, &key) else {
                // A merge key, `<<`, could bring in any other key.
                if [CLIENT_TLS, PEER_TLS].contains(&section) || key == "<<" {
                    return Err(format!("the key {origin} is not supported"));
                }
                self.warnings.push(format!("ignoring the unknown key {origin}"));
                continue;
            };
            let text = match value {
                // Go writes a duration as a number of nanoseconds.
                Yaml::Integer(nanos @ 1..) if DURATIONS.contains(&flag.name) => {
                    Some(format!("{}us", nanos.unsigned_abs().div_ceil(1_000)))
                }
                value => as_flag_value(value),
            };
            let text =
                text.ok_or_else(|| format!("invalid type for {origin}: expected a value or a list"))?;
            // Splitting such a name would allow each of its parts.
            if flag.name.ends_with("allowed-cn")
                && value
                    .as_vec()
                    .is_some_and(|names| text.matches(',').count() >= names.len())
            {
                return Err(format!(
                    "a name of {origin} contains a comma, which is not supported"
                ));
            }
            if self.flags.value(flag.name).is_some_and(|earlier| earlier != text) {
                return Err(format!("{origin} is set twice, in different spellings"));
            }
            self.flags.set(flag, &text, origin)?;
        }
        Ok(())
    }
}

fn flag(section: &str, key: &str) -> Option<Flag> {
    table::find(&match (section, key) {
        ("", "config-file") => return None,
        ("" | "discovery-config", key) => key.to_owned(),
        (CLIENT_TLS, "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
        (CLIENT_TLS, "crl-file") => "client-crl-file".to_owned(),
        (CLIENT_TLS, key) => key.to_owned(),
        (PEER_TLS, "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
        // The sample file of etcd 3.3 repeats the prefix.
        (PEER_TLS, key) if key.starts_with("peer-") => key.to_owned(),
        (PEER_TLS, key) => format!("peer-{key}"),
        (_, key) => format!("socket-{key}"),
    })
}

fn is_empty(value: &Yaml) -> bool {
    value.is_null() || as_flag_value(value).is_some_and(|text| text.is_empty())
}

fn as_flag_value(value: &Yaml) -> Option<String> {
    match value {
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(value) => Some(value.to_string()),
        Yaml::Array(entries) => Some(
            entries
                .iter()
                .map(as_flag_value)
                .collect::<Option<Vec<_>>>()?
                .join(","),
        ),
        _ => None,
    }
}
