//! The server of the benchmark in `benches/scheduler/counters`. Its one method increments the counter that the
//! request names. The messages are protobuf's `StringValue` and `UInt64Value`, so it needs no generated code.

use std::convert::Infallible;
use std::task::{Context, Poll};

use quorate::{Call, Table};
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

const COUNTERS: Table<u64> = Table::new("counters");

quorate::use_allocator!();

fn main() {
    quorate::Program::main(|builder| builder.leader_service(Counter))
}

async fn increment(request: Request<String>) -> Result<Response<u64>, Status> {
    let (call, name) = (Call::of(&request)?, request.into_inner());
    call.transact(|tx| {
        let count = tx.get(COUNTERS, &name)?.unwrap_or(0) + 1;
        tx.put(COUNTERS, &name, &count);
        Ok(count)
    })
    .await
}

#[derive(Clone)]
struct Counter;

impl NamedService for Counter {
    const NAME: &'static str = "bench.Counter";
}

impl tower::Service<http::Request<Body>> for Counter {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = tonic::codegen::BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let mut grpc = Grpc::new(ProstCodec::default());
        Box::pin(async move { Ok(grpc.unary(tower::service_fn(increment), request).await) })
    }
}
