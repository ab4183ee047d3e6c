//! Checks settings against this host, before they are used.

use super::announce::Announcer;
use super::{address, command};
use crate::settings::Settings;

/// Changes nothing.
pub(super) fn validate(settings: &Settings) -> Result<(), String> {
    let service = &settings.service;
    // The active hook may mount the program.
    if let (Some(program), None) = (service.program.first(), &service.on_active)
        && !command::is_executable(program)
    {
        return Err(format!("cannot find the executable program {program:?}"));
    }
    address::validate(service)?;
    Announcer::open(service).map(drop)
}

/// Warns of settings that work, but probably not as intended.
pub(super) fn warn(settings: &Settings) {
    let service = &settings.service;
    // The hook follows the program, which may use the first half of the margin.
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
