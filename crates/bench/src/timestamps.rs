//! The timestamps benchmark: the throughput of timestamps and ids, and the outage when the leader dies.
//!
//! The callers run in this process, and the replicas are separate processes on the same machine. Only
//! responses that arrive within the measured interval count. There are three measurements:
//!
//! - Many callers that share one client and allocate in batches.
//! - Callers that allocate one value at a time, each with its own client and one request in flight.
//! - The longest times without a response around a SIGKILL of the leader, for one caller that allocates
//!   timestamps and one that writes.

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_client::Client;
use quorate_local::{Cluster, ClusterConfig};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::data_dir::DataDir;
use crate::error::BenchError;
use crate::host_stats;
use crate::percentile::Percentiles;
use crate::progress::Progress;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const BATCHED_CALLERS: usize = 64;
const BATCH_SIZE: u32 = 1_000;
/// How long the callers run before the kill, and the minimum for which they run after it.
const TIME_AROUND_KILL: Duration = Duration::from_millis(300);

/// The options of the timestamps benchmark.
#[derive(Debug, Clone)]
pub struct TimestampOptions {
    /// The `quorate` binary that the replicas run.
    pub program: PathBuf,
    /// The number of replicas: one, three or five.
    pub replicas: usize,
    /// How long each rate is measured.
    pub duration: Duration,
    /// The number of clients, each with its own stream and one request in flight.
    pub streams: usize,
    /// How many times the leader is killed.
    pub kills: u32,
    /// The commit that the replicas were built from, recorded in the report.
    pub commit: String,
}

/// The results of the timestamps benchmark.
#[derive(Debug, Clone)]
pub struct TimestampReport {
    /// Timestamps per second, allocated in batches.
    pub batched_per_s: u64,
    /// Requests per second for one timestamp each, with one request in flight per stream.
    pub requests_per_s: u64,
    /// Ids per second, allocated in batches.
    pub ids_per_s: u64,
    /// Requests per second for one id each.
    pub id_requests_per_s: u64,
    /// The longest time without a timestamp at each kill, in milliseconds. `None` if no leader was killed.
    pub outage_ms: Option<Percentiles>,
    /// The longest time without a response to a write, at the same kills.
    pub write_outage_ms: Option<Percentiles>,
    options: TimestampOptions,
    load_averages: [Option<f64>; 2], // Before and after the run.
    at_unix_ms: u64,
}

impl TimestampReport {
    /// Formats the report as text.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = format!(
            "{:>12} timestamps/s by {BATCHED_CALLERS} callers of one client, {BATCH_SIZE} at a time\n\
             {:>12} requests/s for one timestamp over {streams} streams, one in flight on each\n\
             {:>12} ids/s by {BATCHED_CALLERS} callers of one client, {BATCH_SIZE} at a time\n\
             {:>12} requests/s for one id from {streams} clients, one in flight from each\n",
            self.batched_per_s,
            self.requests_per_s,
            self.ids_per_s,
            self.id_requests_per_s,
            streams = self.options.streams,
        );
        let outages = [
            ("a timestamp", &self.outage_ms),
            ("a write response", &self.write_outage_ms),
        ];
        for (what, outage) in outages {
            if let Some(outage) = outage {
                let _ = writeln!(
                    text,
                    "{:>12.1} ms without {what} when the leader is killed (median of {}; p90 {:.1}, max {:.1})",
                    outage.p50, self.options.kills, outage.p90, outage.max
                );
            }
        }
        text
    }

    /// Formats the report as one newline-terminated line of JSON.
    #[must_use]
    pub fn json_line(&self) -> String {
        let [before, after] = self.load_averages;
        let line = json!({
            "bench": "timestamps",
            "batched_per_s": self.batched_per_s,
            "requests_per_s": self.requests_per_s,
            "ids_per_s": self.ids_per_s,
            "id_requests_per_s": self.id_requests_per_s,
            "streams": self.options.streams,
            "gap_ms": self.outage_ms.map(Percentiles::json),
            "write_gap_ms": self.write_outage_ms.map(Percentiles::json),
            "deaths": self.options.kills,
            "replicas": self.options.replicas,
            "load": { "before": before, "after": after, "cores": host_stats::cores() },
            "commit": self.options.commit,
            "at_unix_ms": self.at_unix_ms,
        });
        line.to_string() + "\n"
    }
}

/// Runs the timestamps benchmark and reports its progress. Dropping the future kills the processes that it
/// started.
pub fn timestamps<'a>(
    options: &'a TimestampOptions,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<TimestampReport, BenchError>> {
    Box::pin(measure_timestamps(options, progress))
}

