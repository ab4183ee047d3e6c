//! Turns the instances, sync groups and scripts of a keepalived.conf into roles.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use quorate_supervisor::Vip;

use super::report::{Notes, Report, skip_reason};
use super::role::{ElectedRole, HealthCheck};
use super::syntax::Statement;
use crate::run::file;

const ONLY_FOR_THE_NAME: &str = "is not needed, except to name a role that has no address";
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

/// Returns the roles as TOML tables, and the notes on what they do not apply as written.
pub(super) fn translate(statements: &[Statement]) -> (String, Notes) {
    let mut translator = Translator::default();
    for statement in statements {
        match statement.words()[..] {
            ["vrrp_script", name] => translator.add_script(name, statement),
            ["vrrp_instance" | "vrrp_sync_group", ..] => {}
            ["global_defs"] => {
                translator.report.apply(statement);
                statement
                    .block
                    .iter()
                    .for_each(|entry| translator.report.skip(entry));
            }
            _ => translator.report.skip(statement),
        }
    }
    let with_keyword = |keyword: &'static str| {
        statements
            .iter()
            .filter(move |statement| statement.keyword() == keyword)
    };
    let mut instances: Vec<ElectedRole<'_>> = with_keyword("vrrp_instance")
        .map(|statement| translator.parse_instance(statement))
        .collect();
    let groups: Vec<ElectedRole<'_>> = with_keyword("vrrp_sync_group")
        .filter_map(|group| translator.merge_sync_group(group, &mut instances))
        .collect();
    let mut tables = String::new();
    for role in instances.iter().chain(&groups) {
        let table = format!("\n{}", role.to_toml());
        match check_role(role, &format!("{tables}{table}")) {
            Ok(()) => {
                tables += &table;
                translator.claim_statements(role);
            }
            Err(why) => translator
                .report
                .leave_out(role.instance, format!("is left out: {why}")),
        }
    }
    (tables, translator.report.notes(statements))
}

/// `tables` are the earlier roles and this one.
fn check_role(role: &ElectedRole<'_>, tables: &str) -> Result<(), String> {
    if role.vips.is_empty() && role.hooks.is_empty() {
        Err("it has no address and no hook".to_owned())
    } else if !role.vips.is_empty() && role.interface.is_empty() {
        Err("it has no interface".to_owned())
    } else if role.vips.is_empty() && !role.unicast_peers.is_empty() && role.unicast_source.is_none() {
        Err("add unicast_src_ip, so that all its hosts derive the same role name".to_owned())
    } else {
        file::parse(tables, Some("host")).map(drop)
    }
}

#[derive(Default)]
struct Translator<'a> {
    /// Each check with the statements that define it.
    scripts: BTreeMap<&'a str, (HealthCheck, Vec<&'a Statement>)>,
    report: Report,
}

impl<'a> Translator<'a> {
    /// Marks the statements that a printed role applies.
    fn claim_statements(&mut self, role: &ElectedRole<'_>) {
        for statement in &role.sources {
            self.report.apply(statement);
        }
        for statement in &role.settings {
            match statement.keyword() {
                "preempt_delay" if !role.is_preempting => {
                    self.report
                        .leave_out(statement, "is left out: it has no effect with nopreempt");
                }
                "advert_int" if !role.states_ttl() => {
                    self.report
                        .leave_out(statement, "is left out: the stop hook needs a longer ttl");
                }
                _ => self.report.apply(statement),
            }
        }
        if role.vips.is_empty() {
            let name = role.name();
            self.report.differs(
                role.instance,
                format!(
                    "the role's name, {name}, must be the same on all its hosts, and unique in the cluster"
                ),
            );
        }
    }

    /// Adds a statement that sets one value, in place of an earlier one for that value.
    fn add_setting(&mut self, settings: &mut Vec<&'a Statement>, statement: &'a Statement) {
        for earlier in settings.extract_if(.., |earlier| setting_name(earlier) == setting_name(statement)) {
            self.report.leave_out(
                earlier,
                format!("is left out: line {} replaces it", statement.line),
            );
        }
        settings.push(statement);
    }

