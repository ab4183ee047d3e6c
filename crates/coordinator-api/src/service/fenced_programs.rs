//! The `FencedPrograms` service: lists the programs under a fencing proxy, and whether each has a standby.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use quorate_api::v1;
use quorate_replica::FencedProgram;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::limits::{FENCED_KEY_BYTES_MAX, FENCED_KEYS_MAX, FENCED_PROGRAMS_MAX};
use crate::{deadline, status};

pub(super) struct FencedPrograms(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::fenced_programs_server::FencedPrograms for FencedPrograms {
    async fn list_fenced_programs(
        &self,
        request: Request<v1::ListFencedProgramsRequest>,
    ) -> RpcResult<v1::ListFencedProgramsResponse> {
        let deadline = deadline::for_call(request.metadata());
        self.0.require_root(request.metadata(), deadline).await?;
        let image = &self.0.image(deadline).await?;
        let mut leases = BTreeMap::<FencedProgram, Vec<i64>>::new();
        for lease in image.kv_leases().iter().map(|lease| lease.grant.lease) {
            if let Some(program) = FencedProgram::of(lease) {
                leases.entry(program).or_default().push(lease);
            }
        }
        let total = leases.len() as u64;
        let programs = leases
            .into_iter()
            .take(FENCED_PROGRAMS_MAX)
            .map(|(program, leases)| async move {
                let has_standby = self.0.replica().has_standby(leases[0], deadline).await?;
                let keys = leases.iter().flat_map(|lease| image.kv_lease_keys(*lease));
                Ok(v1::FencedProgram {
                    lease: leases[0],
                    fence_ttl_ms: program.fence_ttl().as_secs() * 1_000,
                    has_standby,
                    keys: keys
                        .take(FENCED_KEYS_MAX)
                        .map(|key| key[..key.len().min(FENCED_KEY_BYTES_MAX)].to_vec())
                        .collect(),
                })
            });
        let programs = try_join_all(programs).await.map_err(status::unavailable)?;
        Ok(Response::new(v1::ListFencedProgramsResponse { programs, total }))
    }
}
