//! Lets `etcdctl snapshot save` work without a leader at a replica whose memory may hold the last copy of the data.

use axum::extract::Request;
use quorate_replica::Replica;

const PATHS: [&str; 2] = [
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Maintenance/Snapshot",
];

/// Marks a request whose credentials are checked against the local state.
#[derive(Clone, Copy)]
struct Rescue;

pub(crate) async fn mark_if_needed(replica: &Replica, request: &mut Request) {
    if PATHS.contains(&request.uri().path()) && replica.needs_rescue().await {
        request.extensions_mut().insert(Rescue);
    }
}

pub(crate) fn is_marked(extensions: &http::Extensions) -> bool {
    extensions.get::<Rescue>().is_some()
}
