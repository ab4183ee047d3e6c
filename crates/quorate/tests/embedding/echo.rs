//! A gRPC service of strings whose handler is a closure, and its client.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use quorate::Call;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::server::{Grpc, NamedService};
use tonic::{IntoRequest, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

type Handled = Result<Response<String>, Status>;

#[derive(Clone)]
pub(crate) struct Echo(Arc<dyn Fn(Request<String>) -> BoxFuture<'static, Handled> + Send + Sync>);

pub(crate) fn service<F: Future<Output = Handled> + Send + 'static>(
    handler: impl Fn(Call, String) -> F + Send + Sync + 'static,
) -> Echo {
    service_of_requests(move |request| handler(Call::of(&request).unwrap(), request.into_inner()))
}

pub(crate) fn service_of_requests<F: Future<Output = Handled> + Send + 'static>(
    handler: impl Fn(Request<String>) -> F + Send + Sync + 'static,
) -> Echo {
    Echo(Arc::new(move |request| handler(request).boxed()))
}

impl Echo {
    /// Runs the handler for each message, within the response stream.
    fn handle_each(
        self,
        request: Request<Streaming<String>>,
    ) -> stream::BoxStream<'static, Result<String, Status>> {
        let (metadata, extensions, texts) = request.into_parts();
        let responses = texts
            .and_then(move |text| self.0(Request::from_parts(metadata.clone(), extensions.clone(), text)));
        responses.map_ok(Response::into_inner).boxed()
    }
}

impl NamedService for Echo {
    const NAME: &'static str = "test.Echo";
}

impl tower::Service<http::Request<Body>> for Echo {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let handler = Arc::clone(&self.0);
        let unary = tower::service_fn(move |request: Request<String>| handler(request));
        let echo = tower::service_fn(|request: Request<Streaming<String>>| {
            std::future::ready(Ok(Response::new(request.into_inner())))
        });
        let mut grpc = Grpc::new(ProstCodec::<String, String>::default());
        if request.uri().path().ends_with("/Stream") {
            Box::pin(async move { Ok(grpc.streaming(echo, request).await) })
        } else if request.uri().path().ends_with("/Each") {
            let service = self.clone();
            let each = tower::service_fn(move |request| {
                std::future::ready(Ok(Response::new(service.clone().handle_each(request))))
            });
            Box::pin(async move { Ok(grpc.streaming(each, request).await) })
        } else {
            Box::pin(async move { Ok(grpc.unary(unary, request).await) })
        }
    }
}

pub(crate) async fn call(
    channel: impl GrpcService<Body, ResponseBody = Body>,
    request: impl IntoRequest<String>,
) -> Result<String, Status> {
    let mut grpc = tonic::client::Grpc::new(channel);
    assert!(grpc.ready().await.is_ok());
    let response = grpc.unary(
        request.into_request(),
        "/test.Echo/Unary".parse().unwrap(),
        ProstCodec::default(),
    );
    Ok(response.await?.into_inner())
}

/// Sends one message on a stream that stays open.
pub(crate) async fn open_stream(
    channel: impl GrpcService<Body, ResponseBody = Body>,
    text: &str,
) -> Streaming<String> {
    let mut grpc = tonic::client::Grpc::new(channel);
    assert!(grpc.ready().await.is_ok());
    let request = Request::new(stream::iter([text.to_owned()]).chain(stream::pending()));
    let response = grpc.streaming(
        request,
        "/test.Echo/Stream".parse().unwrap(),
        ProstCodec::default(),
    );
    response.await.unwrap().into_inner()
}

/// Streams the handler's responses to `texts`.
pub(crate) async fn call_each(
    channel: impl GrpcService<Body, ResponseBody = Body>,
    texts: &[&str],
) -> Streaming<String> {
    let mut grpc = tonic::client::Grpc::new(channel);
    assert!(grpc.ready().await.is_ok());
    let request = Request::new(stream::iter(Vec::from_iter(
        texts.iter().map(ToString::to_string),
    )));
    let response = grpc.streaming(request, "/test.Echo/Each".parse().unwrap(), ProstCodec::default());
    response.await.unwrap().into_inner()
}
