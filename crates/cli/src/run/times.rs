//! The defaults of a role's times, which depend on each other. The stop margin holds the stop hook, and the TTL
//! holds the margin and the renewals.

use std::time::Duration;

use quorate_supervisor::Service;

pub(super) const TTL_MAX: Duration = Duration::from_secs(30);
const TTL_DEFAULT: Duration = Duration::from_secs(3);
/// What [`StatedTimes::complete`] gives a role with a stop hook.
pub(super) const TTL_WITH_STOP_HOOK: Duration = Duration::from_secs(10);
const HOOK_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const STANDBY_TIME_DEFAULT: Duration = Duration::from_secs(5);
/// The part of the default margin that comes before the stop hook.
const BEFORE_STOP_HOOK: Duration = Duration::from_secs(1);
const STOP_MARGIN_MIN: Duration = Duration::from_millis(100);

pub(super) struct StatedTimes {
    pub(super) ttl: Option<Duration>,
    pub(super) stop_margin: Option<Duration>,
    pub(super) hook_timeout: Option<Duration>,
    pub(super) standby_time: Option<Duration>,
}

pub(super) struct Times {
    pub(super) ttl: Duration,
    pub(super) stop_margin: Duration,
    pub(super) hook_timeout: Duration,
    pub(super) standby_time: Duration,
}

impl StatedTimes {
    pub(super) fn complete(self, has_stop_hook: bool) -> Result<Times, String> {
        let hook_timeout = self.hook_timeout.unwrap_or(HOOK_TIMEOUT_DEFAULT);
        let (mut standby_time, mut margin_wanted, mut ttl) = (Duration::ZERO, Duration::ZERO, TTL_DEFAULT);
        if has_stop_hook {
            let stated = self.standby_time.or(self.hook_timeout);
            standby_time = stated.unwrap_or(STANDBY_TIME_DEFAULT).min(hook_timeout);
            margin_wanted = standby_time + BEFORE_STOP_HOOK;
            let margin = self.stop_margin.unwrap_or(margin_wanted);
            let seconds = (margin * 5 / 3).as_secs_f64().ceil();
            ttl = Duration::from_secs_f64(seconds).clamp(TTL_DEFAULT, TTL_MAX);
        }
        let ttl = self.ttl.unwrap_or(ttl);
        // The margin is time reserved for stopping, so at least a third of the TTL must remain for renewals.
        let margin_max = ttl * 2 / 3;
        let stop_margin = self
            .stop_margin
            .unwrap_or(margin_wanted.clamp(ttl / 5, margin_max));
        if !(STOP_MARGIN_MIN..=margin_max).contains(&stop_margin) {
            return Err(format!(
                "--stop-margin must be between {STOP_MARGIN_MIN:?} and two thirds of --ttl"
            ));
        }
        Ok(Times {
            ttl,
            stop_margin,
            hook_timeout,
            standby_time,
        })
    }
}

/// Fails if a holder that is cut off could still run its stop hook when the role moves.
pub(super) fn check_standby_time(service: &Service) -> Result<(), String> {
    let time_left = match service.program.is_empty() {
        true => service.stop_margin,
        false => service.kill_margin(),
    };
    if service.standby_time <= time_left {
        return Ok(());
    }
    Err(format!(
        "--on-standby may need {:?} (--standby-time, or else --hook-timeout), but a holder that is cut off has only \
         {time_left:.1?} for it; give --standby-time a shorter time in which the hook ends, or remove --ttl and \
         --stop-margin, whose defaults hold a hook of up to 19s",
        service.standby_time
    ))
}
