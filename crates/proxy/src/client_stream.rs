//! Runs the handler of a client's streaming gRPC call in a task, and passes its responses to the client.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc::{Sender, channel};
use tonic::Status;

use crate::caller::Caller;
use crate::client::Client;
use crate::grpc::{self, Messages};

/// The sending side of a client's stream.
pub(crate) struct ClientStream {
    pub(crate) client: Arc<Client>,
    pub(crate) caller: Caller,
    responses: Sender<Result<Bytes, Status>>,
}

impl ClientStream {
    /// Runs `serve` until it returns, the client leaves or the proxy stops. Returns its responses.
    pub(crate) fn spawn(
        client: Arc<Client>,
        caller: Caller,
        serve: impl FnOnce(Self) -> BoxFuture<'static, Result<(), Status>>,
    ) -> Messages {
        let (responses, mut queued) = channel(1);
        let (shared, requires_leader) = (Arc::clone(&client.shared), caller.requires_leader);
        let serving = serve(Self {
            client,
            caller,
            responses: responses.clone(),
        });
        shared.tasks.clone().spawn(async move {
            let replicas = &shared.upstream.cluster.replicas;
            let error = tokio::select! {
                result = serving => result.err(),
                () = responses.closed() => None,
                () = shared.stopping.cancelled() => Some(grpc::server_stopped()),
                () = replicas.cluster_lost(), if requires_leader => Some(grpc::no_leader()),
            };
            if let Some(error) = error {
                let _ = responses.send(Err(error)).await;
            }
        });
        stream::poll_fn(move |context| queued.poll_recv(context)).boxed()
    }

    /// Waits until the client can accept the response. This backpressure also slows the replica's stream.
    pub(crate) async fn send(&self, response: Bytes) -> Result<(), Status> {
        self.responses
            .send(Ok(response))
            .await
            .map_err(|_| grpc::client_gone())
    }

    pub(crate) fn count_resumption(&self) {
        self.client.shared.metrics.resumed_streams.inc();
    }
}
