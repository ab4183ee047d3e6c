//! Former names of methods of the types that a `quorate` replica returns from its reads.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use quorate_format::v1;
use quorate_state::stored::Stored;
use quorate_types::LogTime;

use crate::elected_role::command::RoleStatus;
use crate::elected_role::row::{RoleCandidate, RoleHolder};
use crate::object_id::WorkerId;
use crate::segment_state::SegmentState;
use crate::session::{Session, WorkerKind};
use crate::vector::catalog::schema::DataType;
use crate::vector::data::segment::Segment;
use crate::vector::query::read::{LoadProgress, ServedCount};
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

impl WorkKind {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `worker_kind`")]
    pub fn worker(self) -> WorkerKind {
        self.worker_kind()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `is_task`")]
    pub fn ends(self) -> bool {
        self.is_task()
    }
}

impl DataType {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `can_be_array_element`")]
    pub fn is_element(self) -> bool {
        self.can_be_array_element()
    }
}

impl SegmentState {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `is_unflushed`")]
    pub fn is_open(self) -> bool {
        self.is_unflushed()
    }
}

impl RoleCandidate {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use the field")]
    pub fn eligible_since_ms(&self) -> u64 {
        self.eligible_since_ms.unwrap_or(0)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use the field")]
    pub fn preempt_after_ms(&self) -> u64 {
        self.preempt_after_ms.unwrap_or(0)
    }
}

/// In 0.2.0, these types were the stored messages themselves.
macro_rules! encode_as_stored {
    ($($type:ident),+) => {$(
        impl Message for $type {
            fn encode_raw(&self, buffer: &mut impl BufMut) {
                Stored::<v1::$type>::to_stored(self).encode_raw(buffer);
            }

            fn merge_field(
                &mut self,
                tag: u32,
                wire_type: WireType,
                buffer: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                let mut stored: v1::$type = self.to_stored();
                stored.merge_field(tag, wire_type, buffer, context)?;
                *self = Self::from_stored(stored).expect("the fields have the same types");
                Ok(())
            }

            fn encoded_len(&self) -> usize {
                Stored::<v1::$type>::to_stored(self).encoded_len()
            }

            fn clear(&mut self) {
                *self = Self::default();
            }
        }
    )+};
}

encode_as_stored!(RoleCandidate, RoleHolder, RoleStatus);
