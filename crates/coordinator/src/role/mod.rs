//! Leader election for external services. A role is such a service, and at most one of its candidate hosts
//! holds it. `row` stores the roles and their candidates, and `election` handles the commands.

pub(crate) mod command;
pub(crate) mod election;
pub(crate) mod row;
