//! Checks that the commands and reads on segments share.

use quorate_state::{ParameterRule, Rows};

use crate::catalog::collection;
use crate::object_id::CollectionId;
use crate::rejection::CoordinatorRejection as Rejection;

pub(crate) fn check_count(parameter: &str, count: usize, max: usize) -> Result<(), Rejection> {
    if count > max {
        let max = max as u64;
        return Err(Rejection::parameter(parameter, ParameterRule::TooMany { max }));
    }
    Ok(())
}

/// Checks that the collection exists. The segments of a dropped collection may still have rows.
pub(crate) fn check_exists(rows: &impl Rows, id: CollectionId) -> Result<(), Rejection> {
    if !collection::exists(rows, id) {
        return Err(Rejection::CollectionIdNotFound { id });
    }
    Ok(())
}
