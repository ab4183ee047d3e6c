//! `quorate run --from-keepalived`: translates a keepalived.conf to a TOML file for `quorate run --config`,
//! and reports each omitted line. Each VRRP instance becomes a role: a service with one elected active host.

mod role;
mod syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use quorate_supervisor::Vip;
use quorate_types::limits::ELECTED_ROLES_MAX;

use self::role::{ElectedRole, HealthCheck};
use self::syntax::Statement;
use super::file;
use crate::exit::Failure;
use crate::output::{self, text::escape_control_chars};

/// The translation repeats a script wherever it is tracked, so a long line could multiply.
const LINE_BYTES_MAX: usize = 4096;
const DAY_SECONDS: f64 = 86_400.0;
/// keepalived's states, and the keyword of the hook for each.
const STATES: [(&str, &str); 4] = [
    ("MASTER", "notify_master"),
    ("BACKUP", "notify_backup"),
    ("FAULT", "notify_fault"),
    ("STOP", "notify_stop"),
];
const HOOK_DIFFERENCES: [(&str, &str); 2] = [
    (
        "notify_master",
        "must finish within hook_timeout, or it is killed and the role moves",
    ),
    (
        "notify_backup",
        "runs for BACKUP at every start and whenever the role is lost, also at a fault or a stop; it must finish \
         within standby_time, which makes the takeover from a dead host slower",
    ),
];

pub(super) fn print_translation(path: &Path) -> Result<(), Failure> {
    let statements = read(path).map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?;
    let mut translator = Translator::default();
    let tables = translator.translate(&statements);
    let mut comments = String::new();
    for (line, note) in &translator.warnings {
        output::print_note(&format!("{}:{line}: {note}", path.display()));
        comments += &format!("# Line {line}: {}\n", escape_control_chars(note));
    }
    if tables.is_empty() {
        let error = format!("{} has no vrrp_instance that can be translated", path.display());
        return Err(Failure::Failed(error));
    }
    output::write(&format!("{comments}{tables}"))
}

fn read(path: &Path) -> Result<Vec<Statement>, String> {
    let text = quorate_text_file::read(path, file::BYTES_MAX).map_err(|error| error.to_string())?;
    if let Some(index) = text.lines().position(|line| line.len() > LINE_BYTES_MAX) {
        return Err(format!("line {} has more than {LINE_BYTES_MAX} bytes", index + 1));
    }
    let statements = syntax::parse(&text);
    let instances = statements
        .iter()
        .filter(|statement| statement.keyword() == "vrrp_instance");
    if instances.count() > ELECTED_ROLES_MAX {
        return Err(format!(
            "it has more than {ELECTED_ROLES_MAX} instances, which is a cluster's limit for roles"
        ));
    }
    Ok(statements)
}

#[derive(Default)]
struct Translator {
    scripts: BTreeMap<String, HealthCheck>,
    /// By line number. A skipped statement is named only by its keyword: it may contain a password.
    warnings: BTreeSet<(usize, String)>,
}