async fn measure_timestamps(
    options: &TimestampOptions,
    progress: &Progress,
) -> Result<TimestampReport, BenchError> {
    options.check()?;
    let data_dir = DataDir::new(None)?;
    let load_before = host_stats::load_average();
    let config = ClusterConfig::new(&options.program, data_dir.path()).replicas(options.replicas);
    let cluster = Cluster::start(config).await?;
    cluster.ready(READY_TIMEOUT).await?;
    let connect = || Client::connect(cluster.seeds()).map_err(BenchError::call("connect to the cluster"));
    let client = connect()?;
    warm_up(&client).await?;
    progress(format!("{} replicas are serving timestamps", options.replicas));

    let callers: Vec<Client> = (0..BATCHED_CALLERS).map(|_| client.clone()).collect();
    let batched_per_s = rate(&callers, BATCH_SIZE, options.duration, take_timestamps).await?;
    progress(format!("{batched_per_s} timestamps/s, {BATCH_SIZE} at a time"));
    let ids_per_s = rate(&callers, BATCH_SIZE, options.duration, take_ids).await?;
    progress(format!("{ids_per_s} ids/s, {BATCH_SIZE} at a time"));

    let streams: Vec<Client> = (0..options.streams)
        .map(|_| connect())
        .collect::<Result<_, _>>()?;
    for stream in &streams {
        warm_up(stream).await?;
    }
    let requests_per_s = rate(&streams, 1, options.duration, take_timestamps).await?;
    progress(format!(
        "{requests_per_s} requests/s over {} streams",
        options.streams
    ));
    let id_requests_per_s = rate(&streams, 1, options.duration, take_ids).await?;
    progress(format!("{id_requests_per_s} requests/s for an id"));
    for stream in streams {
        stream.close().await;
    }

    let (mut outages, mut write_outages) = (Vec::new(), Vec::new());
    for kill_number in 1..=options.kills {
        let [timestamp, write] = measure_kill_outages(&cluster, &client).await?;
        progress(format!(
            "kill {kill_number} of {}: {timestamp:.1?} without a timestamp, {write:.1?} without a write \
             response",
            options.kills
        ));
        outages.push(crate::clock::to_ns(timestamp));
        write_outages.push(crate::clock::to_ns(write));
    }
    client.close().await;
    cluster.stop(READY_TIMEOUT).await;
    data_dir.finish(true, progress);
    Ok(TimestampReport {
        batched_per_s,
        requests_per_s,
        ids_per_s,
        id_requests_per_s,
        outage_ms: Percentiles::of_ns(&outages),
        write_outage_ms: Percentiles::of_ns(&write_outages),
        options: options.clone(),
        load_averages: [load_before, host_stats::load_average()],
        at_unix_ms: host_stats::unix_ms(),
    })
}

impl TimestampOptions {
    fn check(&self) -> Result<(), BenchError> {
        let reject = |what: String| Err(BenchError::Usage(what));
        if ![1, 3, 5].contains(&self.replicas) {
            return reject(format!("--replicas is {}; use 1, 3 or 5", self.replicas));
        }
        if self.replicas == 1 && self.kills > 0 {
            return reject("a single replica cannot fail over; use --deaths 0 or more replicas".to_owned());
        }
        if !(1..=1_000).contains(&self.streams) {
            return reject(format!("--streams is {}; use 1 to 1000", self.streams));
        }
        if self.duration.is_zero() {
            return reject("--seconds is 0; use at least 1".to_owned());
        }
        Ok(())
    }
}

/// Allocates one timestamp, to establish the connection.
async fn warm_up(client: &Client) -> Result<(), BenchError> {
    let taken = client.timestamps().one().await;
    taken.map(drop).map_err(BenchError::call("allocate a timestamp"))
}

async fn take_timestamps(client: Client, count: u32) -> Result<(), quorate_client::Error> {
    client.timestamps().take(count).await.map(drop)
}

/// Writes a Raft log entry. Unlike `take`, `allocate` sends a request id, so its result is logged.
async fn write(client: Client) -> Result<(), quorate_client::Error> {
    client.ids().allocate(1).await.map(drop)
}

async fn take_ids(client: Client, count: u32) -> Result<(), quorate_client::Error> {
    client.ids().take(count.into()).await.map(drop)
}

