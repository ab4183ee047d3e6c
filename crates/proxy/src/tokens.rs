//! Keeps the clients' tokens valid at every replica.
//!
//! Using a token extends its lifetime only at the replica that saw it, so an old token would fail after the
//! proxy switches to another replica. The proxy therefore exchanges each token for a new one, for as long as
//! the client uses it or has a stream open with it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::HeaderValue;
use parking_lot::{Mutex, MutexGuard};
use quorate_etcd::proxy::{RENEW_TOKEN_PATH, TOKEN_HEADER, TOKEN_TTL_MS_HEADER};
use tokio::time::sleep;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::caller::{Caller, RenewedToken};
use crate::grpc;
use crate::limits::{TOKEN_BYTES_MAX, TOKENS_MAX};
use crate::upstream::Upstream;

const RENEWALS_PER_TTL: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The delay between attempts while authentication is off.
const AUTH_OFF_RETRY_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct TokenRenewer {
    upstream: Arc<Upstream>,
    /// Keyed by the token that the client sends.
    tokens: Mutex<HashMap<HeaderValue, Arc<RenewedToken>>>,
}

impl TokenRenewer {
    pub(crate) fn new(upstream: Arc<Upstream>) -> Self {
        Self {
            upstream,
            tokens: Mutex::default(),
        }
    }

    fn tokens(&self) -> MutexGuard<'_, HashMap<HeaderValue, Arc<RenewedToken>>> {
        self.tokens.lock()
    }

    /// The token to send in place of the client's. The first call for a token starts its renewals.
    pub(crate) fn renewed(self: &Arc<Self>, original: &HeaderValue) -> Option<Arc<RenewedToken>> {
        let mut tokens = self.tokens();
        if let Some(token) = tokens.get(original) {
            return Some(Arc::clone(token));
        }
        if tokens.len() >= TOKENS_MAX || original.len() > TOKEN_BYTES_MAX {
            return None;
        }
        // Copy the header, because it would keep the connection's read buffer alive.
        let original = HeaderValue::from_bytes(original.as_bytes()).ok()?;
        let token = Arc::new(RenewedToken::new(original.clone()));
        tokens.insert(original.clone(), Arc::clone(&token));
        let (this, renewed) = (Arc::clone(self), Arc::clone(&token));
        let generation = self.upstream.cluster.replicas.generation();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = this.upstream.cluster.replicas.generation_ended(generation) => {}
                () = this.keep_renewing(&renewed) => {}
            }
            this.tokens().remove(&original);
        });
        Some(token)
    }

    /// Renews a token until it is invalid, or has not been used for its lifetime.
    async fn keep_renewing(&self, token: &Arc<RenewedToken>) {
        'renew: loop {
            token.was_used.store(false, Ordering::Relaxed);
            let interval = match self.renew(token).await {
                Ok(Some(ttl)) => ttl / RENEWALS_PER_TTL,
                Ok(None) => AUTH_OFF_RETRY_DELAY,
                Err(status) if status.code() == Code::Unavailable => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(_) => return,
            };
            for _ in 0..RENEWALS_PER_TTL {
                sleep(interval.max(RETRY_DELAY)).await;
                // The table and this task hold two references. Calls and streams hold the others.
                if token.was_used.load(Ordering::Relaxed) || Arc::strong_count(token) > 2 {
                    continue 'renew;
                }
            }
            return;
        }
    }

    /// Exchanges the token for a new token. Returns its lifetime, or `None` if the replica issued no token.
    async fn renew(&self, token: &RenewedToken) -> Result<Option<Duration>, Status> {
        let connection = self.upstream.connection().await;
        let headers = Caller::with_token(token.get()).headers();
        let response = tokio::select! {
            response = connection.http2.call(RENEW_TOKEN_PATH, headers, Body::empty()) => response?,
            () = connection.wait_for_switch() => return Err(grpc::timed_out()),
        };
        let headers = response.headers();
        grpc::check_status(headers)?;
        let renewed = || {
            let ttl_ms = headers.get(TOKEN_TTL_MS_HEADER)?.to_str().ok()?.parse().ok()?;
            token.set(HeaderValue::from_bytes(headers.get(TOKEN_HEADER)?.as_bytes()).ok()?);
            Some(Duration::from_millis(ttl_ms))
        };
        Ok(renewed())
    }
}
