//! The viewer's login on HTTP pages, as a browser and Prometheus send it: by basic authentication.
//!
//! That sends the password itself, so a page takes it only over TLS, or from loopback, as through a forwarded port.
//! Any other user's login is ignored, because it may be meant for a proxy in front of the replica.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use quorate_host::{Connection, Encrypted};

use crate::access::Viewer;
use crate::environment::Environment;

const CHALLENGE: &str = "Basic realm=\"Quorate\", charset=\"UTF-8\"";
const NEEDS_LOGIN: &str =
    "log in as quorate-viewer, with the password that `quorate secret password viewer` prints\n";
const NEEDS_PRIVATE_PATH: &str = "the viewer's password would travel in the clear; use https:// at the client port, or \
    forward this port to localhost, as with `ssh -L 9091:localhost:9091 HOST` or `kubectl port-forward POD 9091`\n";
const NO_LOGINS: &str = "this replica has no secret, and so no viewer's login\n";

/// Adds the extension [`Viewer`] to a request that has that login.
pub(super) async fn identify(
    State(environment): State<Arc<Environment>>,
    mut request: Request,
    next: Next,
) -> Response {
    let login = environment.logins.as_ref().zip(basic_login(request.headers()));
    if let Some(is_right) = login.and_then(|(logins, (user, password))| logins.check_viewer(&user, &password))
    {
        if !(is_right && is_private(&request)) {
            return refusal(&request);
        }
        request.extensions_mut().insert(Viewer);
    }
    next.run(request).await
}

/// Follows [`identify`], for the pages that only the viewer gets. A browser then asks for the password.
pub(super) async fn require(
    State(environment): State<Arc<Environment>>,
    request: Request,
    next: Next,
) -> Response {
    match request.extensions().get::<Viewer>() {
        Some(_) => next.run(request).await,
        None if environment.logins.is_some() => refusal(&request),
        None => (StatusCode::NOT_FOUND, NO_LOGINS).into_response(),
    }
}

/// Never asks for a password that would travel in the clear.
fn refusal(request: &Request) -> Response {
    if !is_private(request) {
        return (StatusCode::FORBIDDEN, NEEDS_PRIVATE_PATH).into_response();
    }
    let challenge = [(WWW_AUTHENTICATE, CHALLENGE)];
    (StatusCode::UNAUTHORIZED, challenge, NEEDS_LOGIN).into_response()
}

fn is_private(request: &Request) -> bool {
    let extensions = request.extensions();
    let remote = extensions.get().and_then(Connection::remote);
    let remote = remote.or_else(|| extensions.get::<SocketAddr>().copied());
    extensions.get::<Encrypted>().is_some()
        || remote.is_some_and(|remote| remote.ip().to_canonical().is_loopback())
}

fn basic_login(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let encoded = scheme.eq_ignore_ascii_case("basic").then(|| encoded.trim())?;
    let login = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
    let (user, password) = login.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_asked_for_only_over_tls_or_from_loopback() {
        for (remote, is_encrypted, want) in [
            ("127.0.0.1:1", false, StatusCode::UNAUTHORIZED),
            ("[::ffff:127.0.0.1]:1", false, StatusCode::UNAUTHORIZED),
            ("192.0.2.1:1", true, StatusCode::UNAUTHORIZED),
            ("192.0.2.1:1", false, StatusCode::FORBIDDEN),
        ] {
            let mut request = Request::default();
            request
                .extensions_mut()
                .insert(remote.parse::<SocketAddr>().unwrap());
            if is_encrypted {
                request.extensions_mut().insert(Encrypted);
            }
            let response = refusal(&request);
            assert_eq!(response.status(), want, "{remote}");
            let asks = response.headers().contains_key(WWW_AUTHENTICATE);
            assert_eq!(asks, want == StatusCode::UNAUTHORIZED, "{remote}");
        }
    }
}
