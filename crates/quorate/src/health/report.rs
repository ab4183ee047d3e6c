//! What a replica reports to the others about its program.

use prost::Message;
use quorate_machine::StateImage;

use super::state::State;

/// Replicas of different versions exchange this message: add fields, and never reuse a tag, such as 1 or 7.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Report {
    #[prost(uint32, tag = "2")]
    pub(crate) supported_version: u32,
    /// All views have reached this revision.
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
    /// Nothing keeps leader code from running.
    #[prost(bool, tag = "4")]
    pub(crate) can_lead: bool,
    /// The last term in which a task kept failing, or 0.
    #[prost(uint64, tag = "5")]
    pub(crate) failed_term: u64,
    /// Every task has worked in this term or a later one.
    #[prost(uint64, tag = "6")]
    pub(crate) worked_term: u64,
}

impl Report {
    pub(crate) fn new(state: &State, image: &StateImage) -> Self {
        let reached = state.views.iter().map(|view| *view.reached.borrow());
        Self {
            supported_version: state.supported_version,
            revision: reached.fold(image.kv_revision().0, u64::min),
            can_lead: state.has_program
                && state.stalled_runtimes == 0
                && state.stuck_closure.is_none()
                && state.obstacle(image).is_none(),
            failed_term: state.failed_term,
            worked_term: state
                .tasks
                .values()
                .map(|task| task.worked_term)
                .min()
                .unwrap_or(0),
        }
    }
}
