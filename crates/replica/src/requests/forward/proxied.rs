//! Forwards a write under a request id that a proxy chose, so that the proxy can resend it through another
//! replica.

use quorate_machine::{Command, Outcome, Rejection, RequestId};
use tokio::time::Instant;

use super::Forwarder;
use super::retry::Action;
use crate::base::unavailable::Unavailable;

impl Forwarder {
    /// Commits `command` under `request`, and registers the id's client if the state machine does not know
    /// it. The outcome is [`Rejection::ClientUnknown`] if the client was evicted.
    pub(crate) async fn propose_proxied(
        &self,
        command: &Command,
        request: RequestId,
        deadline: Instant,
    ) -> Result<Outcome, Unavailable> {
        let entry = self.encode(command, Some(request));
        let _permit = self.admission.admit(entry.len())?;
        let (mut entry, mut is_registered) = (Some(entry), false);
        let client = request.client;
        loop {
            match self
                .send_with_retries(command, &|| Some(request), entry.take(), &mut false, deadline)
                .await
            {
                Action::Respond { index, outcome } => {
                    return self.await_applied(index, outcome, request, deadline).await;
                }
                Action::GiveUp(why) => return Err(why),
                Action::NewRequestId | Action::Retry if is_registered => {
                    return Ok(Err(Rejection::ClientUnknown { client }));
                }
                Action::NewRequestId | Action::Retry => is_registered = true,
            }
            // An evicted client cannot register again, so this never revives an id whose cached results were
            // discarded.
            let register = Command::RegisterClient { client };
            match self
                .send_with_retries(&register, &|| None, None, &mut false, deadline)
                .await
            {
                Action::Respond {
                    outcome: Some(Err(rejection)),
                    ..
                } => return Ok(Err(rejection)),
                Action::GiveUp(why) => return Err(why),
                Action::Respond { .. } | Action::NewRequestId | Action::Retry => {}
            }
        }
    }
}
