//! Leader election for active/standby services. An elected role is such a service; at most one candidate host
//! holds it. `row` stores the roles and their candidates, and `election` handles the commands.

pub(crate) mod command;
pub(crate) mod election;
pub(crate) mod row;
