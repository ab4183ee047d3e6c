//! Formats a keepalived `vrrp_instance` as a `[roles.NAME]` table for `quorate run --config`.

use std::net::IpAddr;

use quorate_supervisor::Vip;

use super::syntax::Statement;
use crate::run::times::TTL_WITH_STOP_HOOK;

/// A tracked script or interface. `fall` and `rise` count consecutive failures and successes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct HealthCheck {
    pub(super) command: String,
    pub(super) interval_ms: u64,
    pub(super) timeout_ms: Option<u64>,
    pub(super) fall: u32,
    pub(super) rise: u32,
    /// A positive weight raises the priority while the check passes; a negative one lowers it while it fails.
    pub(super) weight: i16,
}

impl HealthCheck {
    /// Creates a check with keepalived's defaults.
    pub(super) fn new(command: String) -> Self {
        Self {
            command,
            interval_ms: 1_000,
            timeout_ms: None,
            fall: 1,
            rise: 1,
            weight: 0,
        }
    }
}

#[derive(Debug)]
pub(super) struct ElectedRole<'a> {
    /// The first `vrrp_instance`.
    pub(super) instance: &'a Statement,
    /// The statements that give the role its addresses, checks and hooks, with their blocks.
    pub(super) sources: Vec<&'a Statement>,
    /// The statements that each set one value, such as `priority`.
    pub(super) settings: Vec<&'a Statement>,
    /// The names of the `vrrp_instance`s. A sync group has several.
    pub(super) instances: Vec<String>,
    pub(super) router_id: u8,
    pub(super) unicast_source: Option<IpAddr>,
    pub(super) unicast_peers: Vec<IpAddr>,
    pub(super) interface: String,
    pub(super) vips: Vec<Vip>,
    pub(super) priority: u8,
    pub(super) is_preempting: bool,
    pub(super) preempt_delay_ms: u64,
    pub(super) ttl_ms: u64,
    pub(super) checks: Vec<HealthCheck>,
    /// Shell commands, each with the keepalived state that it runs in.
    pub(super) hooks: Vec<(&'static str, String)>,
}

impl<'a> ElectedRole<'a> {
    /// Creates a role with keepalived's defaults.
    pub(super) fn new(instance: &'a Statement) -> Self {
        Self {
            instance,
            sources: vec![instance],
            settings: Vec::new(),
            instances: vec![instance.words[1..].join(" ")],
            router_id: 0,
            unicast_source: None,
            unicast_peers: Vec::new(),
            interface: String::new(),
            vips: Vec::new(),
            priority: 100,
            is_preempting: true,
            preempt_delay_ms: 0,
            ttl_ms: 3_000,
            checks: Vec::new(),
            hooks: Vec::new(),
        }
    }

    /// Whether the table states the TTL. The default TTL follows the time of the stop hook.
    pub(super) fn states_ttl(&self) -> bool {
        self.hook_script("BACKUP").is_none() || u128::from(self.ttl_ms) > TTL_WITH_STOP_HOOK.as_millis()
    }

    /// Names the role after its address, because instance names can differ between hosts, or be reused. A router id is
    /// unique only among its peers, so the lowest of their addresses completes it.
    pub(super) fn name(&self) -> String {
        let hosts = self.unicast_peers.iter().chain(&self.unicast_source);
        let lowest_host = hosts.min().filter(|_| !self.unicast_peers.is_empty());
        match (self.vips.iter().map(|vip| vip.ip).min(), lowest_host) {
            (Some(ip), _) => format!("vip-{ip}"),
            (None, Some(host)) => format!("vrrp-{}-{host}", self.router_id),
            (None, None) => format!("vrrp-{}", self.router_id),
        }
    }

    pub(super) fn to_toml(&self) -> String {
        let table = format!("roles.{}", quoted(&self.name()));
        // Quorate's weights only lower the priority on failure, so add the positive weights in advance.
        let bonus: i64 = self
            .checks
            .iter()
            .map(|check| i64::from(check.weight.max(0)))
            .sum();
        let mut lines = vec![
            format!("[{table}] # {}", self.instances.join(", ").escape_debug()),
            format!("priority = {}", i64::from(self.priority) + bonus),
        ];
        if self.states_ttl() {
            lines.push(format!("ttl = {}", duration(self.ttl_ms)));
        }
        if self.is_preempting {
            lines.push("preempt = true".to_owned());
            lines.push(format!("preempt_delay = {}", duration(self.preempt_delay_ms)));
        }
        if !self.vips.is_empty() {
            let vips: Vec<String> = self.vips.iter().map(|vip| quoted(&vip.to_string())).collect();
            lines.push(format!("interface = {}", quoted(&self.interface)));
            lines.push(format!("vip = [{}]", vips.join(", ")));
        }
        let states = [("fault", "FAULT"), ("stopped", "STOP")];
        let cases = states.map(|(state, vrrp)| Some(format!("{state}) {};; ", self.hook_script(vrrp)?)));
        let cases = Some(cases.into_iter().flatten().collect::<String>()).filter(|cases| !cases.is_empty());
        let hooks = [
            ("on_active", self.hook_script("MASTER")),
            ("on_standby", self.hook_script("BACKUP")),
            ("on_change", cases.map(|cases| format!("case $1 in {cases}esac"))),
        ];
        for (key, script) in hooks {
            lines.extend(script.map(|script| format!("{key} = {}", quoted(&script))));
        }
        for check in &self.checks {
            lines.extend([
                format!("\n[[{table}.host_check]]"),
                format!("command = {}", quoted(&check.command)),
                format!("interval = {}", duration(check.interval_ms)),
                format!(
                    "timeout = {}",
                    duration(check.timeout_ms.unwrap_or(check.interval_ms))
                ),
                format!("failures = {}", check.fall),
                format!("successes = {}", check.rise),
            ]);
            lines.extend((check.weight != 0).then(|| format!("weight = {}", check.weight.unsigned_abs())));
        }
        lines.join("\n") + "\n"
    }

    /// Joins the hooks of one state into a script that ignores their exit codes, as keepalived does.
    fn hook_script(&self, state: &str) -> Option<String> {
        let hooks = self.hooks.iter().filter(|(when, _)| *when == state);
        let commands: Vec<String> = hooks
            .map(|(_, command)| format!("( {command} ) || true"))
            .collect();
        (!commands.is_empty()).then(|| commands.join("; "))
    }
}

fn duration(millis: u64) -> String {
    match millis % 1_000 {
        0 => format!("\"{}s\"", millis / 1_000),
        _ => format!("\"{millis}ms\""),
    }
}

/// Quotes `text` for TOML. It uses the JSON encoder, because a JSON string is also a TOML string.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
