//! The write workload of `quorate dev`: one write every few milliseconds, without waiting for earlier
//! responses. A failover then shows as a gap without acknowledgements, followed by a burst.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_client::{Client, Error, v1};
use tokio::time::{MissedTickBehavior, interval};

use super::catalog::{ALIAS, COLLECTION, DATABASE, ignore_already_exists};
use crate::dev::event::Event;
use crate::dev::monotonic_time::MonotonicTime;
use crate::dev::poll::{Events, emit};

/// 200 writes a second. This is also the resolution of the measured gaps.
const INTERVAL: Duration = Duration::from_millis(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// No write is sent while this many are in flight.
const IN_FLIGHT_MAX: usize = 512;
/// How many partitions are created and dropped in rotation.
const PARTITIONS: u64 = 8;

/// Writes until the event receiver is gone.
pub(in crate::dev) async fn run(client: Client, events: Events) {
    let client = client.with_deadline(REQUEST_TIMEOUT);
    let mut ticker = interval(INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut number = 0;
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            _ = ticker.tick(), if in_flight.len() < IN_FLIGHT_MAX => {
                in_flight.push(write(client.clone(), number));
                number += 1;
                if !emit(&events, Event::WriteSent).await {
                    return;
                }
            }
            Some(done) = in_flight.next() => {
                if events.send(done).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Sends one write. Returns its result with the time at which the response arrived.
async fn write(client: Client, number: u64) -> (MonotonicTime, Event) {
    let event = match Kind::for_write(number).send(&client).await {
        Ok(()) => Event::WriteAcknowledged,
        Err(error) => Event::WriteFailed(error.to_string()),
    };
    (MonotonicTime::now(), event)
}

/// The kinds of write. None makes the state grow, so the workload can run for days.
#[derive(Debug, PartialEq, Eq)]
enum Kind {
    AllocId,
    SetProperty(u64),
    CreatePartition(u64),
    DropPartition(u64),
}

impl Kind {
    fn for_write(number: u64) -> Self {
        let partition = number / 8 % PARTITIONS;
        match number % 8 {
            0 => Self::CreatePartition(partition),
            4 => Self::DropPartition((partition + PARTITIONS / 2) % PARTITIONS),
            2 | 6 => Self::SetProperty(number),
            _ => Self::AllocId,
        }
    }

    async fn send(self, client: &Client) -> Result<(), Error> {
        let root = client.root();
        let name = |number| format!("batch_{number}");
        match self {
            Self::AllocId => client.ids().allocate(100).await.map(drop),
            Self::SetProperty(rows) => {
                let request = v1::AlterCollectionRequest {
                    database: DATABASE.to_owned(),
                    name: ALIAS.to_owned(),
                    set: [("demo.rows".to_owned(), rows.to_string())].into(),
                    ..Default::default()
                };
                root.alter_collection(request).await.map(drop)
            }
            Self::CreatePartition(number) => {
                let request = v1::CreatePartitionRequest {
                    database: DATABASE.to_owned(),
                    collection: COLLECTION.to_owned(),
                    name: name(number),
                    request: None,
                };
                ignore_already_exists(root.create_partition(request).await)
            }
            Self::DropPartition(number) => {
                let request = v1::DropPartitionRequest {
                    database: DATABASE.to_owned(),
                    collection: COLLECTION.to_owned(),
                    name: name(number),
                    request: None,
                };
                root.drop_partition(request).await.map(drop)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_created_partition_is_also_dropped() {
        let (mut created, mut dropped) = (BTreeSet::new(), BTreeSet::new());
        for number in 0..1_000 {
            match Kind::for_write(number) {
                Kind::CreatePartition(partition) => drop(created.insert(partition)),
                Kind::DropPartition(partition) => drop(dropped.insert(partition)),
                Kind::AllocId | Kind::SetProperty(_) => {}
            }
        }
        assert_eq!(created.len(), 8);
        assert_eq!(created, dropped);
    }
}
