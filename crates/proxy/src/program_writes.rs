//! Ties the writes of the proxy's program to its leases. Those leases can end early, and a write that is still
//! in flight then must not overwrite what a successor has written.

use bytes::Bytes;
use http::HeaderValue;
use quorate_etcd::proxy::REQUIRED_LEASES_HEADER;
use tonic::{Code, Status};

use crate::call::CallKind;
use crate::caller::Caller;
use crate::client::Client;
use crate::grpc::Messages;
use crate::leases::ChildLeases;

/// Sends a write of keys. The only `NotFound` of such a write is "lease not found", and nothing was applied then.
pub(crate) async fn send(
    client: &Client,
    child: &ChildLeases,
    caller: &Caller,
    path: &str,
    request: Bytes,
) -> Result<Messages, Status> {
    let fence = client.shared.fence.as_ref();
    let mut leases = fence.map_or_else(|| child.required_leases(), |fence| fence.required_leases());
    loop {
        let mut caller = caller.clone();
        if !leases.is_empty() {
            let ids: Vec<String> = leases.iter().map(i64::to_string).collect();
            caller.set_header(
                REQUIRED_LEASES_HEADER,
                HeaderValue::try_from(ids.join(",")).expect("digits and commas"),
            );
        }
        let status = match client
            .upstream
            .call(&caller, CallKind::Write, path, request.clone())
            .await
        {
            Err(status) if status.code() == Code::NotFound && !leases.is_empty() => status,
            result => return result,
        };
        leases = match fence {
            Some(fence) if fence.has_released_any(&leases).await => fence.required_leases(),
            Some(_) => return Err(status),
            // The client is still connected. Without a fence it may write after its lease ends, as in etcd.
            None => Vec::new(),
        };
    }
}
