//! Checks the settings of `quorate run` against this host, before they are used.

use super::announce::Announcer;
use super::{address, command};
use crate::settings::Settings;

/// Checks that the program exists and that the virtual IP addresses are usable. Changes nothing.
pub(super) fn validate(settings: &Settings) -> Result<(), String> {
    let service = &settings.service;
    // With `--on-active`, skip this check, because that hook may mount the program's file system.
    if let (Some(program), None) = (service.program.first(), &service.on_active)
        && !command::is_executable(program)
    {
        return Err(format!("cannot find the executable program {program:?}"));
    }
    address::validate(service)?;
    Announcer::open(service).map(drop)
}

pub(super) fn log_warnings(settings: &Settings) {
    let service = &settings.service;
    // The stop margin is the time from the start of a stop until the lease expires. Stopping the program may
    // take half of it, and the `--on-standby` hook runs only afterwards.
    let time_left = match service.program.is_empty() {
        true => service.stop_margin,
        false => service.stop_margin / 2,
    };
    if service.on_standby.is_some() && service.hook_timeout > time_left {
        tracing::warn!(
            "--on-standby may run for {:?}, but in a partition the role can move {time_left:?} after it starts, so what it \
             stops could run on two hosts; raise --ttl and --stop-margin, and lower --hook-timeout",
            service.hook_timeout
        );
    }
    if settings.preempt_after.is_none() && settings.checks.iter().any(|check| check.weight.is_some()) {
        tracing::warn!("without --preempt, a failing check with --check-weight does not move the role");
    }
}
