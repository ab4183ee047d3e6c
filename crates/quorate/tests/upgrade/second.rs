//! The second release of the partition controller: a topic has a new field and a new variant.

mod controller;

use quorate::{StoreError, Transaction};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Topic {
    writes: u64,
    policy: Policy,
    new_writes: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
enum Policy {
    #[default]
    Delete,
    Compact,
}

fn update(tx: &Transaction<'_>, topic: &mut Topic) -> Result<&'static str, StoreError> {
    topic.writes += 1;
    if tx.data_version()? < 1 {
        return Ok("second");
    }
    *topic.new_writes.get_or_insert(0) += 1;
    topic.policy = if topic.writes.is_multiple_of(2) {
        Policy::Compact
    } else {
        Policy::Delete
    };
    Ok("raised")
}

fn main() {
    quorate::Program::main(|builder| controller::configure(builder.data_version(1), update))
}
