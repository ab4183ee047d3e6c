//! The program's gRPC service. A request is a random number, which selects the change and identifies the call.

use std::convert::Infallible;
use std::task::{Context, Poll};

use quorate::{Call, Table};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::{bad_transactions, tables};
use crate::clock;

/// A call that is applied twice finds its own receipt.
const RECEIPTS: Table<()> = Table::new("receipts");
pub(super) const METHOD: &str = "/simulation.Program/Change";
/// The closure of this request reads for ever.
pub(super) const ENDLESS: u64 = 0;

#[derive(Clone)]
pub(super) struct ProgramService;

impl NamedService for ProgramService {
    const NAME: &'static str = "simulation.Program";
}

impl Service<http::Request<Body>> for ProgramService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async { Ok(Grpc::new(ProstCodec::default()).unary(Change, request).await) })
    }
}

/// Responds with the transaction's position. Some calls fail instead, with the last position as the message.
struct Change;

impl UnaryService<u64> for Change {
    type Response = i64;
    type Future = BoxFuture<Response<i64>, Status>;

    fn call(&mut self, request: Request<u64>) -> Self::Future {
        Box::pin(clock::allow_blocking(async move {
            let (call, random) = (Call::of(&request)?, request.into_inner());
            call.transact(|tx| {
                if random == ENDLESS {
                    return Err(bad_transactions::read_for_ever(tx).into());
                }
                if random.is_multiple_of(2) {
                    bad_transactions::be_slow();
                }
                tx.insert(RECEIPTS, &random.to_string(), &())?;
                if random.is_multiple_of(5) {
                    return Err(Status::out_of_range(tables::count(tx)?.to_string()));
                }
                Ok(tables::change(tx, random)?)
            })
            .await
        }))
    }
}
