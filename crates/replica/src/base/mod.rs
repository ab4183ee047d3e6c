//! Configuration, errors, metrics and other plain types that every layer uses.

pub(crate) mod config;
pub(crate) mod damage;
pub(crate) mod expiry;
pub(crate) mod fault;
pub(crate) mod leadership;
pub(crate) mod metrics;
pub(crate) mod profile;
pub(crate) mod proposal_result;
pub(crate) mod pulse;
pub(crate) mod secrets;
pub(crate) mod tasks;
pub(crate) mod unavailable;
