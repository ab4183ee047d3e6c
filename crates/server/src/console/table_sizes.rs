//! The web console's list of a program's tables. They are measured beside the document, which never waits for that.

use quorate_api::v1;
use quorate_replica::Replica;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use crate::tables;

const ROWS_MAX: usize = 50;
/// The pause after a measurement, as a multiple of its duration. An open console thus takes 2% of a core for it.
const PAUSE_FACTOR: u32 = 50;

#[derive(Default)]
pub(super) struct TableSizes {
    requested: Notify,
    latest: watch::Sender<Option<v1::ListTablesResponse>>,
}

impl TableSizes {
    pub(super) fn request(&self) {
        self.requested.notify_one();
    }

    pub(super) async fn measure_on_request(&self, replica: &Replica) {
        loop {
            self.requested.notified().await;
            let began = Instant::now();
            let listing = match replica.stale_image() {
                Ok(image) => Some(tables::measure(&image, ROWS_MAX).await),
                Err(_) => None,
            };
            self.latest.send_replace(listing);
            sleep(began.elapsed() * PAUSE_FACTOR).await;
        }
    }

    /// Null before the first measurement.
    pub(super) fn json(&self, hides_names: bool) -> Value {
        let Some(listing) = &*self.latest.borrow() else {
            return Value::Null;
        };
        let rows = listing.tables.iter().map(|table| {
            json!({
                "name": (!hides_names).then_some(&table.name),
                "rows": table.rows,
                "bytes": table.bytes,
            })
        });
        json!({
            "data_version": listing.data_version,
            "total": listing.total,
            "rows": rows.collect::<Vec<_>>(),
        })
    }
}
