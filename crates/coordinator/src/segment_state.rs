//! The lifecycle of a segment.

use quorate_state::{coded_enum, stored_with};

stored_with! {
    SegmentState => u64, "a segment state",
        |state| state.number().into(),
        |stored| SegmentState::from_number(u32::try_from(stored).ok()?);
}

coded_enum! {
    /// The lifecycle state of a segment.
    SegmentState {
        Growing = 1 => "growing",
        Sealed = 2 => "sealed",
        Flushing = 3 => "flushing",
        Flushed = 4 => "flushed",
        Dropped = 5 => "dropped",
    }
}

impl SegmentState {
    /// Whether a segment may go from this state to `next`. A sealed segment with no rows left to write goes
    /// directly to flushed.
    pub fn may_become(self, next: Self) -> bool {
        match next {
            Self::Growing => false,
            Self::Sealed => self == Self::Growing,
            Self::Flushing => self == Self::Sealed,
            Self::Flushed => matches!(self, Self::Sealed | Self::Flushing),
            Self::Dropped => self != Self::Dropped,
        }
    }

    /// Whether some of the segment's rows may still exist only in its channel.
    pub fn is_unflushed(self) -> bool {
        matches!(self, Self::Growing | Self::Sealed | Self::Flushing)
    }
}
