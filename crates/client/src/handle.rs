//! The handle through which every service uses the shared state of its client.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Response;

use crate::call::{CallOptions, SideEffect, Target};
use crate::core::Core;
use crate::error::{Error, Outcome};
use crate::topology::Leader;
use crate::write_request::UnaryWrite;

/// Longer timeouts are capped at this, so that deadlines cannot overflow.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// Keeps a client open, and sets the timeout of calls. Background tasks hold only the [`Core`], so dropping
/// the last handle stops them.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    owner: Arc<CloseOnDrop>,
    call_timeout: Duration,
}

#[derive(Debug)]
struct CloseOnDrop(Arc<Core>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.topology.close();
    }
}

impl Handle {
    pub(crate) fn new(core: Arc<Core>, call_timeout: Duration) -> Self {
        Self {
            owner: Arc::new(CloseOnDrop(core)),
            call_timeout: call_timeout.min(CALL_TIMEOUT_MAX),
        }
    }

    pub(crate) fn with_call_timeout(&self, call_timeout: Duration) -> Self {
        Self {
            owner: Arc::clone(&self.owner),
            call_timeout: call_timeout.min(CALL_TIMEOUT_MAX),
        }
    }

    pub(crate) fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.core().topology.watch_leader()
    }

    pub(crate) async fn wait_for_leader(&self) -> Result<Leader, Error> {
        let topology = &self.core().topology;
        let mut views = topology.watch_view();
        let found = views.wait_for(|view| view.closed || view.leader_route.is_some());
        let found = match timeout(self.call_timeout, found).await {
            Ok(Ok(view)) if !view.closed => match view.denial.clone() {
                Some(message) => return Err(Error::Denied { message }),
                None => view.cached_leader.clone(),
            },
            Ok(_) => return Err(Error::closed(Outcome::NotExecuted)),
            Err(_) => None,
        };
        found.ok_or_else(|| Error::Unavailable {
            outcome: Outcome::NotExecuted,
            why: format!(
                "no leader responded within {:?}; {}",
                self.call_timeout,
                topology.describe()
            ),
        })
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.owner.0
    }

    pub(crate) fn call_timeout(&self) -> Duration {
        self.call_timeout
    }

    pub(crate) async fn write<W>(&self, write: W) -> Result<W::Answer, Error>
    where
        W: UnaryWrite<Answer: prost::Message + Default>,
    {
        self.core().request_ids.write(self.call_timeout, write).await
    }

    /// Sends a linearizable read or an idempotent change to the leader. Neither needs a request id.
    pub(crate) async fn call_leader<Req, Resp>(&self, path: &'static str, request: Req) -> Result<Resp, Error>
    where
        Req: prost::Message,
        Resp: prost::Message + Default + 'static,
    {
        let options = CallOptions::new(path, Target::Leader, SideEffect::None, self.call_timeout);
        let response: Response<Resp> = self.core().caller.call(options, &request).await?;
        Ok(response.into_inner())
    }
}
