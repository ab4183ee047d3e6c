//! The write workload of `quorate dev`: one write every few milliseconds, without waiting for earlier
//! responses. A failover then shows as an outage, followed by a burst of acknowledgements.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_client::{Client, Error, v1};
use tokio::time::{MissedTickBehavior, interval};

use super::catalog::{ALIAS, COLLECTION, DATABASE, ignore_already_exists};
use crate::dev::event::Event;
use crate::dev::monotonic_time::MonotonicTime;
use crate::dev::poll::{EventSender, emit};

/// 200 writes a second. This is also the resolution of the measured outages.
const INTERVAL: Duration = Duration::from_millis(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A longer backlog would overload a new leader in a debug build on a slow machine.
const IN_FLIGHT_MAX: usize = 64;
const ROTATED_PARTITIONS: u64 = 8;

/// Writes until the event receiver is gone.
pub(in crate::dev) async fn run(client: Client, events: EventSender) {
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
    let event = match WriteKind::for_write(number).send(&client).await {
        Ok(()) => Event::WriteAcknowledged,
        Err(error) => Event::WriteFailed(error.to_string()),
    };
    (MonotonicTime::now(), event)
}

/// The kinds of write. None makes the state grow, so the workload can run for days.
#[derive(Debug, PartialEq, Eq)]
enum WriteKind {
    AllocId,
    SetProperty(u64),
    CreatePartition(u64),
    DropPartition(u64),
}

impl WriteKind {
    fn for_write(number: u64) -> Self {
        let partition = number / 8 % ROTATED_PARTITIONS;
        match number % 8 {
            0 => Self::CreatePartition(partition),
            4 => Self::DropPartition((partition + ROTATED_PARTITIONS / 2) % ROTATED_PARTITIONS),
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
            match WriteKind::for_write(number) {
                WriteKind::CreatePartition(partition) => drop(created.insert(partition)),
                WriteKind::DropPartition(partition) => drop(dropped.insert(partition)),
                WriteKind::AllocId | WriteKind::SetProperty(_) => {}
            }
        }
        assert_eq!(created.len(), 8);
        assert_eq!(created, dropped);
    }
}
