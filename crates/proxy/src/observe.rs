//! Serves an election's `Observe` stream, and reopens it when the proxy switches replicas.

use quorate_api::v3electionpb::{LeaderRequest, LeaderResponse};
use tonic::Status;

use crate::client_stream::ClientStream;
use crate::grpc;
use crate::replica_stream::ReplicaStream;

pub(crate) const OBSERVE: &str = "/v3electionpb.Election/Observe";

pub(crate) async fn serve(downstream: ClientStream, request: LeaderRequest) -> Result<(), Status> {
    let mut last = None;
    loop {
        let connection = downstream.client.upstream.connection().await;
        let mut stream = ReplicaStream::open(connection.clone(), OBSERVE, downstream.caller.headers());
        stream.send(&request);
        stream.half_close();
        let ended = loop {
            let response = match stream.next().await {
                Ok(response) => response,
                Err(ended) => break ended,
            };
            // A reopened stream repeats the current leader, so skip a leader that was already sent.
            let LeaderResponse { kv, .. } = grpc::decode(&response)?;
            let version = kv.map(|kv| (kv.key.to_vec(), kv.mod_revision));
            if version != last {
                last = version;
                downstream.send(response).await?;
            }
        };
        drop(stream);
        ended.wait_before_reopening(&connection).await?;
        downstream.count_resumption();
    }
}
