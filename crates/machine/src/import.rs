//! Builds the initial state of a new cluster without a log: from an etcd database, or by bumping the
//! revisions of another state.

use std::sync::Arc;

use quorate_kv::KvImport;
use quorate_state::feature;
use quorate_types::limits::KV_RESTORED_REVISION_MAX;
use quorate_types::{Index, Revision};

use crate::command::Command;
use crate::image::StateImage;
use crate::machine::Machine;

impl StateImage {
    /// The state of a new cluster with an imported etcd store. Its feature level (cluster version) is fixed,
    /// so that later versions build the same state from the same file.
    pub fn imported(import: KvImport) -> Self {
        let level = feature::ETCD_OPERATIONS;
        let raise = Command::RaiseFeatureLevel { level }.encode(0, None);
        let mut machine = Machine::genesis();
        machine.skip(Index(0)).expect("the first entry");
        machine.apply(Index(1), &raise).expect("a known level");
        let mut image = machine.image();
        Arc::make_mut(&mut image.state).kv = import.finish();
        image
    }

    /// Adds `amount` to the revisions of the etcd keys and of the coordinator metadata, and compacts both at
    /// their new revisions. A watcher that resumes from an earlier revision then gets an error and reads the
    /// state again.
    ///
    /// Returns `None` if a revision would become too large.
    #[must_use]
    pub fn with_bumped_revisions(mut self, amount: u64) -> Option<Self> {
        let bumped = |revision: Revision| {
            let sum = revision.0.checked_add(amount)?;
            (sum <= KV_RESTORED_REVISION_MAX).then_some(Revision(sum))
        };

        let (keys, meta) = (bumped(self.kv_revision())?, bumped(self.revision())?);
        Arc::make_mut(&mut self.state).jump_to_revisions(keys, meta);
        Some(self)
    }
}
