//! A writer or reader that makes one call at a time and records each outcome.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_client::{Client, Error, Outcome, v1};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::PROPERTY;
use crate::record::{Fate, Shown, Span, Written};

/// The number of ids in each allocation.
const IDS: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Writer,
    Reader,
}

/// One task of the workload.
pub(super) struct Actor {
    pub(super) role: Role,
    pub(super) number: usize,
    pub(super) prefix: String,
    pub(super) registers: Vec<String>,
    /// The number of writers. Readers use it to guess the names of their collections.
    pub(super) writers: usize,
    pub(super) client: Client,
    pub(super) start: Instant,
    pub(super) pause: Duration,
    /// Counts successful calls.
    pub(super) answered: Arc<AtomicU64>,
}

/// The calls that one actor recorded.
#[derive(Debug, Default)]
pub(super) struct Calls {
    pub(super) writes: Vec<Written>,
    pub(super) reads: Vec<Shown>,
    pub(super) ids: Vec<Range<u64>>,
    pub(super) unanswered: Vec<String>,
}

impl Actor {
    /// Makes calls until `stop` is cancelled. A call in flight is completed first, so that its outcome is
    /// known.
    pub(super) async fn run(self, stop: CancellationToken) -> Calls {
        let mut calls = Calls::default();
        let mut iteration = 0;
        while !stop.is_cancelled() {
            match self.role {
                Role::Writer => self.write(iteration, &mut calls).await,
                Role::Reader => self.read(iteration, &mut calls).await,
            }
            iteration += 1;
            tokio::select! {
                () = sleep(self.pause) => {}
                () = stop.cancelled() => {}
            }
        }
        calls
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the name of the collection that a writer creates in an iteration.
    fn collection(&self, writer: usize, iteration: usize) -> String {
        format!("{}_c{writer}_{iteration}", self.prefix)
    }

    async fn write(&self, iteration: usize, calls: &mut Calls) {
        let called_ns = self.now_ns();
        let root = self.client.root();
        let (key, value, outcome) = match iteration % 8 {
            3 => return self.take_ids(iteration, calls).await,
            1 | 5 | 6 => {
                let name = self.collection(self.number, iteration);
                let request = v1::CreateCollectionRequest {
                    name: name.clone(),
                    schema: Some(schema()),
                    ..Default::default()
                };
                (
                    name.clone(),
                    name,
                    root.create_collection(request).await.map(drop),
                )
            }
            _ => {
                let name = self.registers[(iteration + self.number) % self.registers.len()].clone();
                let value = format!("{}:{iteration}", self.number);
                let set = BTreeMap::from([(PROPERTY.to_owned(), value.clone())]);
                let request = v1::AlterDatabaseRequest {
                    name: name.clone(),
                    set,
                    ..Default::default()
                };
                (name, value, root.alter_database(request).await.map(drop))
            }
        };
        let span = Span {
            called_ns,
            returned_ns: self.now_ns(),
        };
        let fate = fate(outcome);
        if fate == Fate::Acknowledged {
            self.answered.fetch_add(1, Ordering::Relaxed);
        }
        calls.writes.push(Written {
            key,
            value,
            span,
            fate,
        });
    }

    async fn take_ids(&self, iteration: usize, calls: &mut Calls) {
        let ids = self.client.ids();
        // Ids come either from a log entry of their own or from the leader's memory. Both kinds must be
        // unique.
        let taken = match iteration % 16 {
            3 => ids.allocate(IDS).await,
            _ => ids.take(IDS).await,
        };
        match taken {
            Ok(ids) => {
                self.answered.fetch_add(1, Ordering::Relaxed);
                calls.ids.push(ids);
            }
            Err(error) => calls.unanswered.push(format!("ids: {error}")),
        }
    }

    async fn read(&self, iteration: usize, calls: &mut Calls) {
        let called_ns = self.now_ns();
        let root = self.client.root();
        let (key, response) = if iteration % 4 == 3 {
            // A collection that may exist by now.
            let name = self.collection(iteration % self.writers.max(1), iteration);
            let request = v1::HasCollectionRequest {
                database: String::new(),
                name: name.clone(),
            };
            let response = root.has_collection(request).await;
            let observed =
                response.map(|response| (response.exists.then(|| name.clone()), response.position));
            (name, observed)
        } else {
            let name = self.registers[(iteration + self.number) % self.registers.len()].clone();
            let response = root
                .describe_database(v1::DescribeDatabaseRequest { name: name.clone() })
                .await;
            let observed = response.map(|response| {
                let value = response
                    .database
                    .and_then(|mut database| database.properties.remove(PROPERTY));
                (value, response.position)
            });
            (name, observed)
        };
        match response {
            Ok((value, position)) => {
                let span = Span {
                    called_ns,
                    returned_ns: self.now_ns(),
                };
                let revision = position.unwrap_or_default().revision;
                self.answered.fetch_add(1, Ordering::Relaxed);
                calls.reads.push(Shown {
                    key,
                    value,
                    revision,
                    span,
                });
            }
            Err(error) => calls.unanswered.push(format!("read of {key}: {error}")),
        }
    }
}

fn fate(outcome: Result<(), Error>) -> Fate {
    use v1::Reason::{ClientUnknown, RequestForgotten};
    let Err(error) = outcome else {
        return Fate::Acknowledged;
    };
    let message = error.to_string();
    match error {
        Error::Unavailable {
            outcome: Outcome::NotExecuted,
            ..
        } => Fate::NotExecuted(message),
        // These two reasons mean that the outcome is unknown. Every other rejection is definite.
        Error::Refused { reason, .. } if reason != ClientUnknown && reason != RequestForgotten => {
            Fate::Refused(message)
        }
        _ => Fate::Unknown(message),
    }
}

/// Returns a minimal collection schema.
#[must_use]
pub fn schema() -> v1::Schema {
    let key = v1::Field {
        name: "id".to_owned(),
        data_type: v1::DataType::Int64.into(),
        primary_key: true,
        ..Default::default()
    };
    let vector = v1::Field {
        name: "vector".to_owned(),
        data_type: v1::DataType::FloatVector.into(),
        dimension: 4,
        ..Default::default()
    };
    v1::Schema {
        fields: vec![key, vector],
        dynamic_fields: false,
    }
}
