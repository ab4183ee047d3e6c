//! Role elections: `row` stores the roles and their candidates, and `election` handles commands.

pub(crate) mod command;
pub(crate) mod election;
pub(crate) mod row;
