//! Runs the rounds of the kill benchmark: each kills the leader during puts and measures the outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_client::{Client, KvClient};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_bench::BenchError;
use quorate_bench::parts::{
    OpenLoop, OutageRule, WriteRecords, WriteTarget, longest_ack_interval, measure_outage, now_ns,
    recovered_at_ns,
};
use tokio::time::{sleep, timeout};

use super::results::{Endpoints, KillResults};
use crate::load::VALUE_BYTES;
use crate::system::System;

const PERIOD: Duration = Duration::from_millis(1);
/// A put that is sent this long after its scheduled time counts as late.
const LATE_THRESHOLD_NS: u64 = 1_000_000;
/// The minimum number of acknowledged puts before the kill.
const WARM_UP_PUTS: usize = 500;
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// A round counts as unrecovered if no put is acknowledged for this long after the kill.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the measurement continues after recovery, to catch a second outage.
const TIME_AFTER_RECOVERY: Duration = Duration::from_millis(500);
/// A typical client timeout for a put.
const PUT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(systems: &[System], rounds: u32) -> Result<Vec<KillResults>, BenchError> {
    let pairs = systems.iter().flat_map(|system| {
        Endpoints::BOTH.map(|known_endpoints| (system, KillResults::new(system.kind, known_endpoints)))
    });
    let mut pairs: Vec<(&System, KillResults)> = pairs.collect();
    for number in 0..rounds {
        for (system, kills) in &mut pairs {
            let (name, client) = (kills.kind.name(), kills.known_endpoints.name());
            eprintln!("kill {} of {rounds}: {name}, {client}", number + 1);
            round(system, kills).await?;
        }
    }
    Ok(pairs.into_iter().map(|(_, kills)| kills).collect())
}

async fn round(system: &System, kills: &mut KillResults) -> Result<(), BenchError> {
    let leader = system.wait_until_stable().await?;
    let endpoints = endpoints(system.addresses(), leader, kills.known_endpoints);
    let client = Client::connect(&endpoints, None).await;
    let client = client.map_err(|error| BenchError::Etcd(format!("connect: {error}")))?;
    let puts = Puts {
        client: client.kv_client(),
        sent: AtomicU64::new(0),
    };
    let load = OpenLoop::start(Arc::new(puts), PERIOD)?;
    let warmed_up = load.wait_for(|records| (records.acked().count() >= WARM_UP_PUTS).then_some(()));
    if timeout(WARM_UP_TIMEOUT, warmed_up).await.ok().flatten().is_none() {
        return Err(BenchError::not_ready(
            kills.kind.name(),
            WARM_UP_TIMEOUT,
            format!(
                "too few puts were acknowledged during warm-up; first failure: {:?}",
                load.snapshot().failed().next()
            ),
        ));
    }
    let kill_started_ns = now_ns();
    system.kill(leader)?;
    let kill_finished_ns = now_ns();
    let first_ack = load.wait_for(|records| recovered_at_ns(records.writes(), kill_finished_ns));
    let recovered = timeout(RECOVERY_TIMEOUT, first_ack)
        .await
        .ok()
        .flatten()
        .is_some();
    sleep(TIME_AFTER_RECOVERY).await;
    let end_ns = now_ns();
    let records = load.finish().await?;
    record_round(kills, &records, (kill_started_ns, kill_finished_ns, end_ns));
    kills.unrecovered += u32::from(!recovered);
    system.restart(leader).await
}

fn endpoints(addresses: &[String], leader: usize, known_endpoints: Endpoints) -> Vec<String> {
    match known_endpoints {
        Endpoints::All => addresses.to_vec(),
        Endpoints::Follower => {
            let follower = addresses.get((leader + 1) % addresses.len().max(1));
            follower.into_iter().cloned().collect()
        }
    }
}

fn record_round(
    kills: &mut KillResults,
    records: &WriteRecords,
    (kill_started_ns, kill_finished_ns, end_ns): (u64, u64, u64),
) {
    let writes = records.writes();
    kills.rounds += 1;
    let outage = measure_outage(
        OutageRule::FaultToAck,
        writes,
        kill_started_ns,
        kill_finished_ns,
        end_ns,
    );
    kills
        .outages_ns
        .extend(outage.map(|interval| interval.duration_ns));
    let between_acks = longest_ack_interval(writes, kill_started_ns, end_ns);
    kills
        .longest_between_acks_ns
        .extend(between_acks.map(|interval| interval.duration_ns));
    let latencies_ns = writes
        .iter()
        .filter_map(|write| Some(write.acked_ns()?.saturating_sub(write.sent_ns)));
    kills.slowest_puts_ns.extend(latencies_ns.max());
    kills.puts += writes.len() as u64;
    kills.sent_late += records.late_count(LATE_THRESHOLD_NS);
    for (_, why) in records.failed() {
        kills.failed += 1;
        kills.first_failure.get_or_insert_with(|| why.to_owned());
    }
}

/// Sends puts that rotate through 1,000 keys.
struct Puts {
    client: KvClient,
    sent: AtomicU64,
}

impl WriteTarget for Puts {
    fn write(&self, sequence: u64) -> BoxFuture<'static, Result<u64, String>> {
        let mut client = self.client.clone();
        let key = format!("bench/kill/{}", self.sent.fetch_add(1, Ordering::Relaxed) % 1_000);
        async move {
            let put = client.put(key, vec![b'v'; VALUE_BYTES], None);
            match timeout(PUT_TIMEOUT, put).await {
                Ok(Ok(_)) => Ok(sequence),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("no response within {} s", PUT_TIMEOUT.as_secs())),
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use quorate_bench::parts::{WriteOutcome, WriteRecord};

    use super::*;
    use crate::plan::SystemKind;

    #[test]
    fn client_gets_all_members_or_one_follower() {
        let addresses = ["a", "b", "c"].map(str::to_owned);
        let cases: [(usize, Endpoints, &[&str]); 3] = [
            (1, Endpoints::All, &["a", "b", "c"]),
            (1, Endpoints::Follower, &["c"]),
            (2, Endpoints::Follower, &["a"]),
        ];
        for (leader, known_endpoints, want) in cases {
            assert_eq!(endpoints(&addresses, leader, known_endpoints), want);
        }
    }

    #[test]
    fn round_records_outage_slowest_put_and_failures() {
        let mut records = WriteRecords::default();
        let ms = 1_000_000;
        // The kill lasts from 100 to 101 ms, and the outage ends at 130 ms. One put was in flight, and
        // one failed.
        for (sent, at) in [
            (98, Some(99)),
            (99, Some(400)),
            (102, None),
            (103, Some(130)),
            (130, Some(131)),
        ] {
            records.add(WriteRecord {
                sequence: sent,
                due_ns: sent * ms,
                sent_ns: sent * ms,
                outcome: match at {
                    Some(at) => WriteOutcome::Acked {
                        at_ns: at * ms,
                        returned: 0,
                    },
                    None => WriteOutcome::Failed {
                        why: "gone".to_owned(),
                    },
                },
            });
        }
        let mut kills = KillResults::new(SystemKind::Etcd, Endpoints::All);
        record_round(&mut kills, &records, (100 * ms, 101 * ms, 200 * ms));
        assert_eq!(kills.outages_ns, [30 * ms]);
        assert_eq!(kills.slowest_puts_ns, [301 * ms]);
        assert_eq!(
            (kills.rounds, kills.failed, kills.puts, kills.sent_late),
            (1, 1, 5, 0)
        );
        assert_eq!(kills.first_failure.as_deref(), Some("gone"));
    }
}
