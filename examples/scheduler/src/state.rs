//! The scheduler's tables, and the queues that every replica derives from them.

use std::collections::{BTreeSet, HashMap};

use quorate::{RowChange, Table};
use serde::{Deserialize, Serialize};

pub const SHARDS: u64 = 4;
pub const POOL: &str = "shards";

/// Unfinished jobs by id. Ids sort by age.
pub const JOBS: Table<Job> = Table::new("jobs");
pub const REPORTS: Table<Report> = Table::new("reports");

#[derive(Serialize, Deserialize)]
pub struct Job {
    pub shard: String,
    pub payload: String,
    /// The token of the worker that has claimed the job; 0 while it waits.
    pub owner: u64,
    /// The token of the leader that wrote this row.
    pub leader: u64,
}

#[derive(Serialize, Deserialize)]
pub struct Report {
    pub unfinished: usize,
    pub leader: u64,
}

/// The id and the owner of each job, by shard.
#[derive(Default)]
pub struct Queues(HashMap<String, BTreeSet<(String, u64)>>);

impl Queues {
    pub fn apply(&mut self, change: RowChange<Job>) {
        if let Some(old) = change.old {
            let queue = self.0.entry(old.value.shard).or_default();
            queue.remove(&(old.key, old.value.owner));
        }
        if let Some(new) = change.new {
            let queue = self.0.entry(new.value.shard).or_default();
            queue.insert((new.key, new.value.owner));
        }
    }

    /// The oldest jobs that wait, or that an earlier owner of the shard has left: enough for 256 claims at once.
    pub fn oldest(&self, shard: &str, token: u64) -> Vec<String> {
        let jobs = self.0.get(shard).into_iter().flatten();
        let free = jobs.filter(|(_, owner)| *owner != token);
        free.take(256).map(|(id, _)| id.clone()).collect()
    }

    pub fn unfinished(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }
}
