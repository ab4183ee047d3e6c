//! Catalog clients. They create and drop partitions, increment counters in collection properties,
//! rename collections, allocate ids and timestamps, check their reads, and occasionally request a leadership
//! transfer. They report each call to the `Oracle`, which checks the results and collects violations.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_client::{Client, Error, v1};
use quorate_host::entropy;
use tokio::time::sleep;

use super::{CALL_TIMEOUT, ClientContext, error_line, now, random_ms, recovery_deadline};
use crate::oracle::Oracle;
use crate::phases;

pub(crate) const CLIENTS: usize = 3;
/// The number of read-only clients. They are needed because a client cannot read while it waits for a write.
pub(crate) const READERS: usize = 2;
/// The number of responses that each client must get long after the faults have ended.
const RESPONSES_AFTER_FAULTS_MIN: u64 = 10;
const COLLECTION: &str = "things";
const UNUSED_PARTITION: &str = "p9_1";
/// A reader abandons a read after this long, and sends a new one.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn create_request(name: String) -> v1::CreateCollectionRequest {
    let field = |name: &str, data_type: v1::DataType| v1::Field {
        name: name.to_owned(),
        data_type: data_type.into(),
        ..v1::Field::default()
    };
    let id = v1::Field {
        primary_key: true,
        ..field("id", v1::DataType::Int64)
    };
    let vector = v1::Field {
        dimension: 8,
        ..field("vector", v1::DataType::FloatVector)
    };
    v1::CreateCollectionRequest {
        name,
        schema: Some(v1::Schema {
            fields: vec![id, vector],
            dynamic_fields: false,
        }),
        ..v1::CreateCollectionRequest::default()
    }
}

/// Runs one client. Those numbered [`CLIENTS`] or higher only read.
pub(crate) async fn run(number: usize, context: ClientContext) -> turmoil::Result {
    let is_reader = number >= CLIENTS;
    let client = context.client(if is_reader { READ_TIMEOUT } else { CALL_TIMEOUT })?;
    let mut actor = CatalogClient {
        client,
        number,
        oracle: context.oracle,
        serial: 0,
        counter: 0,
        partitions: Vec::new(),
        rename_state: None,
    };
    while let Err(error) = actor
        .client
        .root()
        .create_collection(create_request(COLLECTION.to_owned()))
        .await
    {
        actor.trace(&format!("setup failed: {}", error_line(&error)));
    }
    let mut responses_after_faults = 0;
    while now() < phases::load_end() {
        let began = now();
        let succeeded = if is_reader {
            actor.read().await
        } else {
            actor.random_call().await
        };
        if began >= recovery_deadline() {
            if succeeded {
                responses_after_faults += 1;
            } else {
                actor.oracle.violation(format!(
                    "client {number}: a call failed long after the faults had ended"
                ));
            }
        }
        sleep(random_ms(5, 45)).await;
    }
    if responses_after_faults < RESPONSES_AFTER_FAULTS_MIN {
        let why = format!(
            "client {number} got only {responses_after_faults} responses long after the faults had ended"
        );
        actor.oracle.violation(why);
    }
    if number == 0 {
        actor.read_all().await;
    }
    actor.client.close().await;
    Ok(())
}

struct CatalogClient {
    client: Client,
    number: usize,
    oracle: Oracle,
    serial: u64,
    /// The number of the current counter. After an unknown outcome the client starts a new counter, because
    /// the old write may still be applied at any time.
    counter: u64,
    partitions: Vec<String>,
    /// The collection that this client renames repeatedly: its number, and how often it has been renamed.
    rename_state: Option<(u64, u64)>,
}

impl CatalogClient {
    fn trace(&self, what: &str) {
        self.oracle
            .trace(now(), &format!("client {}: {what}", self.number));
    }

