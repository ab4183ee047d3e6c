//! The former names of this module's items.

#[deprecated(since = "0.3.0", note = "use `Result<(), String>`")]
pub type Verdict = Result<(), String>;

#[deprecated(since = "0.3.0", note = "use `unique_ids::UniqueIds`")]
pub mod given {
    pub type Given = crate::invariant::unique_ids::UniqueIds;
}

#[deprecated(since = "0.3.0", note = "use `timestamps::IncreasingTimestamps`")]
pub mod rising {
    pub type Rising = crate::invariant::timestamps::IncreasingTimestamps;
}

#[deprecated(since = "0.3.0", note = "use `watches::WatchChecker`")]
pub mod watched {
    pub type Watched<E> = crate::invariant::watches::WatchChecker<E>;
}
