//! The queue in which transactions wait to run their closures, one at a time.
//!
//! - `turns` decides which transaction runs next, and rejects those that would miss their deadlines.
//! - `methods` measures the transactions of each method, for that decision and for the metrics.

pub(crate) mod methods;
#[cfg(test)]
mod tests;
pub(crate) mod turns;