    /// Records the outcome of a call, and returns whether it succeeded.
    fn record_outcome<T>(&self, what: &str, outcome: &Result<T, Error>) -> bool {
        match outcome {
            Ok(_) => self.trace(what),
            Err(error) => {
                self.oracle.count_failed_call();
                self.trace(&format!("{what} failed: {}", error_line(error)));
                // Every request here is valid, so a rejection means that a write was duplicated or lost.
                if !matches!(error, Error::Unavailable { .. }) {
                    self.oracle.violation(format!(
                        "client {}: {what} was rejected: {}",
                        self.number,
                        error_line(error)
                    ));
                }
            }
        }
        outcome.is_ok()
    }

    async fn random_call(&mut self) -> bool {
        match entropy::random_u64() % 100 {
            0..=29 => self.create().await,
            30..=36 => self.drop_partition().await,
            37..=52 => self.increment().await,
            53..=60 => self.rename().await,
            61..=67 => self.allocate().await,
            68..=75 => self.take_timestamps().await,
            76..=85 => self.read_counters().await,
            86..=98 => self.read_partition().await,
            _ if self.oracle.invariants(|checks| checks.forbids_transfers) => self.read_partition().await,
            _ => self.transfer().await,
        }
    }

    async fn read(&self) -> bool {
        match entropy::random_u64() % 5 {
            0 | 1 => self.read_counters().await,
            2 | 3 => self.read_partition().await,
            _ => self.take_timestamps().await,
        }
    }

    async fn create(&mut self) -> bool {
        self.serial += 1;
        let name = format!("p{}_{}", self.number, self.serial);
        self.oracle.begin_create(&name);
        let request = v1::CreatePartitionRequest {
            collection: COLLECTION.to_owned(),
            name: name.clone(),
            ..v1::CreatePartitionRequest::default()
        };
        let outcome = self.client.root().create_partition(request).await;
        if outcome.is_ok() {
            self.oracle.created(&name);
            self.partitions.push(name.clone());
        }
        self.record_outcome(&format!("create {name}"), &outcome)
    }

    async fn drop_partition(&mut self) -> bool {
        if self.partitions.is_empty() {
            return true;
        }
        let choice = entropy::random_u64() % self.partitions.len() as u64;
        let name = self.partitions.swap_remove(usize::try_from(choice).unwrap_or(0));
        self.oracle.begin_drop(&name);
        let request = v1::DropPartitionRequest {
            collection: COLLECTION.to_owned(),
            name: name.clone(),
            ..v1::DropPartitionRequest::default()
        };
        let outcome = self.client.root().drop_partition(request).await;
        if let Ok(response) = &outcome {
            self.oracle.dropped(&name, response.existed);
        }
        self.record_outcome(&format!("drop {name}"), &outcome)
    }

    async fn increment(&mut self) -> bool {
        let key = format!("c{}_{}", self.number, self.counter);
        let value = self.oracle.begin_increment(&key);
        let request = v1::AlterCollectionRequest {
            name: COLLECTION.to_owned(),
            set: BTreeMap::from([(key.clone(), value.to_string())]),
            ..v1::AlterCollectionRequest::default()
        };
        let outcome = self.client.root().alter_collection(request).await;
        match &outcome {
            Ok(_) => self.oracle.incremented(&key, value),
            Err(_) => self.counter += 1,
        }
        self.record_outcome(&format!("increment {key} {value}"), &outcome)
    }

    /// Renames this client's collection once more. A duplicated rename would fail to find the old name.
    async fn rename(&mut self) -> bool {
        let name = |serial: u64, step: u64| format!("w{}_{serial}_{step}", self.number);
        let Some((serial, step)) = self.rename_state else {
            self.serial += 1;
            let serial = self.serial;
            let outcome = self
                .client
                .root()
                .create_collection(create_request(name(serial, 0)))
                .await;
            if outcome.is_ok() {
                self.rename_state = Some((serial, 0));
            }
            return self.record_outcome(&format!("create renamed collection {serial}"), &outcome);
        };
        let request = v1::RenameCollectionRequest {
            name: name(serial, step),
            new_name: name(serial, step + 1),
            ..v1::RenameCollectionRequest::default()
        };
        let outcome = self.client.root().rename_collection(request).await;
        self.rename_state = outcome.is_ok().then_some((serial, step + 1));
        self.record_outcome(&format!("rename {serial} to {}", step + 1), &outcome)
    }

