//! The return types of gRPC handlers.

use futures_util::stream::BoxStream;
use tonic::{Response, Status};

pub(super) type RpcResult<T> = Result<Response<T>, Status>;
pub(super) type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;
