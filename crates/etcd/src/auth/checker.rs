//! Checks etcd's tokens for the other API on the client port.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::{BoxFuture, Clock};
use quorate_replica::Replica;
use quorate_replica::machine::KvNeed;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use super::guard::{Credentials, Denied, Guard};

/// Checks a replica's requests against etcd's users. Everything is permitted while authentication is off. Cheap to clone.
#[derive(Clone)]
pub struct TokenChecker {
    replica: Replica,
    pub(crate) guard: Guard,
}

impl TokenChecker {
    /// Pass it to [`crate::routes`] as well, so that using a token on either API extends its lifetime.
    #[must_use]
    pub fn new(replica: Replica, clock: Arc<dyn Clock>, token_ttl: Duration) -> Self {
        Self {
            replica,
            guard: Guard::with(clock, token_ttl),
        }
    }

    /// Checks that the caller is logged in as any user. Most calls pass no read barrier of their own.
    ///
    /// # Errors
    /// [`Denied`] if it is not, or if no leader confirms the state before `deadline`.
    pub fn require_login(
        &self,
        metadata: &MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Denied>> {
        let credentials = Credentials::of(metadata);
        Box::pin(async move {
            self.guard
                .require_recent(&self.replica, &credentials, &KvNeed::Known, deadline)
                .await
        })
    }

    /// Checks that the caller has the root role in the current state.
    ///
    /// # Errors
    /// [`Denied`] if it does not, or if no leader confirms the state before `deadline`.
    pub fn require_root(
        &self,
        metadata: &MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Denied>> {
        let credentials = Credentials::of(metadata);
        Box::pin(async move {
            self.guard
                .require(&self.replica, &credentials, &KvNeed::Root, deadline)
                .await
        })
    }
}