impl Translator {
    fn translate(&mut self, statements: &[Statement]) -> String {
        let with_keyword = |keyword: &'static str| {
            statements
                .iter()
                .filter(move |statement| statement.keyword() == keyword)
        };
        for statement in statements {
            match statement.words()[..] {
                ["vrrp_script", name] => self.add_script(name, statement),
                ["vrrp_instance" | "vrrp_sync_group", ..] => {}
                ["global_defs"] => statement.block.iter().for_each(|statement| self.skip(statement)),
                _ => self.skip(statement),
            }
        }
        let mut roles: Vec<ElectedRole> = with_keyword("vrrp_instance")
            .map(|statement| self.parse_instance(statement))
            .collect();
        for group in with_keyword("vrrp_sync_group") {
            self.merge_sync_group(group, &mut roles);
        }
        let mut tables = String::new();
        for role in roles {
            let table = role.to_toml();
            let problem = if role.vips.is_empty() && role.hooks.is_empty() {
                Some("it has no address and no hook".to_owned())
            } else if !role.vips.is_empty() && role.interface.is_empty() {
                Some("it has no interface".to_owned())
            } else if role.vips.is_empty() && !role.unicast_peers.is_empty() && role.unicast_source.is_none()
            {
                Some("add unicast_src_ip, so that all its hosts derive the same role name".to_owned())
            } else {
                file::parse(&format!("{tables}\n{table}"), Some("host")).err()
            };
            if problem.is_none() && role.vips.is_empty() {
                let name = role.name();
                self.warn(
                    role.line,
                    format!("the role's name, {name}, must be the same on all its hosts, and unique in the cluster"),
                );
            }
            match problem {
                Some(problem) => self.warn(role.line, format!("vrrp_instance is left out: {problem}")),
                None => tables += &format!("\n{table}"),
            }
        }
        tables
    }

    fn warn(&mut self, line: usize, text: String) {
        self.warnings.insert((line, text));
    }

    fn skip(&mut self, statement: &Statement) {
        let keyword = statement.keyword();
        self.warn(statement.line, format!("{keyword} {}", skip_reason(keyword)));
    }

    fn add_script(&mut self, name: &str, script: &Statement) {
        let mut check = HealthCheck::new(String::new());
        let count = |text: &str| text.parse().ok().filter(|count: &u32| *count > 0);
        let period = |text: &str| seconds_to_ms(text).filter(|millis| *millis > 0);
        for statement in &script.block {
            let translated = match statement.words()[..] {
                ["script", ref command @ ..] => {
                    check.command = command.join(" ");
                    Some(())
                }
                ["interval", value] => period(value).map(|value| check.interval_ms = value),
                ["timeout", value] => period(value).map(|value| check.timeout_ms = Some(value)),
                ["fall", value] => count(value).map(|value| check.fall = value),
                ["rise", value] => count(value).map(|value| check.rise = value),
                ["weight", value] => value.parse().ok().map(|value| check.weight = value),
                _ => None,
            };
            if translated.is_none() {
                self.skip(statement);
            }
        }
        if !check.command.is_empty() {
            self.scripts.insert(name.to_owned(), check);
        }
    }

    fn parse_instance(&mut self, instance: &Statement) -> ElectedRole {
        let mut role = ElectedRole {
            line: instance.line,
            instances: vec![instance.words[1..].join(" ")],
            priority: 100,
            is_preempting: true,
            ttl_ms: 3_000,
            ..ElectedRole::default()
        };
        let mut deferred = Vec::new();
        for statement in &instance.block {
            let translated = match statement.words()[..] {
                ["interface", name] => {
                    name.clone_into(&mut role.interface);
                    Some(())
                }
                [keyword @ ("preempt" | "nopreempt")] => {
                    role.is_preempting = keyword == "preempt";
                    Some(())
                }
                ["priority", value] => value.parse().ok().map(|value| role.priority = value),
                ["virtual_router_id", value] => value.parse().ok().map(|value| role.router_id = value),
                ["unicast_src_ip", value] => {
                    value.parse().ok().map(|value| role.unicast_source = Some(value))
                }
                ["unicast_peer"] => {
                    let peers = statement
                        .block
                        .iter()
                        .map(|peer| peer.keyword().parse::<IpAddr>().ok());
                    peers
                        .collect::<Option<Vec<_>>>()
                        .map(|peers| role.unicast_peers.extend(peers))
                }
                ["preempt_delay", value] => seconds_to_ms(value).map(|value| role.preempt_delay_ms = value),
                ["advert_int", value] => {
                    seconds_to_ms(value).map(|value| role.ttl_ms = (3 * value).clamp(1_000, 30_000))
                }
                _ => None,
            };
            if translated.is_none() {
                deferred.push(statement);
            }
        }
        let find = |words: &[&str]| instance.block.iter().find(|statement| statement.words() == words);
        if let (Some(statement), Some(_)) = (find(&["nopreempt"]), find(&["state", "MASTER"])) {
            self.warn(
                statement.line,
                "nopreempt takes effect, although keepalived ignores it with state MASTER".to_owned(),
            );
        }
        let vrrp_interface = role.interface.clone();
        // These statements depend on the interface and the priority, which may come after them.
        for statement in deferred {
            self.translate_clause(
                statement,
                &format!("INSTANCE {}", instance.words[1..].join(" ")),
                &mut role,
            );
        }
        if !vrrp_interface.is_empty() && (role.interface != vrrp_interface || role.vips.is_empty()) {
            self.warn(
                instance.line,
                format!(
                    "{vrrp_interface} is not tracked, because it gets no address; add it to track_interface"
                ),
            );
        }
        role
    }

    /// Translates a statement about addresses, tracking or hooks. `owner` is `INSTANCE name` or `GROUP name`,
    /// which keepalived passes to a `notify` script as its first two arguments.
    fn translate_clause(&mut self, statement: &Statement, owner: &str, role: &mut ElectedRole) {
        let state = STATES.iter().find(|(_, keyword)| *keyword == statement.keyword());
        match (&statement.words()[..], state) {
            (["virtual_ipaddress" | "virtual_ipaddress_excluded"], _) => {
                statement
                    .block
                    .iter()
                    .for_each(|entry| self.add_address(entry, role));
            }
            ([keyword @ ("track_script" | "track_interface")], _) => {
                statement
                    .block
                    .iter()
                    .for_each(|entry| self.add_check(keyword, entry, role));
            }
            ([keyword, command, user @ ..], state) if state.is_some() || *keyword == "notify" => {
                match state {
                    Some((state, _)) => role.hooks.push((*state, (*command).to_owned())),
                    None => {
                        let hook =
                            |(state, _)| (state, format!("{command} {owner} {state} {}", role.priority));
                        let hooks = STATES.map(hook);
                        role.hooks.extend(hooks);
                    }
                }
                for (hook, difference) in HOOK_DIFFERENCES {
                    if [hook, "notify"].contains(keyword) {
                        self.warn(statement.line, format!("{keyword} {difference}"));
                    }
                }
                if !user.is_empty() {
                    self.warn(
                        statement.line,
                        format!("the user of {keyword} {}", skip_reason("user")),
                    );
                }
            }
            _ => self.skip(statement),
        }
    }

    fn add_address(&mut self, entry: &Statement, role: &mut ElectedRole) {
        let address = entry.keyword();
        let vip = match address.parse::<Vip>() {
            Ok(vip) => vip,
            Err(error) => return self.warn(entry.line, format!("{address} is left out: {error}")),
        };
        for option in entry.words()[1..].chunks(2) {
            match *option {
                ["dev", name] if name == role.interface => {}
                // The addresses need not be on the interface that carries VRRP.
                ["dev", name] if role.vips.is_empty() => name.clone_into(&mut role.interface),
                ["dev", _] => {
                    return self.warn(
                        entry.line,
                        format!("{address} is left out: a role has one interface"),
                    );
                }
                _ => self.warn(
                    entry.line,
                    format!("the address option {} is not supported", option[0]),
                ),
            }
        }
        if vip.ip.is_ipv6() {
            self.warn(
                entry.line,
                format!("{address} is added as deprecated, so outgoing connections do not use it"),
            );
        }
        role.vips.push(vip);
    }

    fn add_check(&mut self, keyword: &str, entry: &Statement, role: &mut ElectedRole) {
        let name = entry.keyword();
        let check = match keyword {
            "track_script" => self.scripts.get(name).cloned(),
            _ => Some(HealthCheck::new(format!(
                "grep -qsx 1 /sys/class/net/{name}/carrier"
            ))),
        };
        let Some(mut check) = check else {
            return self.warn(
                entry.line,
                format!("{name} is left out: no vrrp_script defines it"),
            );
        };
        let weight = match entry.words()[1..] {
            [] => Some(check.weight),
            ["weight", weight] => weight.parse().ok(),
            _ => None,
        };
        let Some(weight) = weight else {
            return self.warn(
                entry.line,
                format!("{name} is left out: only the option `weight NUMBER` is supported"),
            );
        };
        check.weight = weight;
        role.checks.push(check);
    }

    /// Merges the group's instances into one role, with the first one's priority.
    fn merge_sync_group(&mut self, group: &Statement, roles: &mut Vec<ElectedRole>) {
        let (lists, others): (Vec<&Statement>, Vec<&Statement>) = group
            .block
            .iter()
            .partition(|statement| statement.keyword() == "group");
        let entries = lists.iter().flat_map(|list| &list.block);
        let names: Vec<&String> = entries.flat_map(|entry| &entry.words).collect();
        let is_member = |role: &ElectedRole| names.contains(&&role.instances[0]);
        let interfaces = roles
            .iter()
            .filter(|role| is_member(role))
            .map(|role| &role.interface);
        if interfaces.collect::<BTreeSet<_>>().len() != 1 {
            let text = "vrrp_sync_group is left out, so its roles move separately: it needs instances on one interface";
            return self.warn(group.line, text.to_owned());
        }
        let mut members: Vec<ElectedRole> = roles.extract_if(.., |role| is_member(role)).collect();
        let mut merged = members.remove(0);
        let has_weight = |role: &ElectedRole| role.checks.iter().any(|check| check.weight != 0);
        if has_weight(&merged) || members.iter().any(has_weight) {
            self.warn(
                group.line,
                "weights take effect, although keepalived ignores them in a vrrp_sync_group".to_owned(),
            );
        }
        for member in members {
            merged.instances.extend(member.instances);
            merged.vips.extend(member.vips);
            merged.hooks.extend(member.hooks);
            for check in member.checks {
                if !merged.checks.contains(&check) {
                    merged.checks.push(check);
                }
            }
        }
        for statement in others {
            self.translate_clause(
                statement,
                &format!("GROUP {}", group.words[1..].join(" ")),
                &mut merged,
            );
        }
        roles.push(merged);
    }
}

