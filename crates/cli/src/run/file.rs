//! Parses the TOML file of `quorate run --config`, which lists elected roles: services with one active host.
//! Each table `[roles.NAME]` is turned into flags and parsed like a command line.

use std::path::Path;

use clap::Parser;
use clap::error::{ContextKind, ErrorKind};
use quorate_supervisor::Settings;
use quorate_types::limits::ELECTED_ROLES_MAX;
use toml::{Table, Value};

use super::flags::{self, CheckFlags, RoleFlags};
use crate::usage;

/// Also for a keepalived.conf. A parsed file takes many times its size in memory.
pub(super) const BYTES_MAX: u64 = 1024 * 1024;

#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
#[command(group = flags::service_group(), group = flags::checks_group())]
struct RoleTable {
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    flags: RoleFlags,
    #[command(flatten)]
    checks: CheckFlags,
}

/// A health check with its own interval and timeout: `[[roles.NAME.check]]` or `[[roles.NAME.host_check]]`.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true, group = flags::checks_group().required(true))]
struct CheckTable {
    #[command(flatten)]
    flags: CheckFlags,
}

/// Reads one `Settings` per role. `name` overrides the name under which this host stands for election.
pub(super) fn load(path: &Path, name: Option<&str>) -> Result<Vec<Settings>, String> {
    let text = quorate_text_file::read(path, BYTES_MAX).map_err(|error| error.to_string());
    let roles = text.and_then(|text| parse(&text, name));
    roles.map_err(|error| format!("{}: {error}", path.display()))
}

pub(super) fn parse(text: &str, name: Option<&str>) -> Result<Vec<Settings>, String> {
    let mut file: Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        format!("line {line}: {}", error.message())
    })?;
    let roles = file.remove("roles");
    if let Some(key) = file.keys().next() {
        return Err(format!(
            "unknown key {key:?}; every setting belongs in a table [roles.NAME]"
        ));
    }
    // Reject a file without roles: if it was emptied by mistake, reloading it would stop all running roles.
    let tables = match roles {
        Some(Value::Table(tables)) if !tables.is_empty() => tables,
        _ => return Err("expected at least one table [roles.NAME]".to_owned()),
    };
    if tables.len() > ELECTED_ROLES_MAX {
        return Err(format!("a cluster has at most {ELECTED_ROLES_MAX} roles"));
    }
    let mut roles: Vec<Settings> = Vec::new();
    for (role, table) in tables {
        let settings = parse_role(&role, table, name).map_err(|error| format!("role {role:?}: {error}"))?;
        for other in roles.iter().map(|other| &other.service) {
            let mut vips = settings.service.vips.iter();
            if let Some(vip) = vips.find(|vip| other.vips.iter().any(|used| used.ip == vip.ip)) {
                return Err(format!(
                    "the roles {:?} and {role:?} both have {}",
                    other.role, vip.ip
                ));
            }
        }
        roles.push(settings);
    }
    Ok(roles)
}

fn parse_role(role: &str, table: Value, name: Option<&str>) -> Result<Settings, String> {
    let Value::Table(table) = table else {
        return Err("expected a table".to_owned());
    };
    let (mut arguments, mut program, mut checks) = (Vec::new(), Vec::new(), Vec::new());
    for (key, value) in table {
        let flag = key.replace('_', "-");
        let values = match value {
            Value::Array(values) => values,
            _ if flag == "program" => {
                return Err(r#"write the program as a list, such as ["nginx", "-c", "FILE"]"#.to_owned());
            }
            value => vec![value],
        };
        for value in values {
            match (flag.as_str(), value) {
                ("check" | "host-check", Value::Table(table)) => checks.push(parse_check(&flag, table)?),
                ("program", value) => program.push(scalar(&key, value)?),
                ("preempt", Value::Boolean(is_set)) => {
                    arguments.extend(is_set.then(|| "--preempt".to_owned()))
                }
                (_, value) => arguments.push(format!("--{flag}={}", scalar(&key, value)?)),
            }
        }
    }
    if !program.is_empty() {
        arguments.push("--".to_owned());
        arguments.append(&mut program);
    }
    let parsed = RoleTable::try_parse_from(arguments).map_err(clap_error_message)?;
    checks.push(parsed.checks);
    let name = name.map(str::to_owned).or(parsed.name);
    parsed.flags.into_settings(role.to_owned(), name, checks)
}

fn parse_check(kind: &str, table: Table) -> Result<CheckFlags, String> {
    let mut arguments = Vec::new();
    for (key, value) in table {
        let flag = match key.replace('_', "-").as_str() {
            "command" => kind.to_owned(),
            "start-period" => "start-period".to_owned(),
            other => format!("check-{other}"),
        };
        arguments.push(format!("--{flag}={}", scalar(&key, value)?));
    }
    Ok(CheckTable::try_parse_from(arguments)
        .map_err(clap_error_message)?
        .flags)
}

fn scalar(key: &str, value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Integer(number) => Ok(number.to_string()),
        _ => Err(format!("{key:?} needs a string or a whole number")),
    }
}

fn clap_error_message(error: clap::Error) -> String {
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(flag)) => {
            let key = flag.to_string().trim_start_matches('-').replace('-', "_");
            format!("unknown setting {key:?}; the keys are the flags of `quorate run --help`")
        }
        _ => usage::to_failure(&error).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::times::TTL_WITH_STOP_HOOK;

    /// The TTL, the stop margin, the stop hook's time and the hook timeout, in milliseconds.
    fn times(keys: &str) -> Result<[u128; 4], String> {
        let text = format!("[roles.r]\n{}", keys.replace(", ", "\n"));
        let settings = parse(&text, Some("a"))?.remove(0);
        let service = settings.service;
        let times = [
            settings.ttl,
            service.stop_margin,
            service.standby_time,
            service.hook_timeout,
        ];
        Ok(times.map(|time| time.as_millis()))
    }

    #[test]
    fn the_default_times_hold_the_stop_hook() {
        assert_eq!(times("on_active = 'x'"), Ok([3_000, 600, 0, 60_000]));
        let default = [TTL_WITH_STOP_HOOK.as_millis(), 6_000, 5_000, 60_000];
        for (keys, want) in [
            ("", default),
            ("program = ['x']", default),
            (
                "hook_timeout = '2m', standby_time = 5",
                [10_000, 6_000, 5_000, 120_000],
            ),
            ("hook_timeout = 11", [20_000, 12_000, 11_000, 11_000]),
            ("standby_time = '500ms'", [3_000, 1_500, 500, 60_000]),
            (
                "standby_time = 19, program = ['x']",
                [30_000, 20_000, 19_000, 60_000],
            ),
            ("stop_margin = 9", [15_000, 9_000, 5_000, 60_000]),
            ("ttl = 8", [8_000, 5_333, 5_000, 60_000]),
            (
                "ttl = 20, stop_margin = 12, hook_timeout = 12",
                [20_000, 12_000, 12_000, 12_000],
            ),
        ] {
            assert_eq!(times(&format!("on_standby = 'x', {keys}")), Ok(want), "{keys}");
        }
    }

    #[test]
    fn stated_times_that_do_not_hold_the_stop_hook_are_rejected() {
        for keys in [
            "ttl = 3",
            "stop_margin = 4",
            "hook_timeout = '1m'",
            "ttl = 9, stop_margin = 6, hook_timeout = 7",
            "ttl = 9, stop_margin = 6, hook_timeout = 6, program = ['x']",
        ] {
            let error = times(&format!("on_standby = 'x', {keys}")).unwrap_err();
            assert!(error.contains("--standby-time"), "{keys}: {error}");
        }
    }
}
