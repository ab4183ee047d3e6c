//! Records the attempts of a call: their errors, and whether one may have been executed.
//!
//! For a write, [`AttemptLog::outcome`] is `NotExecuted` only if no attempt can have been executed.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::{Error, Outcome};

/// The most addresses whose errors are kept. A cluster has fewer replicas than this.
const ADDRESSES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct AttemptLog {
    changes_state: bool,
    in_flight: bool,
    may_be_executed: bool,
    errors: BTreeMap<String, (u32, String)>, // By address: the number of failures, and the last error.
}

impl AttemptLog {
    pub(crate) fn new(changes_state: bool) -> Self {
        Self {
            changes_state,
            in_flight: false,
            may_be_executed: false,
            errors: BTreeMap::new(),
        }
    }

    pub(crate) fn on_start(&mut self) {
        self.in_flight = true;
    }

    pub(crate) fn on_failure(&mut self, address: &str, message: String, may_be_executed: bool) {
        self.in_flight = false;
        self.may_be_executed |= may_be_executed;
        if self.errors.len() < ADDRESSES_MAX || self.errors.contains_key(address) {
            let (times, last) = self.errors.entry(address.to_owned()).or_default();
            *times += 1;
            *last = message;
        }
    }

    /// Whether an attempt that has ended may have been executed.
    pub(crate) fn may_be_executed(&self) -> bool {
        self.changes_state && self.may_be_executed
    }

    /// The outcome to report to a caller that stops waiting now.
    pub(crate) fn outcome(&self) -> Outcome {
        if self.changes_state && (self.in_flight || self.may_be_executed) {
            Outcome::Unknown
        } else {
            Outcome::NotExecuted
        }
    }

    /// The error for a call that timed out after `waited`. `replicas` describes the replicas' current state.
    pub(crate) fn timeout_error(&self, call: &str, waited: Duration, replicas: &str) -> Error {
        let mut why = format!("{call} got no response within {waited:?}");
        for (address, (times, message)) in &self.errors {
            why.push_str(&format!(
                "; {address} was tried {times} times, last error: {message}"
            ));
        }
        if self.in_flight {
            why.push_str("; the last attempt is still in flight");
        }
        why.push_str(&format!("; now {replicas}"));
        Error::Unavailable {
            outcome: self.outcome(),
            why,
        }
    }

    pub(crate) fn unretryable_error(&self, call: &str, why: &str) -> Error {
        Error::Unavailable {
            outcome: self.outcome(),
            why: format!("{call} got no response and cannot be retried safely: {why}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outcome_is_unknown_if_any_attempt_may_have_executed() {
        use Outcome::{NotExecuted, Unknown};
        // Attempts: `Some(true)` may have been executed, `Some(false)` was not, and `None` is in flight.
        let cases: &[(&str, bool, &[Option<bool>], Outcome)] = &[
            ("no attempt", true, &[], NotExecuted),
            (
                "all rejected, none executed",
                true,
                &[Some(false), Some(false)],
                NotExecuted,
            ),
            (
                "the first attempt may have been executed",
                true,
                &[Some(true), Some(false)],
                Unknown,
            ),
            ("an attempt is in flight", true, &[Some(false), None], Unknown),
            ("a read has no effect", false, &[Some(true), None], NotExecuted),
        ];
        for (name, changes_state, attempts, want) in cases {
            let mut attempt_log = AttemptLog::new(*changes_state);
            for attempt in *attempts {
                attempt_log.on_start();
                if let Some(may_be_executed) = attempt {
                    attempt_log.on_failure("a:1", "no".to_owned(), *may_be_executed);
                }
            }
            assert_eq!(attempt_log.outcome(), *want, "{name}");
        }
    }

    #[test]
    fn the_timeout_error_lists_each_address_and_its_last_error() {
        let mut attempt_log = AttemptLog::new(true);
        for message in ["first", "connection refused"] {
            attempt_log.on_start();
            attempt_log.on_failure("a:1", message.to_owned(), false);
        }
        let error = attempt_log.timeout_error(
            "CreateDatabase",
            Duration::from_secs(10),
            "b:2 has not responded yet",
        );
        assert_eq!(
            error.to_string(),
            "CreateDatabase got no response within 10s; a:1 was tried 2 times, last error: connection \
             refused; now b:2 has not responded yet; nothing was executed"
        );
        for address in 0..1000 {
            attempt_log.on_failure(&address.to_string(), String::new(), true);
        }
        assert_eq!(attempt_log.errors.len(), ADDRESSES_MAX);
    }
}
