//! Timestamps and ids: how many a second there are, and how long no timestamp comes when its leader dies.
//!
//! Promises: the callers are this process, the replicas are processes of their own, and all of them share the machine; what is counted
//! was answered within the time that is measured. Three things are measured: callers who take many at a time through one client;
//! single ones through clients of their own, one request under way from each; and the longest silences of two callers around a SIGKILL,
//! one of whom takes timestamps while the other writes.

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_client::Client;
use quorate_local::{Cluster, Plan};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::error::BenchError;
use crate::percentile::Percentiles;
use crate::progress::Progress;
use crate::run::Place;
use crate::surroundings;

/// Until a cluster serves, at first and after a death.
const READY_PATIENCE: Duration = Duration::from_secs(60);
/// Callers of the one client who take many at a time.
const BATCHED_CALLERS: usize = 64;
/// What each of them takes.
const BATCH: u32 = 1_000;
/// Before a death, so that the caller is under way, and at least as long after it.
const AROUND_A_DEATH: Duration = Duration::from_millis(300);

/// Settings of a run.
#[derive(Debug, Clone)]
pub struct TimestampOptions {
    /// The `quorate` binary that the replicas run.
    pub program: PathBuf,
    /// One, three or five.
    pub replicas: usize,
    /// How long each rate is measured.
    pub time: Duration,
    /// Streams with one request under way on each.
    pub streams: usize,
    /// How many leaders die.
    pub deaths: u32,
    /// The commit of the replicas' source, for the record.
    pub commit: String,
}

/// What was measured.
#[derive(Debug, Clone)]
pub struct TimestampReport {
    /// Timestamps a second, taken many at a time.
    pub batched_per_s: u64,
    /// Requests a second, each over a stream of its own for one timestamp.
    pub requests_per_s: u64,
    /// Ids a second, taken many at a time.
    pub ids_per_s: u64,
    /// Requests a second for one id each.
    pub id_requests_per_s: u64,
    /// The longest time without a timestamp at each death, milliseconds; `None` when nobody died.
    pub gap_ms: Option<Percentiles>,
    /// The same without an answer to a write, at the same deaths.
    pub write_gap_ms: Option<Percentiles>,
    options: TimestampOptions,
    load: [Option<f64>; 2],
    at_unix_ms: u64,
}

impl TimestampReport {
    /// For people.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = format!(
            "{:>12} timestamps/s by {BATCHED_CALLERS} callers of one client, {BATCH} at a time\n\
             {:>12} requests/s for one timestamp over {streams} streams, one in flight on each\n\
             {:>12} ids/s by {BATCHED_CALLERS} callers of one client, {BATCH} at a time\n\
             {:>12} requests/s for one id from {streams} clients, one in flight from each\n",
            self.batched_per_s,
            self.requests_per_s,
            self.ids_per_s,
            self.id_requests_per_s,
            streams = self.options.streams,
        );
        let gaps = [
            ("a timestamp", &self.gap_ms),
            ("a write response", &self.write_gap_ms),
        ];
        for (what, gap) in gaps {
            if let Some(gap) = gap {
                let _ = writeln!(
                    text,
                    "{:>12.1} ms without {what} when the leader is killed (median of {}; p90 {:.1}, max {:.1})",
                    gap.p50, self.options.deaths, gap.p90, gap.max
                );
            }
        }
        text
    }

    /// One line of JSON, with its newline.
    #[must_use]
    pub fn json_line(&self) -> String {
        let gap = |of: &Percentiles| json!({ "p50": of.p50, "p90": of.p90, "p99": of.p99, "max": of.max });
        let line = json!({
            "bench": "timestamps",
            "batched_per_s": self.batched_per_s,
            "requests_per_s": self.requests_per_s,
            "ids_per_s": self.ids_per_s,
            "id_requests_per_s": self.id_requests_per_s,
            "streams": self.options.streams,
            "gap_ms": self.gap_ms.as_ref().map(gap),
            "write_gap_ms": self.write_gap_ms.as_ref().map(gap),
            "deaths": self.options.deaths,
            "replicas": self.options.replicas,
            "load": { "before": self.load[0], "after": self.load[1], "cores": surroundings::cores() },
            "commit": self.options.commit,
            "at_unix_ms": self.at_unix_ms,
        });
        line.to_string() + "\n"
    }
}

