//! The `Paths` service: responds to a client's probes, and records which connections are being replaced.

use std::sync::Arc;

use quorate_api::v1;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::session::crashes::CrashDetector;

pub(super) struct Paths(pub(super) Arc<CrashDetector>);

#[tonic::async_trait]
impl v1::paths_server::Paths for Paths {
    async fn probe(&self, request: Request<v1::ProbePathRequest>) -> RpcResult<v1::ProbePathResponse> {
        let probe = request.into_inner();
        if probe.replaces != 0 {
            self.0.on_replacement_announced(probe.replaces);
        }
        let response = v1::ProbePathResponse {
            padding: probe.padding,
        };
        Ok(Response::new(response))
    }
}
