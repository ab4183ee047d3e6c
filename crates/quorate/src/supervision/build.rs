//! Identifies this build of the program, and records it in the store for the time when this replica is absent.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::sync::LazyLock;
use std::time::Duration;

use quorate_types::MemberName;
use tokio::time::{Instant, sleep};

use crate::health::reserved_keys::BUILDS;
use crate::store::error::StoreError;
use crate::store::handle::{KeyStore, TIMEOUT};
use crate::store::swap::{Swap, swap_command};
use crate::store::table::Table;
use crate::store::txn::check_applied;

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
    loop {
        let is_recorded = match write_record(&store, &member, &build).await {
            Ok(Ok(())) => true,
            Err(StoreError::Full(_)) => false,
            Ok(Err(StoreError::Conflict)) | Err(_) => {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            Ok(Err(_)) => false,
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

/// The inner result is the cluster's decision.
async fn write_record(
    store: &KeyStore,
    member: &MemberName,
    build: &[u8],
) -> Result<Result<(), StoreError>, StoreError> {
    let (table, key) = (Table::raw(BUILDS), member.as_str());
    let old = store.get(table, key).await?;
    let command = swap_command(vec![Swap::put(table, key, old.as_ref(), &build.to_vec())?]);
    let proposed = Box::pin(store.replica.propose_anywhere(command, Instant::now() + TIMEOUT)).await;
    Ok(check_applied(proposed.map_err(StoreError::unavailable)?.0))
}