fn seconds_to_ms(seconds: &str) -> Option<u64> {
    let seconds: f64 = seconds.parse().ok()?;
    (0.0..=DAY_SECONDS)
        .contains(&seconds)
        .then(|| (seconds * 1_000.0).round() as u64)
}

fn skip_reason(keyword: &str) -> &'static str {
    let starts_with = |prefixes: &[&str]| prefixes.iter().any(|prefix| keyword.starts_with(prefix));
    match keyword {
        "state" => "is not needed: every candidate starts as a standby",
        "router_id" => "is not needed: a candidate's name is its host name",
        "authentication" => "is not translated: use --tls-ca and --user",
        "user" | "script_user" => "is not supported: scripts run as the user of `quorate run`",
        "include" => "is not supported: copy the included files into this one",
        "virtual_routes" | "virtual_rules" => {
            "is not supported: add them in on_active, and remove them in on_standby"
        }
        "interval" | "timeout" | "fall" | "rise" | "weight" | "interface" | "priority"
        | "virtual_router_id" | "preempt_delay" | "advert_int" | "unicast_src_ip" | "unicast_peer" => {
            "is left out: its value is invalid or not supported"
        }
        _ if starts_with(&["unicast_", "mcast_", "vrrp_mcast_"]) => {
            "is not needed: --seeds names the replicas"
        }
        _ if keyword.contains("garp") || keyword.contains("gna_") => {
            "is not needed: the holder announces its addresses"
        }
        _ if starts_with(&["smtp_", "notification_email"]) => "is not supported: send mail from on_change",
        _ if starts_with(&["virtual_server", "lvs_"]) => "is not supported: Quorate does not configure IPVS",
        _ if starts_with(&["@", "$", "~"]) => {
            "is not supported: expand conditions and parameters for this host first"
        }
        _ => "is not supported",
    }
}
