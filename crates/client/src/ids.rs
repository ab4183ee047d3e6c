//! Ids that the cluster never gives twice.
//!
//! Promises: [`Ids::take`] is for everybody. Callers of one client share requests ([`crate::counter`]), which the leader answers out of its
//! memory; what got no answer is asked for again, and ids that were on their way are lost. [`Ids::allocate`] is a write, for who
//! wants none to be lost. Left out on purpose: order. A later id may be smaller.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_types::limits::IDS_PER_REQUEST_MAX;

use crate::call::{Effect, Plan, Target};
use crate::client::Client;
use crate::core::Core;
use crate::counter::{Counter, Giver};
use crate::error::Error;
use crate::numbered::Unary;

/// How long a request that callers share is tried. Each of them waits for as long as it likes.
const SHARED_PATIENCE: Duration = Duration::from_secs(3_600);

/// The `Ids` service: allocates unique ids. Ids are not ordered; a later id may be smaller.
#[derive(Debug, Clone)]
pub struct Ids {
    client: Client,
}

impl Ids {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Allocates `count` (1 to 1,000,000) consecutive ids through the log, so that retries do not waste ids.
    /// [`Self::take`] is faster.
    ///
    /// # Errors
    /// [`Error::Refused`] if `count` is out of range. [`Error::Unavailable`] if the deadline expires; any ids
    /// that were allocated are skipped and never reused.
    pub async fn allocate(&self, count: u64) -> Result<Range<u64>, Error> {
        let request = v1::AllocIdRequest { request: None, count };
        given(&self.client.write(request).await?, count)
    }

    /// Allocates `count` (1 to 1,000,000) consecutive ids from the leader's memory. Concurrent calls are
    /// batched into shared requests.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `count` is out of range. [`Error::Unavailable`] if the deadline expires;
    /// retrying is safe.
    pub async fn take(&self, count: u64) -> Result<Range<u64>, Error> {
        if !(1..=IDS_PER_REQUEST_MAX).contains(&count) {
            let range = format!("must be from 1 to {IDS_PER_REQUEST_MAX}, but is {count}");
            return Err(Error::invalid("count", range));
        }
        let core = self.client.core();
        let counter = core
            .ids
            .get_or_init(|| Counter::start(core, || Asking(Arc::clone(core))));
        counter.take("AllocID", count, &self.client).await
    }
}

fn given(answer: &v1::AllocIdResponse, count: u64) -> Result<Range<u64>, Error> {
    match answer.first.checked_add(answer.count) {
        Some(end) if answer.count == count => Ok(answer.first..end),
        _ => Err(Error::protocol(format!(
            "requested {count} ids, but the cluster returned {} starting at {}",
            answer.count, answer.first
        ))),
    }
}

/// Asks whoever leads, without a number: other ids do as well.
struct Asking(Arc<Core>);

impl Giver for Asking {
    const MAX: u64 = IDS_PER_REQUEST_MAX;

    async fn get(&mut self, count: u64) -> Result<u64, Error> {
        let plan = Plan::new(
            v1::AllocIdRequest::PATH,
            Target::Leader,
            Effect::None,
            SHARED_PATIENCE,
        );
        let request = v1::AllocIdRequest { request: None, count };
        let call = self.0.call(plan, &request);
        Ok(given(call.await?.get_ref(), count)?.start)
    }
}
