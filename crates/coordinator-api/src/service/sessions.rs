//! The `Sessions` service: lists worker sessions, and serves the streams that keep them alive.

use std::sync::Arc;

use futures_util::stream;
use quorate_api::v1;
use quorate_host::Connection;
use tonic::{Request, Response, Streaming};

use super::handler::{ResponseStream, RpcResult};
use crate::context::ServiceContext;
use crate::convert::labels;
use crate::session::crashes::CrashDetector;
use crate::session::registry::StreamRegistry;
use crate::session::stream::AttachStream;

pub(super) struct Sessions {
    pub(super) context: ServiceContext,
    pub(super) registry: Arc<StreamRegistry>,
    pub(super) crashes: Arc<CrashDetector>,
}

#[tonic::async_trait]
impl v1::sessions_server::Sessions for Sessions {
    type AttachStream = ResponseStream<v1::AttachResponse>;

    /// Sends the response headers at once. Everything else, including errors, is sent on the stream.
    async fn attach(&self, request: Request<Streaming<v1::AttachRequest>>) -> RpcResult<Self::AttachStream> {
        let registry = Arc::clone(&self.registry);
        let connection = request.extensions().get::<Connection>().cloned();
        let process = labels::process(request.metadata());
        let stream = AttachStream::new(
            request.into_inner(),
            connection,
            process,
            self.context.clone(),
            registry,
            Arc::clone(&self.crashes),
        );
        let messages = stream::unfold(stream, |mut stream| async move {
            let message = stream.next().await?;
            Some((message, stream))
        });
        Ok(Response::new(Box::pin(messages)))
    }

    async fn list_sessions(
        &self,
        request: Request<v1::ListSessionsRequest>,
    ) -> RpcResult<v1::ListSessionsResponse> {
        self.context.read(request).await
    }
}
