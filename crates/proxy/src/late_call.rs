//! Finds a replica that passes its probes but does not serve calls, by sending a late call to another too.
//!
//! A slow disk or a congested link delays both copies, and therefore causes no switch.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use http::HeaderMap;
use http_body_util::Full;
use quorate_api::v1::{StatusRequest, StatusResponse};
use quorate_host::entropy;
use tokio::time::{Instant, sleep, timeout};
use tonic::body::Body;

use crate::connection::Http2Connection;
use crate::grpc;
use crate::limits::LARGE_TRANSFER_BYTES;
use crate::upstream::ReplicaConnection;

const STATUS_PATH: &str = "/quorate.v1.Cluster/Status";
const APPLY_TIME: Duration = Duration::from_millis(20);
const LATE_AFTER: Duration = Duration::from_millis(300);
/// The copy must succeed within this time, and this long before the original.
const MARGIN: Duration = Duration::from_millis(150);

/// Maintenance calls concern one replica, and password hashing is slow on purpose.
pub(crate) fn is_comparable(path: &str) -> bool {
    !path.starts_with("/etcdserverpb.Maintenance/") && !path.starts_with("/etcdserverpb.Auth/")
}

/// Waits until a call is late for another reason than the other responses on its connection.
pub(crate) async fn wait_until_late(connection: &ReplicaConnection) {
    let activity = &connection.http2.activity;
    loop {
        let before = activity.bytes_read();
        sleep(LATE_AFTER).await;
        sleep(activity.round_trip_max() * 2).await;
        if activity.bytes_read() - before < LARGE_TRANSFER_BYTES {
            return;
        }
    }
}

/// Sends a copy of a call that is safe to repeat, and sets `was_sent` if so. Drop this future when the
/// original has a response.
pub(crate) async fn compare(
    connection: &ReplicaConnection,
    path: &str,
    headers: HeaderMap,
    request: Bytes,
    was_sent: &mut bool,
) {
    let ReplicaConnection { replicas, target, .. } = connection;
    let others = replicas.start_comparison(target);
    let Some(other) = others.get(entropy::random_index(others.len())) else {
        return;
    };
    if timeout(MARGIN, log_is_applied(&other.http2, &headers)).await != Ok(Some(true)) {
        return;
    }
    *was_sent = true;
    let response = other.http2.call(path, headers, Body::new(Full::new(request)));
    let has_succeeded = matches!(
        timeout(MARGIN, response).await,
        Ok(Ok(response)) if grpc::check_status(response.headers()).is_ok()
    );
    if has_succeeded {
        sleep(MARGIN).await;
        let node = Some(other.target.node);
        replicas.update(|selector| selector.on_fault(target, "late_call", node, Instant::now()));
    }
}

/// Whether the replica promptly applies its log. If not, the disks are slow, and a copy would cost another sync.
async fn log_is_applied(http2: &Http2Connection, headers: &HeaderMap) -> Option<bool> {
    let before = status(http2, headers).await?;
    sleep(APPLY_TIME).await;
    Some(status(http2, headers).await?.applied_index >= before.last_log_index)
}

/// A closed replica needs a login for this, so it has the `headers` of the client's call.
async fn status(http2: &Http2Connection, headers: &HeaderMap) -> Option<StatusResponse> {
    let request = Body::new(Full::new(grpc::encode(&StatusRequest {})));
    let response = http2.call(STATUS_PATH, headers.clone(), request).await.ok()?;
    grpc::decode(&grpc::responses(response).next().await?.ok()?).ok()
}
