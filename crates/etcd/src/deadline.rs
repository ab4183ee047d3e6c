//! Computes the deadline of a request.
//!
//! A request waits no longer than its caller's timeout, and no longer than it would in etcd. The deadline is
//! slightly before the caller's, so that the caller receives the reason instead of a timeout.

use std::time::Duration;

use quorate_api::grpc_timeout;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::limits::{PASSWORD_WAIT_MAX, RESPONSE_WAIT_MAX};

/// The longest that a request may wait, whatever its caller's timeout. etcd's default is the same.
pub(crate) const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(7);
/// A tenth of the caller's timeout, up to this much, is reserved for sending the response.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_millis(100);

/// The deadline of a call that arrives now.
pub(crate) fn of(metadata: &MetadataMap) -> Instant {
    Instant::now() + request_timeout(grpc_timeout(metadata))
}

/// The deadline until which a large response may queue for memory. It can be later than the request's.
pub(crate) fn for_response(metadata: &MetadataMap) -> Instant {
    Instant::now() + capped(grpc_timeout(metadata), RESPONSE_WAIT_MAX)
}

/// The deadline until which a login may wait for its hash. It can be later than the request's.
pub(crate) fn for_password(metadata: &MetadataMap) -> Instant {
    Instant::now() + capped(grpc_timeout(metadata), PASSWORD_WAIT_MAX)
}

fn request_timeout(client_timeout: Option<Duration>) -> Duration {
    capped(client_timeout, REQUEST_TIMEOUT_MAX)
}

fn capped(timeout: Option<Duration>, max: Duration) -> Duration {
    timeout.map_or(max, |timeout| {
        timeout
            .saturating_sub((timeout / 10).min(RESPONSE_MARGIN_MAX))
            .min(max)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_is_below_the_client_timeout_and_at_most_seven_seconds() {
        let ms = Duration::from_millis;
        let cases = [
            (None, ms(7_000)),
            (Some(ms(2_000)), ms(1_900)),
            (Some(ms(500)), ms(450)),
            (Some(ms(0)), ms(0)),
            (Some(ms(7_050)), ms(6_950)),
            (Some(ms(60_000)), ms(7_000)),
            (Some(Duration::MAX), ms(7_000)),
        ];
        for (client_timeout, want) in cases {
            assert_eq!(request_timeout(client_timeout), want, "{client_timeout:?}");
        }
    }
}