    fn add_script(&mut self, name: &'a str, script: &'a Statement) {
        let (mut check, mut sources) = (HealthCheck::new(String::new()), vec![script]);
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
            match translated {
                Some(()) => self.add_setting(&mut sources, statement),
                None => self.report.skip(statement),
            }
        }
        if check.command.is_empty() {
            self.report.leave_out(script, "is left out: it has no script");
        } else {
            self.scripts.insert(name, (check, sources));
        }
    }

    fn parse_instance(&mut self, instance: &'a Statement) -> ElectedRole<'a> {
        let mut role = ElectedRole::new(instance);
        // Addresses and hooks depend on the interface and the priority, which may come after them.
        let mut clauses = Vec::new();
        for statement in &instance.block {
            if self.parse_setting(statement, &mut role).is_some() {
                self.add_setting(&mut role.settings, statement);
            } else if parse_name_part(statement, &mut role).is_some() {
                self.report.leave_out(statement, ONLY_FOR_THE_NAME);
            } else {
                clauses.push(statement);
            }
        }
        let (vrrp_interface, owner) = (role.interface.clone(), format!("INSTANCE {}", role.instances[0]));
        for statement in clauses {
            if let ["virtual_ipaddress" | "virtual_ipaddress_excluded"] = statement.words()[..] {
                role.sources.push(statement);
                for entry in &statement.block {
                    self.add_address(entry, &vrrp_interface, &mut role);
                }
            } else {
                self.translate_clause(statement, &owner, &mut role);
            }
        }
        let starts_as_master = instance
            .block
            .iter()
            .any(|statement| statement.words() == ["state", "MASTER"]);
        for statement in &role.settings {
            match statement.keyword() {
                keyword @ ("nopreempt" | "preempt_delay") if starts_as_master => self.report.differs(
                    statement,
                    format!("{keyword} takes effect, although keepalived ignores it with state MASTER"),
                ),
                "interface" if role.interface != vrrp_interface || role.vips.is_empty() => self.report.leave_out(
                    statement,
                    format!("{vrrp_interface} is not tracked, because it gets no address; add it to track_interface"),
                ),
                _ => {}
            }
        }
        role
    }

    /// Returns `None` unless the statement sets one value of the role.
    fn parse_setting(&mut self, statement: &Statement, role: &mut ElectedRole<'_>) -> Option<()> {
        match statement.words()[..] {
            ["interface", name] => name.clone_into(&mut role.interface),
            [keyword @ ("preempt" | "nopreempt")] => role.is_preempting = keyword == "preempt",
            ["priority", value] => role.priority = value.parse().ok()?,
            ["preempt_delay", value] => role.preempt_delay_ms = seconds_to_ms(value)?,
            ["advert_int", value] => {
                let silence_ms = 3 * seconds_to_ms(value)?;
                role.ttl_ms = silence_ms.clamp(1_000, 30_000);
                if role.ttl_ms != silence_ms {
                    let text = format!(
                        "advert_int is out of range, so the ttl is {} s",
                        role.ttl_ms / 1_000
                    );
                    self.report.differs(statement, text);
                }
            }
            _ => return None,
        }
        Some(())
    }

    /// Translates a statement about tracking or hooks. `owner` is `INSTANCE name` or `GROUP name`,
    /// which keepalived passes to a `notify` script as its first two arguments.
    fn translate_clause(&mut self, statement: &'a Statement, owner: &str, role: &mut ElectedRole<'a>) {
        let state = STATES.iter().find(|(_, keyword)| *keyword == statement.keyword());
        match (&statement.words()[..], state) {
            ([keyword @ ("track_script" | "track_interface")], _) => {
                for entry in &statement.block {
                    self.add_check(keyword, entry, role);
                }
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
                        self.report.differs(statement, format!("{keyword} {difference}"));
                    }
                }
                if !user.is_empty() {
                    self.report.differs(
                        statement,
                        format!("the user of {keyword} {}", skip_reason("user")),
                    );
                }
            }
            _ => return self.report.skip(statement),
        }
        role.sources.push(statement);
    }

    fn add_address(&mut self, entry: &'a Statement, vrrp_interface: &str, role: &mut ElectedRole<'a>) {
        let vip = match entry.keyword().parse::<Vip>() {
            Ok(vip) => vip,
            Err(error) => return self.report.leave_out(entry, format!("is left out: {error}")),
        };
        // The addresses need not be on the interface that carries VRRP.
        let mut interface = vrrp_interface;
        for option in entry.words()[1..].chunks(2) {
            match *option {
                ["dev", name] => interface = name,
                _ => {
                    let text = format!("the address option {} is not supported", option.join(" "));
                    self.report.differs(entry, text);
                }
            }
        }
        if !role.vips.is_empty() && interface != role.interface {
            return self
                .report
                .leave_out(entry, "is left out: a role has one interface");
        }
        if vip.ip.is_ipv6() {
            let text = format!(
                "{} is added as deprecated, so outgoing connections do not use it",
                entry.keyword()
            );
            self.report.differs(entry, text);
        }
        interface.clone_into(&mut role.interface);
        role.vips.push(vip);
        role.sources.push(entry);
    }

    fn add_check(&mut self, keyword: &str, entry: &'a Statement, role: &mut ElectedRole<'a>) {
        let name = entry.keyword();
        let script = match keyword {
            "track_script" => self.scripts.get(name).cloned(),
            _ => Some((
                HealthCheck::new(format!("grep -qsx 1 /sys/class/net/{name}/carrier")),
                Vec::new(),
            )),
        };
        let Some((mut check, sources)) = script else {
            return self
                .report
                .leave_out(entry, "is left out: no vrrp_script defines it");
        };
        let weight = match entry.words()[1..] {
            [] => Some(check.weight),
            ["weight", weight] => weight.parse().ok(),
            _ => None,
        };
        let Some(weight) = weight else {
            return self
                .report
                .leave_out(entry, "is left out: only the option `weight NUMBER` is supported");
        };
        // The entry's weight replaces the script's.
        let is_used = |source: &&Statement| source.keyword() != "weight" || weight == check.weight;
        role.sources
            .extend(sources.into_iter().filter(is_used).chain([entry]));
        check.weight = weight;
        role.checks.push(check);
    }

    /// Takes the group's members out of `instances`, and merges them into one role with the first one's settings.
    fn merge_sync_group(
        &mut self,
        group: &'a Statement,
        instances: &mut Vec<ElectedRole<'a>>,
    ) -> Option<ElectedRole<'a>> {
        let (lists, clauses): (Vec<&Statement>, Vec<&Statement>) = group
            .block
            .iter()
            .partition(|statement| statement.words() == ["group"]);
        let entries: Vec<&Statement> = lists.iter().flat_map(|list| &list.block).collect();
        let names: BTreeSet<&String> = entries.iter().flat_map(|entry| &entry.words).collect();
        let is_member = |role: &ElectedRole<'_>| names.contains(&role.instances[0]);
        let interfaces = instances
            .iter()
            .filter(|role| is_member(role))
            .map(|role| &role.interface);
        let problem = match interfaces.collect::<BTreeSet<_>>().len() {
            0 => Some("is left out: its instances do not exist, or are in another group"),
            1 => None,
            _ => Some("is left out, so its roles move separately: it needs instances on one interface"),
        };
        if let Some(why) = problem {
            self.report.leave_out(group, why);
            for clause in clauses {
                self.report
                    .leave_out(clause, "is left out with its vrrp_sync_group");
            }
            return None;
        }
        let mut members: Vec<ElectedRole<'a>> = instances.extract_if(.., |role| is_member(role)).collect();
        let mut merged = members.remove(0);
        for member in members {
            self.merge_member(member, &mut merged);
        }
        for entry in &entries {
            for name in entry.words.iter().filter(|name| !merged.instances.contains(name)) {
                let text = format!(
                    "{name} is left out of the group: it is no vrrp_instance, or is in another group"
                );
                self.report.differs(entry, text);
            }
        }
        merged
            .sources
            .extend([group].into_iter().chain(lists).chain(entries));
        let (owner, mut uses_weights) = (format!("GROUP {}", group.words[1..].join(" ")), false);
        for clause in clauses {
            if clause.words() == ["sync_group_tracking_weight"] {
                uses_weights = true;
                merged.sources.push(clause);
            } else {
                self.translate_clause(clause, &owner, &mut merged);
            }
        }
        if !uses_weights && merged.checks.iter().any(|check| check.weight != 0) {
            let text = "weights take effect, although keepalived ignores them in a vrrp_sync_group";
            self.report.differs(group, text);
        }
        Some(merged)
    }

    fn merge_member(&mut self, mut member: ElectedRole<'a>, merged: &mut ElectedRole<'a>) {
        let settings = [
            ("interface", member.interface == merged.interface),
            ("priority", member.priority == merged.priority),
            ("preempt", member.is_preempting == merged.is_preempting),
            (
                "preempt_delay",
                member.preempt_delay_ms == merged.preempt_delay_ms,
            ),
            ("advert_int", member.ttl_ms == merged.ttl_ms),
        ];
        for (name, is_same) in settings {
            let statement = member
                .settings
                .extract_if(.., |statement| setting_name(statement) == name)
                .next();
            let why = || {
                format!(
                    "the group's role has the {name} setting of {}",
                    merged.instances[0]
                )
            };
            match (statement, is_same) {
                (statement, true) => merged.settings.extend(statement),
                (Some(statement), false) => self
                    .report
                    .leave_out(statement, format!("is left out: {}", why())),
                (None, false) => self.report.differs(member.instance, why()),
            }
        }
        merged.sources.extend(member.sources);
        merged.instances.extend(member.instances);
        merged.vips.extend(member.vips);
        merged.hooks.extend(member.hooks);
        for check in member.checks {
            if !merged.checks.contains(&check) {
                merged.checks.push(check);
            }
        }
    }
}

/// Returns `None` unless the statement is one from which a role without an address gets its name.
fn parse_name_part(statement: &Statement, role: &mut ElectedRole<'_>) -> Option<()> {
    match statement.words()[..] {
        ["virtual_router_id", value] => role.router_id = value.parse().ok()?,
        ["unicast_src_ip", value] => role.unicast_source = Some(value.parse().ok()?),
        ["unicast_peer"] => {
            let peers = statement.block.iter().map(|peer| peer.keyword().parse().ok());
            role.unicast_peers.extend(peers.collect::<Option<Vec<IpAddr>>>()?);
        }
        _ => return None,
    }
    Some(())
}

fn setting_name(statement: &Statement) -> &str {
    match statement.keyword() {
        "nopreempt" => "preempt",
        keyword => keyword,
    }
}

fn seconds_to_ms(seconds: &str) -> Option<u64> {
    let seconds: f64 = seconds.parse().ok()?;
    (0.0..=DAY_SECONDS)
        .contains(&seconds)
        .then(|| (seconds * 1_000.0).round() as u64)
}
