//! Assertions on errors and on elapsed time.

use std::time::Duration;

use quorate_client::{Error, Outcome};
use tokio::time::Instant;

/// Shorter than any retry delay of the client, so a call that is this fast has waited for no timer.
pub(crate) const IMMEDIATE_MAX: Duration = Duration::from_millis(25);

#[track_caller]
pub(crate) fn assert_unavailable(error: &Error, want: Outcome) {
    let is_expected = matches!(error, Error::Unavailable { outcome, .. } if *outcome == want);
    assert!(is_expected, "{error}");
}

#[track_caller]
pub(crate) fn assert_within(started: Instant, limit: Duration) {
    assert!(started.elapsed() < limit, "{:?}", started.elapsed());
}
