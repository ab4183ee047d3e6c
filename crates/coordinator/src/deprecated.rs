//! Former names of methods of the types that a `quorate` replica returns from its reads.

use quorate_types::LogTime;

use crate::data::segment::Segment;
use crate::object_id::WorkerId;
use crate::query::read::{LoadProgress, ServedCount};
use crate::session::Session;
use crate::work::item::WorkKind;
use crate::work::state::WorkState;
use crate::work::worker::WorkerState;

impl Segment {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `should_seal`")]
    pub fn is_due(&self, now: LogTime) -> bool {
        self.should_seal(now)
    }
}

impl LoadProgress {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `totals`")]
    pub fn all(&self) -> ServedCount {
        self.totals()
    }
}

impl ServedCount {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `plus`")]
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        self.plus(other)
    }
}

impl Session {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `worker_or_session_id`")]
    pub fn worker_id(&self) -> WorkerId {
        self.worker_or_session_id()
    }
}

impl WorkState {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `needs_worker`")]
    pub fn is_free(&self) -> bool {
        self.needs_worker()
    }
}

impl WorkerState {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `accepts`")]
    pub fn takes(&self, kind: WorkKind) -> bool {
        self.accepts(kind)
    }
}
