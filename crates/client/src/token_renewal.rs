//! Exchanges the token for a new one before it expires.
//!
//! A use extends a token only at one replica. So an old token would need a login, and a password hash, in a failover.
//! For the same reason, a token that a change of password has made invalid is replaced by a login here, and so is
//! one that the last step of a rotation of the secret will revoke.

use std::future::{pending, poll_fn};
use std::time::Duration;

use quorate_host::entropy;
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderValue, Request};

use crate::call::{AttemptResult, Router, Target};
use crate::credentials::Credentials;
use crate::login::{Authentication, Login};
use crate::timers::{LOGIN_PAUSE, TIMEOUT, jittered};
use crate::topology::{Topology, wait_until_closed};

const RENEWALS_PER_TTL: u32 = 3;

/// Runs until the client is closed.
pub(crate) async fn keep_token_fresh(topology: &Topology) {
    let Authentication::Token(login) = &topology.authentication else {
        return;
    };
    let renewing = async {
        let mut pause = LOGIN_PAUSE;
        loop {
            sleep(jittered(pause, entropy::random_fraction())).await;
            let Some(old) = login.token() else { continue };
            pause = pause.min(TIMEOUT);
            if let Ok(Some((new, ttl))) = timeout(TIMEOUT, exchange(topology, login, &old)).await {
                login.replace_token(&old, new);
                pause = ttl / RENEWALS_PER_TTL;
            }
        }
    };
    let mut views = topology.watch_view();
    tokio::select! {
        biased;
        () = wait_until_closed(&mut views) => {}
        () = renewing => {}
        () = Box::pin(follow_password_file(topology, login)) => {}
    }
}

/// Never returns. Until the cluster accepts the file's password, the client keeps its old one and its token.
async fn follow_password_file(topology: &Topology, login: &Login) {
    if !login.has_file().await {
        return pending().await;
    }
    loop {
        sleep(jittered(LOGIN_PAUSE, entropy::random_fraction())).await;
        let (Some(credentials), Some(old)) = (login.changed_credentials().await, login.token()) else {
            continue;
        };
        if !credentials.is_built_in() {
            // A try of the password would cost a hash. The exchange logs in once the cluster rejects the token.
            let _ = timeout(TIMEOUT, exchange(topology, login, &old)).await;
        } else if let Ok(Some(token)) = timeout(TIMEOUT, request_token(topology, &credentials)).await {
            login.switch_to(credentials, token).await;
        }
    }
}

async fn request_token(topology: &Topology, credentials: &Credentials) -> Option<HeaderValue> {
    let mut router = Router::new(topology, Target::Leader).safe_to_resend();
    let route = router.next_route().await?;
    let logging_in = Box::pin(route.transport.clone().request_token(credentials.request()));
    match router.run_attempt(&route, logging_in).await {
        AttemptResult::Completed(token) => HeaderValue::from_str(&token.ok()?).ok(),
        AttemptResult::Superseded | AttemptResult::Closed => None,
    }
}

/// The call has no messages: the new token and its TTL are headers.
async fn exchange(topology: &Topology, login: &Login, old: &HeaderValue) -> Option<(HeaderValue, Duration)> {
    let mut router = Router::new(topology, Target::Leader).safe_to_resend();
    let route = router.next_route().await?;
    let mut transport = route.transport.clone();
    let request = Request::post("/quorate.proxy.v1.Proxy/RenewToken")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let request = request.body(Body::empty()).ok()?;
    poll_fn(|context| transport.poll_ready(context)).await.ok()?;
    let response = transport.call(request).await.ok()?;
    if response
        .headers()
        .get("grpc-status")
        .is_some_and(|code| code == "16")
    {
        // A new leader ends this login, which would block those of the calls.
        let logging_in = Box::pin(transport.log_in(login, Some(old.clone())));
        router.run_attempt(&route, logging_in).await;
        return None;
    }
    let ttl_ms = response.headers().get("quorate-token-ttl-ms")?.to_str().ok()?;
    let token = HeaderValue::from_bytes(response.headers().get("quorate-token")?.as_bytes()).ok()?;
    Some((token, Duration::from_millis(ttl_ms.parse().ok()?)))
}
