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
    pub fn propose_in_term<'a>(
        &'a self,
        command: &'a Command,
        term: Term,
        frees_space: bool,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<ProposalResult, Unavailable>> {
        Box::pin(async move {
            let decided = self
                .write_in_term(command, term, frees_space, deadline, None)
                .await?;
            Ok(decided.expect("a write without an order is submitted until Raft takes it"))
        })
    }

    /// Like [`Self::propose_in_term`], for commands whose order matters. `until_queued` is dropped once no later
    /// command can overtake this one. Returns `None` if Raft takes no entries just now, although the term goes on.
    pub fn propose_once_in_term<'a>(
        &'a self,
        command: &'a Command,
        term: Term,
        frees_space: bool,
        deadline: Instant,
        until_queued: Box<dyn Send>,
    ) -> BoxFuture<'a, Result<Option<ProposalResult>, Unavailable>> {
        Box::pin(self.write_in_term(command, term, frees_space, deadline, Some(until_queued)))
    }

    /// Whether the membership has a voter that could lead a later term instead of this replica.
    #[must_use]
    pub fn has_other_voter(&self) -> bool {
        self.components()
            .is_ok_and(|components| components.consensus.has_other_voter())
    }

    async fn write_in_term(
        &self,
        command: &Command,
        term: Term,
        frees_space: bool,
        deadline: Instant,
        until_queued: Option<Box<dyn Send>>,
    ) -> Result<Option<ProposalResult>, Unavailable> {
        let components = self.components()?;
        if !components.applied_state.can_serve() {
            return Err(Unavailable::not_leader(&components.leadership.borrow()));
        }
        if let Some(refusal) = components.proposer.check_feature_level(command, deadline).await? {
            return Ok(Some(refusal));
        }
        if !frees_space {
            components.proposer.check_alarms(command, None)?;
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
            decided = timeout_at(deadline, commit(components, term, entry, until_queued)) => {
                decided.unwrap_or(Err(Unavailable::OutcomeUnknown))
            }
        };
        let Some(decided) = decided.transpose() else {
            return Ok(None);
        };
        self.inner.metrics.record_proposal(started.elapsed(), &decided);
        decided.map(Some)
    }
}

async fn commit(
    components: &Components,
    term: Term,
    entry: Bytes,
    mut until_queued: Option<Box<dyn Send>>,
) -> Result<Option<ProposalResult>, Unavailable> {
    let is_ordered = until_queued.is_some();
    let mut results = loop {
        match components
            .consensus
            .submit_in_term(term, entry.clone(), until_queued.take())
            .await
        {
            SubmitOutcome::Appended(results) => break results,
            SubmitOutcome::Stopped => return Err(Unavailable::Stopped),
            SubmitOutcome::NotLeader | SubmitOutcome::NoQuorum => {
                let leadership = components.leadership.borrow();
                if !leadership.is_me || leadership.term != term {
                    return Err(Unavailable::not_leader(&leadership));
                }
            }
        }
        if is_ordered {
            return Ok(None);
        }
        sleep(RETRY_INTERVAL).await;
    };
    let applied = results.next().await.and_then(|mut ready| ready.pop()?);
    let applied = applied.ok_or(Unavailable::OutcomeUnknown)?;
    Ok(Some(ProposalResult {
        outcome: applied.outcome.expect("the entry of a command has an outcome"),
        revision: applied.revision,
        index: applied.index,
    }))
}
