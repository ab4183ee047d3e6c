//! Recognizes the transport errors which prove that no server has seen a request.

use std::error::Error;
use std::iter::successors;

use h2::Reason;

/// Whether the request failed because its connection takes no more requests, as after a GOAWAY, or because the
/// server rejected its stream unread (RFC 9113, section 8.7).
#[must_use]
pub fn was_not_delivered(error: &(dyn Error + 'static)) -> bool {
    successors(Some(error), |error| (*error).source()).any(|cause| {
        cause.is::<tonic::ConnectError>()
            || cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
            || cause.downcast_ref().is_some_and(is_unprocessed)
    })
}

/// h2 fails only those streams with a graceful GOAWAY that are above its last stream id.
fn is_unprocessed(error: &h2::Error) -> bool {
    let reason = if error.is_go_away() {
        Reason::NO_ERROR
    } else {
        Reason::REFUSED_STREAM
    };
    error.is_remote() && error.reason() == Some(reason)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn only_a_stream_above_the_last_id_of_a_goaway_was_not_delivered() {
        const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        const GOAWAY_AFTER_STREAM_1: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
        let (near, mut server) = duplex(4_096);
        let (client, connection) = h2::client::handshake(near).await.unwrap();
        let [first, second] = [(); 2].map(|()| {
            let request = http::Request::post("http://a/").body(()).unwrap();
            client.clone().send_request(request, true).unwrap().0
        });
        tokio::spawn(connection);
        server.read_exact(&mut [0; 50]).await.unwrap();
        server.write_all(&SETTINGS).await.unwrap();
        server.write_all(&GOAWAY_AFTER_STREAM_1).await.unwrap();
        assert!(was_not_delivered(&second.await.unwrap_err()));
        server.shutdown().await.unwrap();
        assert!(!was_not_delivered(&first.await.unwrap_err()));
    }
}
