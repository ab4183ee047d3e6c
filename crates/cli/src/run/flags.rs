//! The flags of `quorate run` for one role: a service with one elected active host, the holder. The
//! configuration file is parsed with the same definitions.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;

use clap::ArgGroup;
use clap::builder::NonEmptyStringValueParser;
use quorate_config::value;
use quorate_supervisor::{Check, Service, Settings, Vip};
use quorate_types::limits::{ROLE_NAME_BYTES_MAX, ROLE_NAME_PUNCTUATION};

use super::times::{StatedTimes, TTL_MAX, check_standby_time};

const DAY: Duration = Duration::from_secs(86_400);

/// The flags that define what the holder runs or serves. At least one is required.
pub(super) fn service_group() -> ArgGroup {
    ArgGroup::new("service").required(true).multiple(true)
}

/// `--check` and `--host-check`. Flags such as `--check-interval` require one of them.
pub(super) fn checks_group() -> ArgGroup {
    ArgGroup::new("checks").multiple(true)
}

#[derive(Debug, clap::Args)]
pub(super) struct RoleFlags {
    /// When no host holds the role, the candidate with the highest priority gets it
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    priority: u32,

    /// Take the role from a holder with a lower priority, by an orderly hand-over
    #[arg(long)]
    preempt: bool,

    /// How long this candidate must have been eligible before it preempts
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = delay, requires = "preempt")]
    preempt_delay: Duration,

    /// How long the holder may stay active without renewing its lease, from 1s to 30s. The default is 3s. With
    /// --on-standby it follows --stop-margin, and is 10s
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    ttl: Option<Duration>,

    /// A virtual IP address for the holder. May be repeated
    #[arg(long, value_name = "IP[/PREFIX]", group = "service", requires = "interface")]
    vip: Vec<Vip>,

    /// The network interface of --vip
    #[arg(long, value_name = "NAME", requires = "vip")]
    interface: Option<String>,

    /// Serve HTTP here: 200 on a healthy holder, and 503 on a standby
    #[arg(long, value_name = "IP:PORT", group = "service")]
    probe: Option<SocketAddr>,

    /// A shell command to run on acquiring the role, before the program starts
    #[arg(long, value_name = "COMMAND", group = "service", value_parser = NonEmptyStringValueParser::new())]
    on_active: Option<String>,

    /// A shell command to run after the program has stopped, and once at startup
    #[arg(long, value_name = "COMMAND", group = "service", value_parser = NonEmptyStringValueParser::new())]
    on_standby: Option<String>,

    /// A shell command to run after each change of state, which it gets as $1: active, standby, fault or stopped. Nothing
    /// waits for it
    #[arg(long, value_name = "COMMAND", group = "service", value_parser = NonEmptyStringValueParser::new())]
    on_change: Option<String>,

    /// The time after which a hook is killed and counts as failed. The default is 1m
    #[arg(long, value_name = "DURATION", value_parser = positive)]
    hook_timeout: Option<Duration>,

    /// The time that --on-standby needs. If the lease cannot be renewed, the hook gets this long before the role moves.
    /// The default is --hook-timeout if you give that, and otherwise 5s
    #[arg(long, value_name = "DURATION", value_parser = positive, requires = "on_standby")]
    standby_time: Option<Duration>,

    /// The time between SIGTERM and SIGKILL in an orderly stop
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = delay)]
    stop_timeout: Duration,

    /// If the lease cannot be renewed, send SIGTERM this long before it expires. SIGKILL follows halfway to the
    /// expiry, or to the start of --standby-time. The default is a fifth of --ttl, and at least 1s more than --standby-time
    #[arg(long, value_name = "DURATION", value_parser = positive)]
    stop_margin: Option<Duration>,

    /// When to campaign again after the program exits or the check fails. Otherwise exit with the program's code
    #[arg(long, value_name = "WHEN", value_enum, default_value = "on-failure")]
    restart: Restart,

    /// The longest delay before campaigning again after a failure. The delay doubles from 100ms
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = positive)]
    backoff_max: Duration,

    /// The program and its arguments. It must stay in the foreground
    #[arg(last = true, value_name = "PROGRAM", group = "service")]
    program: Vec<OsString>,
}

#[derive(Debug, clap::Args)]
pub(super) struct CheckFlags {
    /// A shell command that checks health; if it fails, another host gets the role. With a program or
    /// --on-active, only the holder runs it, and otherwise it is a host check. May be repeated
    #[arg(long, value_name = "COMMAND", group = "checks", value_parser = NonEmptyStringValueParser::new())]
    check: Vec<String>,

    /// Like --check, but standbys always run it too, and campaign only while it passes. May be repeated
    #[arg(long, value_name = "COMMAND", group = "checks", value_parser = NonEmptyStringValueParser::new())]
    host_check: Vec<String>,

