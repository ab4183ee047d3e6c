//! Stores the client's authentication token, and logs in to get a new one.
//!
//! A client logs in only after a replica has asked for it. So credentials cost nothing while authentication
//! is off, and calls that need no login work without a leader.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_api::etcdserverpb::AuthenticateRequest;
use quorate_api::v1::error_detail::Kind;
use quorate_api::{status_with_detail, v1};
use tokio::time::Instant;
use tonic::codegen::http::HeaderValue;
use tonic::{Code, Status};

use crate::credentials::Credentials;

/// A rejected password is not sent again for this long, because each try costs the replica a password hash.
const REJECTION_CACHE_TTL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Login {
    credentials: Mutex<Credentials>,
    token: Mutex<Option<HeaderValue>>,
    /// The latest rejection. Locked during a login, so that concurrent calls share one login.
    rejection: tokio::sync::Mutex<Option<(Instant, Status)>>,
}

// Keeps `Client` usable in `catch_unwind`. Tokio's mutex guards one value that is replaced as a whole, so a
// panic cannot leave it half changed.
impl std::panic::RefUnwindSafe for Login {}

impl Login {
    pub(crate) fn new(credentials: Credentials) -> Self {
        Self {
            credentials: Mutex::new(credentials),
            token: Mutex::new(None),
            rejection: tokio::sync::Mutex::new(None),
        }
    }

    pub(crate) fn token(&self) -> Option<HeaderValue> {
        self.stored_token().clone()
    }

    /// Does nothing if a login has replaced `old` meanwhile.
    pub(crate) fn replace_token(&self, old: &HeaderValue, mut new: HeaderValue) {
        new.set_sensitive(true);
        if let Some(stored) = self.stored_token().as_mut().filter(|stored| **stored == *old) {
            *stored = new;
        }
    }

    fn request(&self) -> AuthenticateRequest {
        let credentials = self.credentials();
        AuthenticateRequest {
            name: credentials.name.clone(),
            password: credentials.password.clone(),
        }
    }

    /// Logs in to replace the rejected token `sent`, unless another call already has. Returns the status that
    /// the caller's retry loop should see: a retryable status, or a final one if the password is wrong.
    pub(crate) async fn renew(
        &self,
        sent: Option<HeaderValue>,
        authenticate: impl FnOnce(AuthenticateRequest) -> BoxFuture<'static, Result<String, Status>>,
    ) -> Status {
        let mut rejection = self.rejection.lock().await;
        if self.token() != sent {
            return retry_status();
        }
        if let Some((at, status)) = &*rejection
            && at.elapsed() < REJECTION_CACHE_TTL
        {
            return status.clone();
        }
        let response = authenticate(self.request()).await;
        match response.map(|token| HeaderValue::from_str(&token)) {
            Ok(Ok(mut token)) => {
                token.set_sensitive(true);
                *self.stored_token() = Some(token);
                retry_status()
            }
            Ok(Err(_)) => redirect_status("the token is malformed"),
            // A wrong password is `InvalidArgument`. For a user without a password, the message starts with
            // "auth: ".
            Err(status)
                if status.code() == Code::InvalidArgument || status.message().starts_with("auth: ") =>
            {
                // Reload the password file only after a rejection, so that an operator can update the file
                // before changing the password in the cluster.
                if self.credentials().reload() {
                    return retry_status();
                }
                let message = format!(
                    "cannot log in as {:?}: wrong user name or password",
                    self.credentials().name
                );
                let status = status_with_detail(
                    Code::Unauthenticated,
                    message,
                    Kind::Refused(v1::Refused::default()),
                );
                *rejection = Some((Instant::now(), status.clone()));
                status
            }
            Err(status) => redirect_status(status.message()),
        }
    }

    fn credentials(&self) -> MutexGuard<'_, Credentials> {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stored_token(&self) -> MutexGuard<'_, Option<HeaderValue>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A status that makes the retry loop send the request to the same replica again.
fn retry_status() -> Status {
    let kind = Kind::Overloaded(v1::Overloaded::default());
    status_with_detail(Code::Unavailable, "the request needed a new token", kind)
}

/// A status that makes the retry loop send the request to another replica.
fn redirect_status(why: &str) -> Status {
    let kind = Kind::NotLeader(v1::NotLeader::default());
    status_with_detail(Code::Unavailable, format!("cannot log in: {why}"), kind)
}
