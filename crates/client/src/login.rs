//! Stores the client's authentication token, and logs in to get a new one.
//!
//! This serves stored users, and a built-in login with the user's own TLS or with `http://`. Any other built-in login
//! is part of the TLS handshake. A client sends its password only after a replica has asked for it. So credentials cost
//! nothing while authentication is off, and calls that need no login work without a leader.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_api::etcdserverpb::AuthenticateRequest;
use quorate_api::v1::error_detail::Kind;
use quorate_api::{status_with_detail, v1};
use quorate_host::entropy;
use tokio::time::Instant;
use tonic::codegen::http::HeaderValue;
use tonic::{Code, Status};

use crate::credentials::Credentials;
use crate::timers::{LOGIN_PAUSE, LOGIN_PAUSE_MAX, jittered};

/// The delay before a call that waits for a new password is resent, and so rereads the file.
const REREAD_AFTER_MS: u32 = 250;

/// How a client proves who it is.
#[derive(Debug, Clone)]
pub(crate) enum Authentication {
    None,
    /// It sends its password for a token, and the token with each request.
    Token(Arc<Login>),
    /// The TLS handshake logs each connection in, with the password of that moment.
    Handshake(Arc<Credentials>),
}

#[derive(Debug)]
pub(crate) struct Login {
    token: Mutex<Option<HeaderValue>>,
    /// Locked during a login, so that concurrent calls share one login.
    state: tokio::sync::Mutex<State>,
}

#[derive(Debug)]
struct State {
    credentials: Credentials,
    /// A rejected password is not sent again before this time, because each try costs the replica a hash.
    paused_until: Option<Instant>,
    /// The last pause, or zero after a login.
    pause: Duration,
}

// Keeps `Client` usable in `catch_unwind`. Tokio's mutex guards values that are valid in any combination, so a
// panic cannot leave them half changed.
impl std::panic::RefUnwindSafe for Login {}

impl Login {
    pub(crate) fn new(credentials: Credentials) -> Self {
        Self {
            token: Mutex::new(None),
            state: tokio::sync::Mutex::new(State::new(credentials)),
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

    /// Logs in to replace the rejected token `sent`, unless another call already has. Returns the status that
    /// the caller's retry loop should see: a retryable status, or a final one if no retry can help.
    pub(crate) async fn renew(
        &self,
        sent: Option<HeaderValue>,
        authenticate: impl Fn(AuthenticateRequest) -> BoxFuture<'static, Result<String, Status>>,
    ) -> Status {
        let mut state = self.state.lock().await;
        if self.token() != sent {
            return retry_status();
        }
        let has_logged_in = sent.is_some();
        // The cluster has usually rejected the token because it has the file's new password now.
        let mut changed = state.credentials.clone();
        if has_logged_in
            && state.paused_until.is_none()
            && changed.reload()
            && let Ok(token) = authenticate(changed.request()).await
            && let Ok(token) = HeaderValue::from_str(&token)
        {
            *state = State::new(changed);
            self.store(token);
            return retry_status();
        }
        while state.has_password_to_try() {
            let response = authenticate(state.credentials.request()).await;
            match response.map(|token| HeaderValue::from_str(&token)) {
                Ok(Ok(token)) => {
                    self.store(token);
                    state.pause = Duration::ZERO;
                    return retry_status();
                }
                Ok(Err(_)) => return redirect_status("the token is malformed"),
                Err(status) if is_wrong_password(&status) => state.on_rejected(has_logged_in),
                Err(status) => return redirect_status(status.message()),
            }
        }
        state.rejection_status(has_logged_in)
    }

    pub(crate) async fn has_file(&self) -> bool {
        self.state.lock().await.credentials.can_reload()
    }

    /// The credentials with the file's password, if the client has logged in with another.
    pub(crate) async fn changed_credentials(&self) -> Option<Credentials> {
        let mut credentials = self.state.lock().await.credentials.clone();
        (self.token().is_some() && credentials.reload()).then_some(credentials)
    }

    /// Takes `credentials`, and the `token` that the cluster has issued for them.
    pub(crate) async fn switch_to(&self, credentials: Credentials, token: HeaderValue) {
        *self.state.lock().await = State::new(credentials);
        self.store(token);
    }

    fn store(&self, mut token: HeaderValue) {
        token.set_sensitive(true);
        *self.stored_token() = Some(token);
    }

    fn stored_token(&self) -> MutexGuard<'_, Option<HeaderValue>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            paused_until: None,
            pause: Duration::ZERO,
        }
    }

    /// Gives up the password only after a rejection, so that an operator can update the file before the cluster.
    fn has_password_to_try(&mut self) -> bool {
        self.paused_until
            .take_if(|end| self.credentials.reload() || Instant::now() >= *end);
        self.paused_until.is_none()
    }

    /// The pause does not grow at startup, where a program may be waiting for its user to be added.
    fn on_rejected(&mut self, has_logged_in: bool) {
        self.pause = if has_logged_in {
            tracing::warn!(user = self.credentials.name, "the cluster rejects the password");
            (self.pause * 2).clamp(LOGIN_PAUSE, LOGIN_PAUSE_MAX)
        } else {
            LOGIN_PAUSE
        };
        self.paused_until = Some(Instant::now() + jittered(self.pause, entropy::random_fraction()));
    }

    /// Final without a file, because only a restart can then give the program another password.
    fn rejection_status(&self, has_logged_in: bool) -> Status {
        match has_logged_in && self.credentials.can_reload() {
            true => waiting_status(self.credentials.rejection()),
            false => denied_status(self.credentials.rejection()),
        }
    }
}

/// A status that makes the retry loop wait for a new password.
pub(crate) fn waiting_status(message: String) -> Status {
    let kind = Kind::Overloaded(v1::Overloaded {
        retry_after_ms: REREAD_AFTER_MS,
    });
    status_with_detail(Code::Unavailable, message, kind)
}

/// A status that ends the retry loop.
pub(crate) fn denied_status(message: String) -> Status {
    status_with_detail(
        Code::Unauthenticated,
        message,
        Kind::Refused(v1::Refused::default()),
    )
}

/// For a user without a password, the message starts with "auth: ".
fn is_wrong_password(status: &Status) -> bool {
    status.code() == Code::InvalidArgument || status.message().starts_with("auth: ")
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

#[cfg(test)]
#[path = "login_tests.rs"]
mod tests;
