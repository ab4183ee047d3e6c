//! Writes that only the leader of one term can commit.
//!
//! They bypass the proposer, which holds its batch across elections. An entry of term T is committed before
//! the first entry of any later leader, or never, so that leader has seen it by the time it serves.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use quorate_host::BoxFuture;
use quorate_machine::Command;
use quorate_types::Term;
use quorate_types::limits::COMMAND_BYTES_MAX;
use tokio::time::{Instant, sleep, timeout_at};

use super::components::Components;
use super::handle::Replica;
use crate::base::proposal_result::ProposalResult;
use crate::base::unavailable::Unavailable;
use crate::consensus::SubmitOutcome;

/// Raft rejects writes during a leadership transfer, and while no majority responds. The term may outlast both.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

impl Replica {
    /// Like [`Self::propose`], but the command is appended in `term` or not at all. One that `frees_space` is
    /// accepted near the memory limit, even if it also adds a little.
    #[doc(hidden)]
    pub fn propose_in_term<'a>(
        &'a self,
        command: &'a Command,
        term: Term,
        frees_space: bool,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<ProposalResult, Unavailable>> {
        Box::pin(async move {
            let components = self.components()?;
            components.restored.wait_for_ids(deadline).await?;
            if !frees_space {
                self.inner.memory.admit(command, None)?;
            }
            let entry = command.encode(components.proposer.now_ms(), None);
            if entry.len() > COMMAND_BYTES_MAX {
                return Err(Unavailable::TooLarge { bytes: entry.len() });
            }
            let _permit = components.proposer.admission.admit(entry.len())?;
            let (started, mut isolated) = (Instant::now(), components.consensus.isolated.clone());
            let decided = tokio::select! {
                biased;
                Ok(_) = isolated.wait_for(|isolated| *isolated) => Err(Unavailable::OutcomeUnknown),
                decided = timeout_at(deadline, commit(components, term, entry)) => {
                    decided.unwrap_or(Err(Unavailable::OutcomeUnknown))
                }
            };
            self.inner.metrics.record_proposal(started.elapsed(), &decided);
            decided
        })
    }
}

async fn commit(components: &Components, term: Term, entry: Bytes) -> Result<ProposalResult, Unavailable> {
    let mut results = loop {
        match components.consensus.submit_in_term(term, entry.clone()).await {
            SubmitOutcome::Appended(results) => break results,
            SubmitOutcome::Stopped => return Err(Unavailable::Stopped),
            SubmitOutcome::NotLeader | SubmitOutcome::NoQuorum => {
                let leadership = components.leadership.borrow();
                if !leadership.is_me || leadership.term != term {
                    return Err(Unavailable::not_leader(&leadership));
                }
            }
        }
        sleep(RETRY_INTERVAL).await;
    };
    let applied = results.next().await.and_then(|mut ready| ready.pop()?);
    let applied = applied.ok_or(Unavailable::OutcomeUnknown)?;
    Ok(ProposalResult {
        outcome: applied.outcome.expect("the entry of a command has an outcome"),
        revision: applied.revision,
        index: applied.index,
    })
}