/// The values allocated per second while each caller repeatedly takes `count` of them for `time`.
async fn rate<T>(
    callers: &[Client],
    count: u32,
    time: Duration,
    take: fn(Client, u32) -> T,
) -> Result<u64, BenchError>
where
    T: Future<Output = Result<(), quorate_client::Error>> + Send + 'static,
{
    let taken = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for client in callers {
        let (client, taken) = (client.clone(), Arc::clone(&taken));
        tasks.spawn(async move {
            loop {
                if let Err(error) = take(client.clone(), count).await {
                    return error;
                }
                taken.fetch_add(count.into(), Ordering::Relaxed);
            }
        });
    }
    // Warm up first, because caches and flow-control windows start cold.
    let warm_up_result = timeout(time / 10, tasks.join_next()).await;
    let (started, before) = (Instant::now(), taken.load(Ordering::Relaxed));
    let failed = match warm_up_result {
        Err(_) => timeout(time, tasks.join_next()).await,
        failed => failed,
    };
    if let Ok(Some(Ok(error))) = failed {
        return Err(BenchError::call("allocate timestamps or ids")(error));
    }
    let (after, elapsed) = (taken.load(Ordering::Relaxed), started.elapsed());
    let per_s = u128::from(after - before) * 1_000_000 / elapsed.as_micros().max(1);
    Ok(u64::try_from(per_s).unwrap_or(u64::MAX))
}

/// Kills the leader, and returns the longest times without a timestamp and without a response to a write.
/// Restarts the killed replica before returning.
async fn measure_kill_outages(cluster: &Cluster, client: &Client) -> Result<[Duration; 2], BenchError> {
    let leader = cluster.ready(READY_TIMEOUT).await?;
    let leader = cluster.process_by_address(&leader.address);
    let leader = leader.ok_or_else(|| {
        BenchError::Internal("the leader is not one of the benchmark's replicas".to_owned())
    })?;
    let killed = OnceLock::new();
    let killing = async {
        sleep(TIME_AROUND_KILL).await;
        leader.kill()?;
        // Cannot fail, because it is set only here.
        let _ = killed.set(Instant::now());
        Ok(())
    };
    let (timestamp, write, ()) = tokio::try_join!(
        longest_outage(&killed, || take_timestamps(client.clone(), 1)),
        longest_outage(&killed, || write(client.clone())),
        killing,
    )?;
    leader.exited().await;
    leader.start()?;
    cluster.ready(READY_TIMEOUT).await?;
    Ok([timestamp, write])
}

/// Repeats `call`, and returns the longest wait for a response that arrived after the kill.
async fn longest_outage<T>(killed: &OnceLock<Instant>, call: impl Fn() -> T) -> Result<Duration, BenchError>
where
    T: Future<Output = Result<(), quorate_client::Error>>,
{
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        call()
            .await
            .map_err(BenchError::call("get a response during the failover"))?;
        if let Some(killed) = killed.get() {
            longest = longest.max(last.elapsed());
            if killed.elapsed() >= TIME_AROUND_KILL {
                return Ok(longest);
            }
        }
        last = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> TimestampOptions {
        TimestampOptions {
            program: "quorate".into(),
            replicas: 3,
            duration: Duration::from_secs(1),
            streams: 64,
            kills: 2,
            commit: "abc".to_owned(),
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        let cases: [(&str, fn(&mut TimestampOptions)); 4] = [
            ("--replicas", |options| options.replicas = 2),
            ("--deaths", |options| options.replicas = 1),
            ("--streams", |options| options.streams = 0),
            ("--seconds", |options| options.duration = Duration::ZERO),
        ];
        assert!(options().check().is_ok());
        for (flag, change) in cases {
            let mut options = options();
            change(&mut options);
            let error = options.check().expect_err(flag).to_string();
            assert!(error.contains(flag), "{flag}: {error}");
        }
    }

    #[test]
    fn report_is_formatted_as_table_and_json() {
        let report = TimestampReport {
            batched_per_s: 5_000_001,
            requests_per_s: 20_002,
            ids_per_s: 3_000_003,
            id_requests_per_s: 10_004,
            outage_ms: Percentiles::of_ns(&[9_000_000, 12_000_000]),
            write_outage_ms: Percentiles::of_ns(&[8_000_000]),
            options: options(),
            load_averages: [Some(0.5), None],
            at_unix_ms: 7,
        };
        let table = report.table();
        for figure in [
            "5000001 timestamps/s",
            "20002 requests/s",
            "3000003 ids/s",
            "10004 requests/s",
            "9.0 ms without a timestamp",
            "8.0 ms without a write response",
        ] {
            assert!(table.contains(figure), "{table}");
        }
        let line: serde_json::Value = serde_json::from_str(&report.json_line()).expect("JSON");
        assert_eq!(line["requests_per_s"], 20_002);
        assert_eq!(line["id_requests_per_s"], 10_004);
        assert_eq!(line["gap_ms"]["max"], 12.0);
    }
}
