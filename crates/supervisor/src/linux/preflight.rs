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
    if settings.preempt_after.is_none() && settings.checks.iter().any(|check| check.weight.is_some()) {
        tracing::warn!("without --preempt, a failing check with --check-weight does not move the role");
    }
}