    async fn allocate(&self) -> bool {
        let count = 1 + entropy::random_u64() % 5;
        // `allocate` sends its own request, while `take` batches the concurrent callers of this client.
        let outcome = match count % 2 {
            0 => self.client.ids().allocate(count).await,
            _ => self.client.ids().take(count).await,
        };
        if let Ok(ids) = &outcome {
            self.oracle.allocated(ids.clone());
        }
        let first = outcome.as_ref().ok().map(|ids| ids.start);
        self.record_outcome(&format!("allocate {count} from {first:?}"), &outcome)
    }

    async fn take_timestamps(&self) -> bool {
        let count = 1 + u32::try_from(entropy::random_u64() % 1_000).unwrap_or(0);
        // The new timestamps must be above all that any client has received so far.
        let lower_bound = self.oracle.invariants(|checks| checks.timestamps.floor());
        let outcome = self.client.timestamps().take(count).await;
        if let Ok(taken) = &outcome {
            let result = self
                .oracle
                .invariants(|checks| checks.timestamps.record(lower_bound, taken.clone()));
            self.oracle.check(result);
        }
        let first = outcome.as_ref().ok().map(|taken| taken.start);
        self.record_outcome(&format!("take {count} timestamps from {first:?}"), &outcome)
    }

    async fn read_counters(&self) -> bool {
        let start = self.oracle.begin_read();
        let request = v1::DescribeCollectionRequest {
            name: COLLECTION.to_owned(),
            ..Default::default()
        };
        let outcome = self.client.root().describe_collection(request).await;
        if let Ok(response) = &outcome {
            let properties = response.collection.clone().unwrap_or_default().properties;
            self.oracle.check_counters(&start, &properties);
        }
        let position = outcome.as_ref().ok().and_then(|response| response.position);
        self.record_outcome(
            &format!(
                "read counters at {:?}",
                position.map(|position| position.applied_index)
            ),
            &outcome,
        )
    }

    async fn read_partition(&self) -> bool {
        let start = self.oracle.begin_read();
        let name = self
            .oracle
            .pick_partition(entropy::random_u64())
            .unwrap_or_else(|| UNUSED_PARTITION.to_owned());
        let request = v1::HasPartitionRequest {
            collection: COLLECTION.to_owned(),
            name: name.clone(),
            ..v1::HasPartitionRequest::default()
        };
        let outcome = self.client.root().has_partition(request).await;
        if let Ok(response) = &outcome {
            self.oracle.check_partition(&start, &name, response.exists);
        }
        self.record_outcome(&format!("read {name}"), &outcome)
    }

    /// Requests a leadership transfer. A failure is harmless, because there may be no eligible target.
    async fn transfer(&self) -> bool {
        match self.client.cluster().transfer_leadership(None).await {
            Ok(leader) => self.trace(&format!("transferred to {}", leader.node)),
            Err(error) => self.trace(&format!("no transfer: {}", error_line(&error))),
        }
        true
    }

    async fn read_all(&self) {
        let start = self.oracle.begin_read();
        let listed = self.client.root().list_partitions_all("", COLLECTION);
        let listed: Result<Vec<v1::Partition>, Error> = listed.try_collect().await;
        match listed {
            Ok(listed) => {
                let names: Vec<String> = listed.into_iter().map(|partition| partition.name).collect();
                let names: Vec<String> = names.into_iter().filter(|name| name != "_default").collect();
                self.oracle.check_listing(&start, &names);
                self.trace(&format!("{} partitions exist", names.len()));
            }
            Err(error) => self
                .oracle
                .violation(format!("the final listing failed: {}", error_line(&error))),
        }
    }
}