/// Measures, telling on the way. Dropping the future kills what it started.
///
/// # Errors
/// [`BenchError`].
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
    let place = Place::new(None)?;
    let load_before = surroundings::load();
    let plan = Plan::new(&options.program, place.path()).replicas(options.replicas);
    let cluster = Cluster::start(plan).await?;
    cluster.ready(READY_PATIENCE).await?;
    let connect = || Client::connect(cluster.seeds()).map_err(BenchError::call("connect to the cluster"));
    let client = connect()?;
    served(&client).await?;
    progress(format!("{} replicas are serving timestamps", options.replicas));

    let callers: Vec<Client> = (0..BATCHED_CALLERS).map(|_| client.clone()).collect();
    let batched_per_s = rate(&callers, BATCH, options.time, timestamps_of).await?;
    progress(format!("{batched_per_s} timestamps/s, {BATCH} at a time"));
    let ids_per_s = rate(&callers, BATCH, options.time, ids_of).await?;
    progress(format!("{ids_per_s} ids/s, {BATCH} at a time"));

    let streams: Vec<Client> = (0..options.streams)
        .map(|_| connect())
        .collect::<Result<_, _>>()?;
    for stream in &streams {
        served(stream).await?;
    }
    let requests_per_s = rate(&streams, 1, options.time, timestamps_of).await?;
    progress(format!(
        "{requests_per_s} requests/s over {} streams",
        options.streams
    ));
    let id_requests_per_s = rate(&streams, 1, options.time, ids_of).await?;
    progress(format!("{id_requests_per_s} requests/s for an id"));
    for stream in streams {
        stream.close().await;
    }

    let (mut gaps, mut write_gaps) = (Vec::new(), Vec::new());
    for death in 1..=options.deaths {
        let [timestamp, write] = silences(&cluster, &client).await?;
        progress(format!(
            "kill {death} of {}: {timestamp:.1?} without a timestamp, {write:.1?} without a write \
             response",
            options.deaths
        ));
        gaps.push(crate::clock::ns(timestamp));
        write_gaps.push(crate::clock::ns(write));
    }
    client.close().await;
    cluster.stop(READY_PATIENCE).await;
    place.leave(true, progress);
    Ok(TimestampReport {
        batched_per_s,
        requests_per_s,
        ids_per_s,
        id_requests_per_s,
        gap_ms: Percentiles::of_ns(&gaps),
        write_gap_ms: Percentiles::of_ns(&write_gaps),
        options: options.clone(),
        load: [load_before, surroundings::load()],
        at_unix_ms: surroundings::unix_ms(),
    })
}

impl TimestampOptions {
    fn check(&self) -> Result<(), BenchError> {
        let refuse = |what: String| Err(BenchError::Usage(what));
        if ![1, 3, 5].contains(&self.replicas) {
            return refuse(format!("--replicas is {}; use 1, 3 or 5", self.replicas));
        }
        if self.replicas == 1 && self.deaths > 0 {
            return refuse("a single replica cannot fail over; use --deaths 0 or more replicas".to_owned());
        }
        if !(1..=1_000).contains(&self.streams) {
            return refuse(format!("--streams is {}; use 1 to 1000", self.streams));
        }
        if self.time.is_zero() {
            return refuse("--seconds is 0; use at least 1".to_owned());
        }
        Ok(())
    }
}

/// Takes the first timestamp of a client, which also connects it.
async fn served(client: &Client) -> Result<(), BenchError> {
    let taken = client.timestamps().one().await;
    taken.map(drop).map_err(BenchError::call("allocate a timestamp"))
}

