//! The first release of a partition controller, for `embedding/upgrade.rs`. It declares no data version.

mod controller;

use quorate::{StoreError, Transaction};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Topic {
    writes: u64,
    policy: Policy,
}

#[derive(Default, Serialize, Deserialize)]
enum Policy {
    #[default]
    Delete,
}

fn update(_: &Transaction<'_>, topic: &mut Topic) -> Result<&'static str, StoreError> {
    topic.writes += 1;
    Ok("first")
}

fn main() {
    quorate::Program::main(|builder| controller::configure(builder, update))
}
