//! A replica in memory, for the unit tests of a program.

mod clock;
pub(crate) mod coordinator;
pub(crate) mod pipes;
