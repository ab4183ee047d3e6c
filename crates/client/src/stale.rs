//! The `StaleRoot` service: the catalog reads of Milvus' RootCoord, served by any replica.

use std::time::Duration;

use quorate_api::v1;
use quorate_types::NodeId;
use tonic::Response;

use crate::call::{CallOptions, SideEffect, Target};
use crate::error::Error;
use crate::handle::Handle;

/// The `StaleRoot` service: catalog reads from any replica. A response reflects a state that the cluster once
/// had, identified by its [`v1::ReadPosition`]. Consecutive reads may go to different replicas, so a later
/// read may see an older state. Use [`crate::Root`] for the latest state.
#[derive(Debug, Clone)]
pub struct StaleRoot {
    handle: Handle,
    target: Target,
}

/// The response to a stale read, and an estimate of how stale it is.
#[derive(Debug, Clone, PartialEq)]
pub struct Stale<T> {
    /// The response message of the read.
    pub answer: T,
    /// The time since the replica last heard from the leader; zero on the leader. It bounds the staleness
    /// while the network is healthy. `None` if the replica does not report it.
    pub leader_contact: Option<Duration>,
}

macro_rules! stale_reads {
    ($($(#[$doc:meta])* read_stale $method:ident $path:literal $request:ident $response:ident;)*) => {$(
        #[doc = concat!("[`Root::", stringify!($method), "`](crate::Root::", stringify!($method), ") from any replica.")]
        pub async fn $method(&self, request: v1::$request) -> Result<Stale<v1::$response>, Error> {
            self.read($path, request).await
        }
    )*};
}

impl StaleRoot {
    quorate_api::with_methods!(StaleRoot, stale_reads);

    pub(crate) fn new(handle: Handle) -> Self {
        let target = Target::Any;
        Self { handle, target }
    }

    /// Returns a handle that reads from this replica only.
    #[must_use]
    pub fn pinned_to(&self, node: NodeId) -> Self {
        Self {
            handle: self.handle.clone(),
            target: Target::Node(node),
        }
    }

    async fn read<Req, Resp>(&self, path: &'static str, message: Req) -> Result<Stale<Resp>, Error>
    where
        Req: prost::Message,
        Resp: prost::Message + Default + 'static,
    {
        let options = CallOptions::new(path, self.target, SideEffect::None, self.handle.call_timeout());
        let response: Response<Resp> = self.handle.core().caller.call(options, &message).await?;
        let contact = response.metadata().get("quorate-leader-contact-ms");
        let leader_contact_ms = contact.and_then(|ms| ms.to_str().ok()?.parse().ok());
        Ok(Stale {
            leader_contact: leader_contact_ms.map(Duration::from_millis),
            answer: response.into_inner(),
        })
    }
}
