//! Writes large values at each replica, so that appends and snapshots span many packets and fill a slow link.

use std::time::Duration;

use quorate::Readiness;
use quorate::unstable::Replica;
use quorate_host::entropy;
use quorate_kv::{KvOp, KvPut, KvTxn};
use quorate_machine::Command;
use tokio::time::{Instant, sleep};

use super::{CALL_TIMEOUT, now, random_ms, recovery_deadline};
use crate::oracle::Oracle;
use crate::phases;

const BYTES_MAX: u64 = 600_000;
/// The delay before the first write, because a replica that has just started may not be a member yet.
const STARTUP: Duration = Duration::from_secs(2);

/// Writes until the workload ends, and never returns. The oracle checks the values through state digests.
pub(crate) async fn large_values(name: &'static str, replica: &Replica, oracle: &Oracle) {
    sleep(STARTUP).await;
    while now() < phases::load_end() {
        let put = KvPut {
            key: format!("large/{name}").into(),
            value: vec![7; (entropy::random_u64() % BYTES_MAX) as usize].into(),
            lease: 0,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        let command = Command::from(KvTxn {
            compares: Vec::new(),
            success: vec![KvOp::Put(put)],
            failure: Vec::new(),
        });
        let must_succeed = now() >= recovery_deadline() && replica.readiness() == Readiness::Ready;
        let written = replica
            .propose_anywhere(command, Instant::now() + CALL_TIMEOUT)
            .await;
        if must_succeed && !matches!(written, Ok((Ok(_), _))) {
            oracle.violation(format!("{name} cannot write a large value: {written:?}"));
        }
        sleep(random_ms(1_000, 4_000)).await;
    }
    std::future::pending().await
}
