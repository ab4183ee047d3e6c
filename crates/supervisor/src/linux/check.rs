//! Runs the health checks of a supervised service.

use std::future::pending;
use std::mem;
use std::process::Stdio;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_all;
use rustix::process::Signal;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::command;
use super::process::{Children, ExitStatus, ProcessGroup};
use crate::settings::{Check, Service};

/// The longest interval between checks while the service starts, so that it is soon reported healthy.
const STARTING_INTERVAL_MAX: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Health {
    /// A check has neither passed nor failed often enough yet.
    Unknown,
    Passing,
    Failing(String),
}

#[derive(Debug)]
pub(super) struct Checks {
    children: Children,
    checkers: Vec<Checker>,
}

impl Checks {
    pub(super) fn new(children: &Children) -> Self {
        Self {
            children: children.clone(),
            checkers: Vec::new(),
        }
    }

    /// Replaces the checks. A check whose command stays the same keeps its health.
    pub(super) fn set(&mut self, checks: impl IntoIterator<Item = Check>) {
        let mut previous = mem::take(&mut self.checkers);
        for check in checks {
            let known = previous.iter().position(|old| old.check.command == check.command);
            let mut checker = known.map_or_else(|| Checker::new(&check), |index| previous.remove(index));
            if checker.running.is_none() {
                checker.due_at = checker.due_at.min(Instant::now() + check.interval);
            }
            checker.check = check;
            self.checkers.push(checker);
        }
    }

    /// The worst health of all checks. A failing check with a weight does not count here; it only lowers the
    /// host's election priority by [`Self::penalty`].
    pub(super) fn health(&self) -> Health {
        let mut health = Health::Passing;
        for checker in &self.checkers {
            match checker.health {
                Health::Failing(_) if checker.check.weight.is_none() => return checker.health.clone(),
                Health::Unknown => health = Health::Unknown,
                Health::Passing | Health::Failing(_) => {}
            }
        }
        health
    }

    pub(super) fn penalty(&self) -> u32 {
        let is_failing = |checker: &&Checker| matches!(checker.health, Health::Failing(_));
        let weights = self
            .checkers
            .iter()
            .filter(is_failing)
            .filter_map(|checker| checker.check.weight);
        weights.fold(0, u32::saturating_add)
    }

    /// Runs the checks until the health of any check changes. Cancel-safe.
    pub(super) async fn changed(&mut self, service: &Service, fencing_token: Option<u64>) {
        if self.checkers.is_empty() {
            return pending().await;
        }
        let children = &self.children;
        let checkers = self.checkers.iter_mut();
        select_all(checkers.map(|checker| checker.changed(children, service, fencing_token).boxed_local()))
            .await;
    }
}

#[derive(Debug)]
struct Checker {
    check: Check,
    running: Option<ProcessGroup>,
    /// When the current run times out, or else when the next begins.
    due_at: Instant,
    start_period_end: Instant,
    /// The number of consecutive results that contradict `health`.
    contrary_results: u32,
    health: Health,
}

impl Checker {
    fn new(check: &Check) -> Self {
        let now = Instant::now();
        Self {
            check: check.clone(),
            running: None,
            due_at: now,
            start_period_end: match check.is_host_check {
                true => now,
                false => now + check.start_period,
            },
            contrary_results: 0,
            health: Health::Unknown,
        }
    }

    async fn changed(&mut self, children: &Children, service: &Service, fencing_token: Option<u64>) {
        loop {
            let result = self.run_once(children, service, fencing_token).await;
            if self.record(result) {
                break;
            }
        }
        let command = self.check.command.as_str();
        match &self.health {
            Health::Failing(error) => tracing::warn!(command, "{error}"),
            _ => tracing::info!(command, "the check passes"),
        }
    }

    /// Schedules the next run, and returns whether the health has changed.
    fn record(&mut self, result: Result<(), String>) -> bool {
        let now = Instant::now();
        self.due_at = now + self.check.interval;
        let needed = match (&result, &self.health) {
            (Ok(()), Health::Passing) | (Err(_), Health::Failing(_)) => {
                self.contrary_results = 0;
                return false;
            }
            (Err(_), Health::Unknown) if now < self.start_period_end => {
                self.due_at = self.due_at.min(now + STARTING_INTERVAL_MAX);
                return false;
            }
            (Err(_), _) => self.check.failures,
            (Ok(()), Health::Unknown) => 1,
            (Ok(()), Health::Failing(_)) => self.check.successes,
        };
        self.contrary_results += 1;
        if self.contrary_results < needed {
            return false;
        }
        self.contrary_results = 0;
        self.health = result.map_or_else(Health::Failing, |()| Health::Passing);
        true
    }

    async fn run_once(
        &mut self,
        children: &Children,
        service: &Service,
        fencing_token: Option<u64>,
    ) -> Result<(), String> {
        if self.running.is_none() {
            sleep_until(self.due_at).await;
            let mut command = command::shell(service, &self.check.command, fencing_token);
            let spawned = children.spawn(command.stdout(Stdio::null()));
            self.running = Some(spawned.map_err(|error| format!("cannot run --check: {error}"))?);
            self.due_at = Instant::now() + self.check.timeout;
        }
        let running = self.running.as_mut().expect("the check was just started");
        let ended = timeout_at(self.due_at, running.exited()).await;
        // As under keepalived, a host check may start a service in the background. What the holder's own check
        // starts must not outlive the role.
        if ended.is_ok() && self.check.is_host_check {
            self.running = None;
        }
        self.kill();
        match ended {
            Ok(ExitStatus::SUCCESS) => Ok(()),
            Ok(status) => Err(format!("--check {status}")),
            Err(_) => Err(format!("--check did not finish in {:?}", self.check.timeout)),
        }
    }

    fn kill(&mut self) {
        if let Some(running) = self.running.take() {
            running.signal(Signal::KILL);
        }
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_health_changes_after_enough_consecutive_results() {
        let mut checker = Checker::new(&Check {
            command: String::new(),
            interval: Duration::ZERO,
            timeout: Duration::ZERO,
            failures: 2,
            start_period: Duration::MAX,
            successes: 3,
            is_host_check: true,
            weight: None,
        });
        let health = "-+-+--++-+++".chars().map(|result| {
            checker.record((result == '+').then_some(()).ok_or_else(String::new));
            match checker.health {
                Health::Unknown => '?',
                Health::Passing => '+',
                Health::Failing(_) => '-',
            }
        });
        assert_eq!(health.collect::<String>(), "?++++------+");
    }
}
