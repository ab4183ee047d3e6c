//! The result of a committed proposal.

use quorate_machine::Outcome;
use quorate_types::{Index, Revision};

/// A proposal that was committed and applied.
#[derive(Debug, Clone)]
pub struct ProposalResult {
    /// The state machine's result.
    pub outcome: Outcome,
    /// The metadata revision after the command.
    pub revision: Revision,
    /// The command's log index. A replica that has applied this index shows its effect.
    pub index: Index,
}