    /// The pause between checks
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = positive, requires = "checks")]
    check_interval: Duration,

    /// The time after which a check counts as failed
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = positive, requires = "checks")]
    check_timeout: Duration,

    /// The role moves after this many consecutive failed checks
    #[arg(long, value_name = "COUNT", default_value_t = 2, value_parser = count(), requires = "checks")]
    check_failures: u32,

    /// A check that has failed counts as passing after this many consecutive successes
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = count(), requires = "checks")]
    check_successes: u32,

    /// While a host check fails, lower the priority by this much but keep campaigning. Use it with --preempt
    #[arg(long, value_name = "NUMBER", value_parser = count(), requires = "checks")]
    check_weight: Option<u32>,

    /// Ignore failed checks for this long after the start, until the first one passes
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = delay, requires = "checks")]
    start_period: Duration,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Restart {
    OnFailure,
    Always,
    Never,
}

/// A number without a unit is in seconds, as in keepalived.
fn duration(text: &str, min: Duration, max: Duration) -> Result<Duration, String> {
    let duration = value::duration(text, Some(Duration::from_secs(1)))?;
    if (min..=max).contains(&duration) {
        Ok(duration)
    } else {
        Err(format!("expected a duration from {min:?} to {max:?}"))
    }
}

fn count() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..)
}

fn delay(text: &str) -> Result<Duration, String> {
    duration(text, Duration::ZERO, DAY)
}

fn positive(text: &str) -> Result<Duration, String> {
    duration(text, Duration::from_millis(1), DAY)
}

fn ttl(text: &str) -> Result<Duration, String> {
    duration(text, Duration::from_secs(1), TTL_MAX)
}

impl CheckFlags {
    fn into_checks(self, starts_service: bool) -> Result<Vec<Check>, String> {
        // If the role starts no service, `--check` also runs on standbys, as a host check.
        let service_checks = self.check.into_iter().map(|command| (command, !starts_service));
        let host_checks = self.host_check.into_iter().map(|command| (command, true));
        let checks = service_checks
            .chain(host_checks)
            .map(|(command, is_host_check)| Check {
                command,
                interval: self.check_interval,
                timeout: self.check_timeout,
                failures: self.check_failures,
                start_period: self.start_period,
                successes: self.check_successes,
                is_host_check,
                weight: self.check_weight.filter(|_| is_host_check),
            });
        let checks: Vec<Check> = checks.collect();
        if self.check_weight.is_some() && checks.iter().all(|check| check.weight.is_none()) {
            return Err("--check-weight needs a check that standbys run too; use --host-check".to_owned());
        }
        Ok(checks)
    }
}

impl RoleFlags {
    pub(super) fn into_settings(
        self,
        role: String,
        name: Option<String>,
        check_flags: Vec<CheckFlags>,
    ) -> Result<Settings, String> {
        let starts_service = !self.program.is_empty() || self.on_active.is_some();
        let mut checks = Vec::new();
        for flags in check_flags {
            checks.extend(flags.into_checks(starts_service)?);
        }
        let times = StatedTimes {
            ttl: self.ttl,
            stop_margin: self.stop_margin,
            hook_timeout: self.hook_timeout,
            standby_time: self.standby_time,
        };
        let times = times.complete(self.on_standby.is_some())?;
        for (index, vip) in self.vip.iter().enumerate() {
            if self.vip[..index].iter().any(|other| other.ip == vip.ip) {
                return Err(format!("--vip {} is given twice", vip.ip));
            }
        }
        let host_name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
        let settings = Settings {
            service: Service {
                role,
                candidate: name.unwrap_or_else(host_name),
                program: self.program,
                vips: self.vip,
                interface: self.interface.unwrap_or_default(),
                on_active: self.on_active,
                on_standby: self.on_standby,
                hook_timeout: times.hook_timeout,
                stop_timeout: self.stop_timeout,
                stop_margin: times.stop_margin,
                standby_time: times.standby_time,
            },
            priority: self.priority,
            ttl: times.ttl,
            preempt_after: self.preempt.then_some(self.preempt_delay),
            checks,
            on_change: self.on_change,
            probe: self.probe,
            restart: match self.restart {
                Restart::OnFailure => quorate_supervisor::Restart::OnFailure,
                Restart::Always => quorate_supervisor::Restart::Always,
                Restart::Never => quorate_supervisor::Restart::Never,
            },
            backoff_max: self.backoff_max,
        };
        check_standby_time(&settings.service)?;
        check_texts(&settings)?;
        Ok(settings)
    }
}

/// Rejects what the cluster or the kernel would reject later, when a reload has already stopped the service.
fn check_texts(settings: &Settings) -> Result<(), String> {
    let service = &settings.service;
    for (flag, name) in [("--role", &service.role), ("--name", &service.candidate)] {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ROLE_NAME_PUNCTUATION.contains(c);
        if !(1..=ROLE_NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(format!(
                "{flag} must have 1 to {ROLE_NAME_BYTES_MAX} letters, digits and the characters {ROLE_NAME_PUNCTUATION}, \
                 but is {name:?}"
            ));
        }
    }
    let hooks = [&service.on_active, &service.on_standby, &settings.on_change];
    let checks = settings.checks.iter().map(|check| &check.command);
    let scripts = hooks.into_iter().flatten().chain(checks).map(String::as_bytes);
    let mut commands = scripts.chain(service.program.iter().map(|word| word.as_encoded_bytes()));
    if commands.any(|command| command.contains(&0)) {
        return Err("a command must not contain a zero byte".to_owned());
    }
    Ok(())
}
