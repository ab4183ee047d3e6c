//! A writer or reader that makes one call at a time and records each outcome.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_client::{Client, Error, Outcome, v1};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::record::{RecordedRead, RecordedWrite, Span, WriteOutcome};

/// The database property that holds the value of a register (a database that all actors share).
pub(super) const VALUE_PROPERTY: &str = "v";
const IDS_PER_CALL: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ActorKind {
    Writer,
    Reader,
}

pub(super) struct Actor {
    pub(super) kind: ActorKind,
    pub(super) number: usize,
    pub(super) prefix: String,
    pub(super) registers: Vec<String>,
    /// The number of writers. Readers use it to guess the names of their collections.
    pub(super) writers: usize,
    pub(super) client: Client,
    pub(super) start: Instant,
    pub(super) pause: Duration,
    pub(super) succeeded: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
pub(super) struct Calls {
    pub(super) writes: Vec<RecordedWrite>,
    pub(super) reads: Vec<RecordedRead>,
    pub(super) ids: Vec<Range<u64>>,
    pub(super) errors: Vec<String>,
}

impl Actor {
    /// Makes calls until `stop` is cancelled. A call in flight is completed first, to learn its outcome.
    pub(super) async fn run(self, stop: CancellationToken) -> Calls {
        let mut calls = Calls::default();
        let mut iteration = 0;
        while !stop.is_cancelled() {
            match self.kind {
                ActorKind::Writer => self.write(iteration, &mut calls).await,
                ActorKind::Reader => self.read(iteration, &mut calls).await,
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
                let set = BTreeMap::from([(VALUE_PROPERTY.to_owned(), value.clone())]);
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
        let outcome = classify(outcome);
        if outcome == WriteOutcome::Acknowledged {
            self.succeeded.fetch_add(1, Ordering::Relaxed);
        }
        calls.writes.push(RecordedWrite {
            key,
            value,
            span,
            fate: outcome,
        });
    }

    async fn take_ids(&self, iteration: usize, calls: &mut Calls) {
        let ids = self.client.ids();
        // `allocate` writes a log entry; `take` is served from the leader's memory. All ids must be unique.
        let taken = match iteration % 16 {
            3 => ids.allocate(IDS_PER_CALL).await,
            _ => ids.take(IDS_PER_CALL).await,
        };
        match taken {
            Ok(ids) => {
                self.succeeded.fetch_add(1, Ordering::Relaxed);
                calls.ids.push(ids);
            }
            Err(error) => calls.errors.push(format!("ids: {error}")),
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
                    .and_then(|mut database| database.properties.remove(VALUE_PROPERTY));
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
                self.succeeded.fetch_add(1, Ordering::Relaxed);
                calls.reads.push(RecordedRead {
                    key,
                    value,
                    revision,
                    span,
                });
            }
            Err(error) => calls.errors.push(format!("read of {key}: {error}")),
        }
    }
}

fn classify(outcome: Result<(), Error>) -> WriteOutcome {
    use v1::Reason::{ClientUnknown, RequestForgotten};
    let Err(error) = outcome else {
        return WriteOutcome::Acknowledged;
    };
    let message = error.to_string();
    match error {
        Error::Unavailable {
            outcome: Outcome::NotExecuted,
            ..
        } => WriteOutcome::NotExecuted(message),
        // These two reasons mean that the cached result is gone, so an earlier attempt may have succeeded.
        Error::Refused { reason, .. } if reason != ClientUnknown && reason != RequestForgotten => {
            WriteOutcome::Refused(message)
        }
        _ => WriteOutcome::Unknown(message),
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
