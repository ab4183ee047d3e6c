//! Tests of `quorate run`, except for virtual IP addresses, which need root and are tested in tests/faults.

mod config;
mod exclusion;
mod health;
mod hooks;
mod keepalived;
mod lifecycle;
mod scenario;
