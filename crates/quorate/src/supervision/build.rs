//! Identifies this build of the program, and records it in the store for the time when this replica is absent.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::sync::LazyLock;
use std::time::Duration;

use quorate_state::feature::FEATURE_LEVEL_FIRST;
use quorate_types::MemberName;
use tokio::time::{Instant, sleep};

use crate::health::reserved_keys::BUILDS;
use crate::store::error::StoreError;
use crate::store::handle::{KeyStore, TIMEOUT};
use crate::store::table::Table;
use crate::store::txn::Txn;

/// The start of an executable has the linker's build id and the sizes of its segments.
const HASHED_BYTES: u64 = 64 << 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const REJECTED_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn identify(version: &str) -> String {
    static EXECUTABLE: LazyLock<u64> = LazyLock::new(|| hash_executable().unwrap_or(0));
    format!("{version} {:016x}", *EXECUTABLE)
}

fn hash_executable() -> io::Result<u64> {
    // The link still leads to the running file after an upgrade has replaced it.
    let file = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))?;
    let (length, mut start, mut hasher) = (file.metadata()?.len(), Vec::new(), DefaultHasher::new());
    file.take(HASHED_BYTES).read_to_end(&mut start)?;
    (length, start).hash(&mut hasher);
    Ok(hasher.finish())
}

/// Ignores the quota, because each member has only one small record.
pub(crate) async fn record(store: KeyStore, member: MemberName) {
    let build = store.health.state.borrow().build.clone().into_bytes();
    let txn = Txn::new().put(Table::raw(BUILDS), member.as_str(), &build);
    while !store
        .read_local()
        .is_ok_and(|snapshot| snapshot.0.feature_level() > FEATURE_LEVEL_FIRST)
    {
        sleep(RETRY_INTERVAL).await;
    }
    loop {
        let command = txn.clone().build().expect("the record is within the limits");
        let proposed = Box::pin(store.replica.propose_anywhere(command, Instant::now() + TIMEOUT)).await;
        let is_recorded = match proposed.map_err(StoreError::unavailable) {
            Ok((outcome, _)) => outcome.is_ok(),
            Err(StoreError::Full(_)) => false,
            Err(_) => {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        // Also during an alarm, which the program may have to end by deleting rows.
        store
            .health
            .state
            .send_modify(|state| state.is_recording_build = false);
        if is_recorded {
            return;
        }
        sleep(REJECTED_RETRY_INTERVAL).await;
    }
}
