//! The `Ids` service: unique ids. Ids in a lost response are skipped, never reused.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_api::v1;
use quorate_types::limits::IDS_PER_REQUEST_MAX;

use crate::call::{CallOptions, SideEffect, Target};
use crate::core::Core;
use crate::error::Error;
use crate::handle::Handle;
use crate::range_batcher::{RangeBatcher, RangeSource};
use crate::write_request::UnaryWrite;

/// How long a batched request is retried. Each caller in the batch applies its own, shorter timeout.
const BATCH_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The `Ids` service: allocates unique ids. Ids are not ordered; a later id may be smaller.
#[derive(Debug, Clone)]
pub struct Ids {
    handle: Handle,
    batcher: Arc<OnceLock<RangeBatcher>>,
}

impl Ids {
    pub(crate) fn new(handle: Handle, batcher: Arc<OnceLock<RangeBatcher>>) -> Self {
        Self { handle, batcher }
    }

    /// Allocates `count` (1 to 1,000,000) consecutive ids through the Raft log; a retry gets the same ids.
    /// [`Self::take`] is faster. Fails with [`Error::Refused`] if `count` is out of range. Fails with
    /// [`Error::Unavailable`] if the deadline expires; ids that were allocated are never reused.
    pub async fn allocate(&self, count: u64) -> Result<Range<u64>, Error> {
        let request = v1::AllocIdRequest { request: None, count };
        allocated_range(&self.handle.write(request).await?, count)
    }

    /// Allocates `count` (1 to 1,000,000) consecutive ids from the leader's memory. Concurrent calls are
    /// batched into shared requests. Fails with [`Error::Invalid`] if `count` is out of range. Fails with
    /// [`Error::Unavailable`] if the deadline expires; retrying is safe.
    pub async fn take(&self, count: u64) -> Result<Range<u64>, Error> {
        if !(1..=IDS_PER_REQUEST_MAX).contains(&count) {
            let message = format!("must be from 1 to {IDS_PER_REQUEST_MAX}, but is {count}");
            return Err(Error::invalid("count", message));
        }
        let core = self.handle.core();
        let batcher = self
            .batcher
            .get_or_init(|| RangeBatcher::start(core, || IdSource(Arc::clone(core))));
        batcher.take("AllocID", count, &self.handle).await
    }
}

fn allocated_range(response: &v1::AllocIdResponse, count: u64) -> Result<Range<u64>, Error> {
    match response.first.checked_add(response.count) {
        Some(end) if response.count == count => Ok(response.first..end),
        _ => Err(Error::protocol(format!(
            "requested {count} ids, but the cluster returned {} starting at {}",
            response.count, response.first
        ))),
    }
}

/// Allocates ids from the leader. It sends no request id, because any unused ids will do.
struct IdSource(Arc<Core>);

impl RangeSource for IdSource {
    const PER_REQUEST_MAX: u64 = IDS_PER_REQUEST_MAX;

    async fn allocate(&mut self, count: u64) -> Result<u64, Error> {
        let options = CallOptions::new(
            v1::AllocIdRequest::PATH,
            Target::Leader,
            SideEffect::None,
            BATCH_TIMEOUT,
        );
        let request = v1::AllocIdRequest { request: None, count };
        let call = self.0.caller.call(options, &request);
        Ok(allocated_range(call.await?.get_ref(), count)?.start)
    }
}
