//! The services in which every method is one command or one read of the state machine. `with_methods!` lists
//! the methods of each.
//!
//! The methods pass raw bytes, so that tonic's generic server code is compiled once, not once per method.

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use futures_util::future::BoxFuture;
use prost::Message;
use prost::bytes::Bytes;
use quorate_api::{BytesCodec, decode_error_status, v1, with_methods};
use quorate_types::limits::REQUEST_BYTES_MAX;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tower::service_fn;

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::read::Read;
use crate::convert::write::Write;

type ResponseFuture = BoxFuture<'static, RpcResult<Bytes>>;

struct Method {
    path: &'static str,
    handler: fn(ServiceContext, Request<Bytes>) -> ResponseFuture,
}

macro_rules! methods {
    ($($(#[$doc:meta])* $handler:ident $method:ident $path:literal $request:ident $response:ident;)*) => {
        &[$(Method {
            path: $path,
            handler: $handler::<v1::$request, v1::$response>,
        },)*]
    };
}

const SERVICES: &[&[Method]] = &[
    with_methods!(Clients, methods),
    with_methods!(Root, methods),
    with_methods!(StaleRoot, methods),
    with_methods!(Data, methods),
    with_methods!(Fencing, methods),
    with_methods!(Garbage, methods),
    with_methods!(Query, methods),
    with_methods!(Index, methods),
    with_methods!(SegmentIndexes, methods),
];

pub(super) fn routes(router: Router, context: &ServiceContext) -> Router {
    SERVICES
        .iter()
        .copied()
        .flatten()
        .fold(router, |router, &Method { path, handler }| {
            let context = context.clone();
            let serve = move |request: http::Request<Body>| {
                let context = context.clone();
                async move {
                    let method = service_fn(move |request| handler(context.clone(), request));
                    let mut grpc = Grpc::new(BytesCodec(Ok)).max_decoding_message_size(REQUEST_BYTES_MAX);
                    Ok::<_, Infallible>(grpc.unary(method, request).await)
                }
            };
            router.route_service(path, service_fn(serve))
        })
}

fn write<Req, Resp>(context: ServiceContext, request: Request<Bytes>) -> ResponseFuture
where
    Req: Write<Response = Resp> + Message + Default + 'static,
    Resp: Message,
{
    Box::pin(async move { context.write(decoded::<Req>(request)?).await.map(encoded) })
}

fn read<Req, Resp>(context: ServiceContext, request: Request<Bytes>) -> ResponseFuture
where
    Req: Read<Response = Resp> + Message + Default + 'static,
    Resp: Message,
{
    Box::pin(async move { context.read(decoded::<Req>(request)?).await.map(encoded) })
}

fn read_stale<Req, Resp>(context: ServiceContext, request: Request<Bytes>) -> ResponseFuture
where
    Req: Read<Response = Resp> + Message + Default,
    Resp: Message,
{
    let response = decoded::<Req>(request).and_then(|request| context.read_stale(request));
    Box::pin(std::future::ready(response.map(encoded)))
}

fn decoded<Req: Message + Default>(request: Request<Bytes>) -> Result<Request<Req>, Status> {
    let (metadata, extensions, message) = request.into_parts();
    let message = Req::decode(message).map_err(decode_error_status)?;
    Ok(Request::from_parts(metadata, extensions, message))
}

fn encoded(response: Response<impl Message>) -> Response<Bytes> {
    response.map(|message| message.encode_to_vec().into())
}
