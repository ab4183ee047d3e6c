//! The routing tables of pools. A replica keeps one `table` for each watched pool, which a `feed` updates. The
//! streams of all routers read that table, and hold only a cursor of their own.

pub(crate) mod feed;
pub(crate) mod table;
#[cfg(test)]
mod table_tests;
