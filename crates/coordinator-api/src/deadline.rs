//! Derives a call's deadline from its `grpc-timeout` header.
//!
//! A call never waits longer than [`TIMEOUT_MAX`]. The deadline is slightly earlier than the client's, so
//! that the client gets an error with a reason instead of its own timeout. An invalid header is ignored.

use std::time::Duration;

use quorate_api::grpc_timeout;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

/// The timeout of a call without a `grpc-timeout`.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// A tenth of the client's timeout, but no more than this, is reserved for sending the response.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_millis(100);

/// The deadline of a call that arrives now.
pub fn for_call(metadata: &MetadataMap) -> Instant {
    Instant::now() + server_timeout(grpc_timeout(metadata))
}

fn server_timeout(client_timeout: Option<Duration>) -> Duration {
    let Some(client_timeout) = client_timeout else {
        return TIMEOUT_DEFAULT;
    };
    client_timeout
        .saturating_sub((client_timeout / 10).min(RESPONSE_MARGIN_MAX))
        .min(TIMEOUT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_timeout_is_slightly_below_the_client_timeout_and_at_most_a_minute() {
        let ms = Duration::from_millis;
        let cases = [
            (None, ms(10_000)),
            (Some(ms(2_000)), ms(1_900)),
            (Some(ms(500)), ms(450)),
            (Some(ms(1)), Duration::from_micros(900)),
            (Some(ms(0)), ms(0)),
            (Some(ms(60_000)), ms(59_900)),
            (Some(ms(120_000)), ms(60_000)),
            (Some(Duration::MAX), ms(60_000)),
        ];
        for (client_timeout, want) in cases {
            assert_eq!(server_timeout(client_timeout), want, "{client_timeout:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_comes_from_the_header() {
        let mut metadata = MetadataMap::new();
        assert_eq!(for_call(&metadata), Instant::now() + TIMEOUT_DEFAULT);
        metadata.insert("grpc-timeout", "1S".parse().expect("a value"));
        assert_eq!(for_call(&metadata), Instant::now() + Duration::from_millis(900));
    }
}
