//! Recognizes etcd's Go client, and keeps a temporary failure of its login from ending its watches.
//!
//! That client logs in whenever it reopens a stream. If the login fails with any of etcd's own errors, even
//! "no leader" or "request timed out", it closes the stream's watches for good.

use std::time::Duration;

use http::HeaderMap;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::{error, require_leader};

/// Only etcd's Go client sends this header.
pub(crate) const GO_CLIENT_HEADER: &str = "client-api-version";
/// How long a rejection is delayed. The Go client gives up after 100 attempts. When no replica has a leader,
/// the delay stretches them over ten seconds, which is how long Milvus waits for a call.
pub(crate) const REJECTION_DELAY: Duration = Duration::from_millis(100);
const LOGIN_PATH: &str = "/etcdserverpb.Auth/Authenticate";

/// A login of etcd's Go client.
#[derive(Debug, Clone, Copy)]
pub struct GoLogin {
    requires_leader: bool,
}

impl GoLogin {
    /// `None` for any other call or client.
    #[must_use]
    pub fn of(path: &str, headers: &HeaderMap) -> Option<Self> {
        (path == LOGIN_PATH && headers.contains_key(GO_CLIENT_HEADER)).then(|| Self {
            requires_leader: require_leader::is_in_headers(headers),
        })
    }

    /// Replaces a temporary error with the one after which the client repeats the login.
    pub async fn error(self, status: Status) -> Status {
        let is_temporary = if status.message() == error::no_leader().message() {
            !self.requires_leader
        } else {
            status.code() == Code::Unavailable || status.message() == error::too_many_requests().message()
        };
        if !is_temporary {
            return status;
        }
        Box::pin(sleep(REJECTION_DELAY)).await;
        error::try_another_replica()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_temporary_errors_make_the_client_repeat_its_login() {
        for (status, has_leader, is_repeated) in [
            (error::too_many_requests(), "false", true),
            (error::too_many_requests(), "true", true),
            (error::stopped(), "false", true),
            (error::no_leader(), "false", true),
            (error::no_leader(), "true", false),
            (error::auth_failed(), "false", false),
            (error::auth_not_enabled(), "false", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("hasleader", has_leader.parse().unwrap());
            assert!(GoLogin::of(LOGIN_PATH, &headers).is_none());
            headers.insert(GO_CLIENT_HEADER, "3.7".parse().unwrap());
            assert!(GoLogin::of("/etcdserverpb.KV/Put", &headers).is_none());
            let got = GoLogin::of(LOGIN_PATH, &headers)
                .unwrap()
                .error(status.clone())
                .await;
            let want = if is_repeated {
                error::try_another_replica()
            } else {
                status
            };
            assert_eq!((got.code(), got.message()), (want.code(), want.message()));
        }
    }
}
