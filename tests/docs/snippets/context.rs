//! What the snippets assume of the reader's program. Only the types matter, because these snippets never run.

#![allow(unused)]

#[path = "../../../examples/tickets/src/sales.rs"]
mod sales;
#[path = "../../../examples/scheduler/src/state.rs"]
mod state;

pub use std::collections::BTreeSet;
pub use std::sync::Arc;
pub use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
pub use std::time::Duration;

pub use quorate::*;
pub use quorate_client::{Client, HandlerError, Item, ItemCopy, Worker};
pub use serde::{Deserialize, Serialize};
pub use tokio::time::sleep;
pub use tonic::{Request, Response, Status};

pub use sales::*;
pub use state::{Report, *};

pub fn any<T>() -> T {
    unreachable!("these snippets never run")
}

// The scheduler.

pub const QUEUE: Table<Job> = Table::new("queue");

pub async fn wait_until_flushed(barrier: u64) {}

// The partition controller.

pub const TOPICS: Table<Topic> = Table::new("topics");

#[derive(Serialize, Deserialize)]
pub struct Topic {
    pub policy: Policy,
    pub retention: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub enum Policy {
    Delete,
    Compact,
}

#[derive(Serialize, Deserialize)]
pub struct Partition {
    pub id: u64,
}

#[derive(prost::Message)]
pub struct AddPartitionResponse {
    #[prost(string)]
    pub key: String,
}

#[derive(prost::Message)]
pub struct CreateTopicResponse {}

#[derive(Default)]
pub struct State {
    pub keep: BTreeSet<String>,
}

impl State {
    pub fn apply(&mut self, _: RowChange<Topic>) {}
}

// Workers and their callers.

pub struct Shard;

impl Shard {
    pub async fn load(key: &str) -> Result<Self, HandlerError> {
        any()
    }

    pub async fn catch_up(&mut self, token: u64) -> Result<(), HandlerError> {
        any()
    }

    pub async fn read_new_writes(&mut self) -> Result<(), HandlerError> {
        any()
    }

    pub async fn serve(self) -> Result<(), HandlerError> {
        any()
    }
}

pub async fn process(key: &str, payload: &[u8], token: u64) -> Result<(), HandlerError> {
    any()
}

pub async fn fetch(address: String, token: u64) -> Result<String, Status> {
    any()
}

pub fn step() {}