async fn timestamps_of(client: Client, count: u32) -> Result<(), quorate_client::Error> {
    client.timestamps().take(count).await.map(drop)
}

/// An entry of the log: ids that are asked for with a number of the client's.
async fn write(client: Client) -> Result<(), quorate_client::Error> {
    client.ids().allocate(1).await.map(drop)
}

async fn ids_of(client: Client, count: u32) -> Result<(), quorate_client::Error> {
    client.ids().take(count.into()).await.map(drop)
}

/// Numbers a second, when each caller takes `count` again and again for `time`.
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
    let mut taking = JoinSet::new();
    for client in callers {
        let (client, taken) = (client.clone(), Arc::clone(&taken));
        taking.spawn(async move {
            loop {
                if let Err(error) = take(client.clone(), count).await {
                    return error;
                }
                taken.fetch_add(count.into(), Ordering::Relaxed);
            }
        });
    }
    // The first answers find caches and windows cold.
    let warm = timeout(time / 10, taking.join_next()).await;
    let (begun, before) = (Instant::now(), taken.load(Ordering::Relaxed));
    let failed = match warm {
        Err(_) => timeout(time, taking.join_next()).await,
        failed => failed,
    };
    if let Ok(Some(Ok(error))) = failed {
        return Err(BenchError::call("allocate timestamps or ids")(error));
    }
    let (after, elapsed) = (taken.load(Ordering::Relaxed), begun.elapsed());
    let per_s = u128::from(after - before) * 1_000_000 / elapsed.as_micros().max(1);
    Ok(u64::try_from(per_s).unwrap_or(u64::MAX))
}

/// Kills the leader; gives the longest times in which a caller got no timestamp, and another one no answer to a write. Leaves the cluster
/// whole.
async fn silences(cluster: &Cluster, client: &Client) -> Result<[Duration; 2], BenchError> {
    let leader = cluster.ready(READY_PATIENCE).await?;
    let leader = cluster.process_at(&leader.address);
    let leader = leader
        .ok_or_else(|| BenchError::Broken("the leader is not one of the benchmark's replicas".to_owned()))?;
    let killed = OnceLock::new();
    let killing = async {
        sleep(AROUND_A_DEATH).await;
        leader.kill()?;
        // Set here only.
        let _ = killed.set(Instant::now());
        Ok(())
    };
    let (timestamp, write, ()) = tokio::try_join!(
        longest_silence(&killed, || timestamps_of(client.clone(), 1)),
        longest_silence(&killed, || write(client.clone())),
        killing,
    )?;
    leader.exited().await;
    leader.start()?;
    cluster.ready(READY_PATIENCE).await?;
    Ok([timestamp, write])
}

/// Calls again and again; gives the longest time between two answers from when the leader is `killed`.
async fn longest_silence<T>(killed: &OnceLock<Instant>, call: impl Fn() -> T) -> Result<Duration, BenchError>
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
            if killed.elapsed() >= AROUND_A_DEATH {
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
            time: Duration::from_secs(1),
            streams: 64,
            deaths: 2,
            commit: "abc".to_owned(),
        }
    }

    #[test]
    fn what_cannot_be_done_is_refused() {
        let cases: [(&str, fn(&mut TimestampOptions)); 4] = [
            ("--replicas", |options| options.replicas = 2),
            ("--deaths", |options| options.replicas = 1),
            ("--streams", |options| options.streams = 0),
            ("--seconds", |options| options.time = Duration::ZERO),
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
    fn a_report_is_for_people_and_for_scripts() {
        let report = TimestampReport {
            batched_per_s: 5_000_001,
            requests_per_s: 20_002,
            ids_per_s: 3_000_003,
            id_requests_per_s: 10_004,
            gap_ms: Percentiles::of_ns(&[9_000_000, 12_000_000]),
            write_gap_ms: Percentiles::of_ns(&[8_000_000]),
            options: options(),
            load: [Some(0.5), None],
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
