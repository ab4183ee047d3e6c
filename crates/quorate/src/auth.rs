//! Applies etcd's users to the coordinator API.

use quorate_etcd::{Denied, TokenChecker};
use quorate_host::BoxFuture;
use quorate_replica::machine::KvAuthRule;
use quorate_server::{Authorizer, Rejection};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

pub(crate) struct EtcdUsers(pub(crate) TokenChecker);

impl Authorizer for EtcdUsers {
    fn require_root<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), Rejection>> {
        Box::pin(async move { self.0.require_root(metadata, deadline).await.map_err(rejection) })
    }
}

fn rejection(denied: Denied) -> Rejection {
    match denied {
        Denied::Rule(KvAuthRule::UserEmpty) => Rejection::NoToken,
        Denied::Token | Denied::Rule(KvAuthRule::OldRevision) => Rejection::InvalidToken,
        Denied::Rule(_) => Rejection::NotRoot,
        Denied::Unavailable(why) => Rejection::Unavailable(why),
    }
}
