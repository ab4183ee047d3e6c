//! A soak run: a series of clusters, each of which goes through several *rounds* of faults under load.
//!
//! After each round the cluster must recover and serve, and every response is checked. Each round uses
//! its own keys, so that histories stay small enough to check. Latency is not checked, only that every wait
//! ends.

use std::path::Path;
use std::slice;
use std::time::{Duration, Instant};

use quorate_client::Client;
use quorate_testkit::KitError;
use quorate_testkit::checker::linearizability::{self, Verdict};
use quorate_testkit::convergence::wait_until_converged;
use quorate_testkit::data_nodes::DataNodes;
use quorate_testkit::etcd_load::{EtcdLoad, EtcdLoadOptions};
use quorate_testkit::load::{Load, LoadOptions};
use quorate_testkit::netns::NetnsCluster;
use quorate_testkit::record::WriteOutcome;
use quorate_testkit::record::keys::CallOutcome;
use quorate_testkit::timestamp_load::TimestampLoad;
use quorate_types::NodeId;
use tokio::time::sleep;

use crate::LONG_TIMEOUT;
use crate::injector::{DisksAndClocks, FaultInjector, bandwidth_limit_unavailable, find_libfaketime};
use crate::proxy::Proxy;
use crate::report::{CheckCounts, Report};
use crate::schedule::{FaultKind, Schedule, Step};

const ROUNDS_PER_CLUSTER: u64 = 10;
/// The number of responses that each API must give after the faults have healed.
const RESPONSES_AFTER_HEALING: u64 = 100;
const DATA_NODES: usize = 3;
/// The number of shards of the data nodes' collection. Each shard is one channel.
const SHARDS: u32 = 6;
/// The step limit of the linearizability search for one key.
const STEPS_MAX: usize = 2_000_000;
/// The number of violations reported for each checker. The rest are mostly their consequences.
const VIOLATIONS_SHOWN: usize = 5;

pub(crate) struct Options<'a> {
    pub(crate) program: &'a Path,
    pub(crate) seed: u64,
    /// The cluster sizes, used round-robin.
    pub(crate) replicas: &'a [usize],
    /// No new round begins after this time, once every kind of fault has occurred.
    pub(crate) duration: Duration,
    /// The kinds of fault to inject. There must be at least one.
    pub(crate) kinds: &'a [FaultKind],
    /// If true, the etcd clients use a proxy, only one replica fails at a time, and no call may fail.
    pub(crate) through_proxy: bool,
}

/// Runs until a check finds a violation, or the time is up.
pub(crate) fn run(options: &Options<'_>) -> Report {
    let began = Instant::now();
    let mut kinds = options.kinds.to_vec();
    let sizes: Vec<String> = options.replicas.iter().map(ToString::to_string).collect();
    let only = if kinds == FaultKind::ALL {
        String::new()
    } else {
        format!(
            " --only {}",
            kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(",")
        )
    };
    let proxy = if options.through_proxy { " --proxy" } else { "" };
    let mut report = Report {
        seed: options.seed,
        command: format!(
            "cargo soak --seed {} --replicas {} --minutes {}{only}{proxy}",
            options.seed,
            sizes.join(","),
            options.duration.as_secs() / 60
        ),
        ..Report::default()
    };
    if kinds.contains(&FaultKind::ClockJump) && find_libfaketime().is_none() {
        kinds.retain(|kind| *kind != FaultKind::ClockJump);
        report
            .skipped_faults
            .push("clocks that jump: install Debian's package faketime".to_owned());
    }
    if kinds.contains(&FaultKind::SlowNetwork)
        && let Some(why) = bandwidth_limit_unavailable()
    {
        kinds.retain(|kind| *kind != FaultKind::SlowNetwork);
        report.skipped_faults.push(format!("a slow network: {why}"));
    }
    let mut schedule = if options.through_proxy {
        kinds.retain(|kind| *kind != FaultKind::AllLosePower);
        Schedule::new(options.seed, &kinds).one_fault_at_a_time()
    } else {
        Schedule::new(options.seed, &kinds)
    };
    let is_over = |report: &Report| {
        let has_all = kinds.iter().all(|kind| report.faults.contains_key(kind));
        !report.violations.is_empty() || (has_all && began.elapsed() >= options.duration)
    };
    for replicas in options.replicas.iter().cycle() {
        if is_over(&report) {
            break;
        }
        let result = with_cluster(options.program, *replicas, async |injector| {
            *report.clusters.entry(*replicas).or_default() += 1;
            injector.cluster().start()?;
            injector.cluster().wait_until_formed(LONG_TIMEOUT).await?;
            for _ in 0..ROUNDS_PER_CLUSTER {
                if is_over(&report) {
                    break;
                }
                let steps = schedule.round();
                if let Err(error) = round(injector, &steps, options, &mut report).await {
                    // A replica that exited or panicked explains more than the timeout does.
                    report.violations.extend(injector.heal().unwrap_or_default());
                    report.violations.extend(injector.panics());
                    return Err(error);
                }
                report.rounds += 1;
                report.elapsed = began.elapsed();
                eprintln!("{}", report.progress_line());
            }
            Ok(report.violations.is_empty())
        });
        if let Err(error) = result {
            report.violations.push(format_error_chain(&error));
        }
    }
    report.elapsed = began.elapsed();
    report
}

/// Runs `test` on a new cluster, inside its network. The logs are kept unless it returns `Ok(true)`.
fn with_cluster(
    program: &Path,
    replicas: usize,
    test: impl AsyncFnOnce(&mut FaultInjector<'_>) -> Result<bool, KitError> + Send,
) -> Result<(), KitError> {
    // Declared in this order, so that the processes end before their disks are removed.
    let (mut devices, config) = DisksAndClocks::new(program, replicas)?;
    let mut cluster = NetnsCluster::new(config)?;
    let result = {
        let mut injector = FaultInjector::new(&cluster, &mut devices);
        cluster.network().inside(async || test(&mut injector).await)
    };
    let result = result.and_then(|result| result);
    if !matches!(result, Ok(true)) {
        cluster.keep_files();
        eprintln!("logs are kept in {}", cluster.directory().display());
    }
    result.map(drop)
}

/// Runs one round: starts the load, injects and heals the faults, and checks the results.
async fn round(
    injector: &mut FaultInjector<'_>,
    steps: &[Step],
    options: &Options<'_>,
    report: &mut Report,
) -> Result<(), KitError> {
    let seeds = injector.cluster().seeds();
    let prefix = format!("s{}", report.rounds);
    let load_options = LoadOptions {
        prefix: prefix.clone(),
        writers: 3,
        readers: 2,
        pause: Duration::from_millis(10),
        deadline: LONG_TIMEOUT,
        ..LoadOptions::default()
    };
    let load = Load::start(&seeds, load_options).await?;
    let etcd_options = EtcdLoadOptions {
        prefix: prefix.clone(),
        clients: 5,
        watchers: 4,
        leases: 3,
        pause: Duration::from_millis(10),
        seed: options.seed.wrapping_add(report.rounds),
    };
    let proxy = if options.through_proxy {
        Some(Proxy::start(&seeds).await)
    } else {
        None
    };
    let endpoints = proxy
        .as_ref()
        .map_or(&seeds[..], |proxy| slice::from_ref(&proxy.address));
    let etcd = EtcdLoad::start(endpoints, etcd_options, LONG_TIMEOUT).await?;
    let clients = [connect(&seeds)?, connect(&seeds)?];
    let timestamps = TimestampLoad::start(&clients, [1, 100]);
    let data_nodes = DataNodes::start(
        &clients,
        &format!("channels{}", report.rounds),
        SHARDS,
        DATA_NODES,
    )
    .await?;

    for step in steps {
        for fault in &step.faults {
            let host = injector.inject(fault).await?;
            eprintln!(
                "{:?} of {}, for {} ms",
                fault.kind,
                injector.cluster().processes()[host].name(),
                step.duration_ms
            );
            *report.faults.entry(fault.kind).or_default() += 1;
        }
        sleep(Duration::from_millis(step.duration_ms)).await;
        report.violations.extend(injector.heal()?);
        if options.through_proxy {
            injector.cluster().wait_until_formed(LONG_TIMEOUT).await?;
        }
        sleep(Duration::from_millis(step.pause_after_ms)).await;
    }
    injector.cluster().wait_until_formed(LONG_TIMEOUT).await?;
    load.progress(RESPONSES_AFTER_HEALING, LONG_TIMEOUT).await?;
    etcd.progress(RESPONSES_AFTER_HEALING, LONG_TIMEOUT).await?;
    timestamps.progress(RESPONSES_AFTER_HEALING, LONG_TIMEOUT).await?;
    data_nodes.wait_until_assigned(LONG_TIMEOUT).await?;

    let stats = timestamps.stats();
    drop(timestamps);
    let timestamp_responses = stats.answers;
    report.checked.timestamps += timestamp_responses;
    report.violations.extend(stats.violations);
    let (channel_assignments, violations) = data_nodes.finish().await?;
    report.checked.channel_assignments += channel_assignments;
    report.violations.extend(violations);
    let records = injector.cluster().directory().join(format!("record-{prefix}"));
    check_load(load, report, &records.with_extension("quorate")).await?;
    check_etcd(
        etcd,
        options.through_proxy,
        report,
        &records.with_extension("etcd"),
    )
    .await?;
    if let Some(proxy) = proxy.filter(|_| !report.violations.is_empty()) {
        eprintln!("the proxy's log:\n{}", proxy.log());
    }
    report.violations.extend(injector.panics());
    let [client, other] = clients;
    client.ready().await?;
    let members = client.members();
    let nodes: Vec<NodeId> = members.iter().map(|member| NodeId(member.node_id)).collect();
    wait_until_converged(&client, &nodes, LONG_TIMEOUT).await?;
    client.close().await;
    other.close().await;
    Ok(())
}

fn connect(seeds: &[String]) -> Result<Client, KitError> {
    Ok(Client::builder(seeds.to_vec()).deadline(LONG_TIMEOUT).connect()?)
}

fn save_record(record: &impl std::fmt::Debug, path: &Path) {
    match std::fs::write(path, format!("{record:#?}\n")) {
        Ok(()) => eprintln!("the record is kept in {}", path.display()),
        Err(error) => eprintln!("{}: {error}", path.display()),
    }
}

async fn check_load(load: Load, report: &mut Report, path: &Path) -> Result<(), KitError> {
    let before = report.violations.len();
    let recorded = load.finish(LONG_TIMEOUT).await?;
    let record = &recorded.record;
    // A write's `fate` is its outcome as the client saw it.
    let unknown = record
        .writes
        .iter()
        .filter(|write| matches!(write.fate, WriteOutcome::Unknown(_)));
    report.checked.add(CheckCounts {
        writes: record.acknowledged() as u64,
        reads: record.reads.len() as u64,
        unknown: unknown.count() as u64,
        ..CheckCounts::default()
    });
    let violations = recorded.violations();
    report.violations.extend(summarize(&violations));
    let keys = linearizability::operations_of(record);
    let verdicts = keys
        .iter()
        .map(|(key, operations)| ((*key).to_owned(), linearizability::check(operations, STEPS_MAX)));
    record_linearizability(verdicts, report);
    if report.violations.len() > before {
        save_record(record, path);
    }
    Ok(())
}

async fn check_etcd(
    etcd: EtcdLoad,
    must_not_fail: bool,
    report: &mut Report,
    path: &Path,
) -> Result<(), KitError> {
    let before = report.violations.len();
    let recorded = etcd.finish(LONG_TIMEOUT).await?;
    let record = &recorded.record;
    // A call's `told` is its outcome as the client saw it.
    let count = |wanted: fn(&CallOutcome) -> bool| {
        record.calls.iter().filter(|call| wanted(&call.told)).count() as u64
    };
    let responses = record.watches.iter().flat_map(|watched| &watched.responses);
    report.checked.add(CheckCounts {
        etcd_calls: count(|outcome| matches!(outcome, CallOutcome::Answered(_))),
        unknown: count(|outcome| matches!(outcome, CallOutcome::Unknown(_))),
        watches: record.watches.len() as u64,
        events: responses.map(|response| response.events.len() as u64).sum(),
        leases: recorded.leases.held,
        ..CheckCounts::default()
    });
    report.violations.extend(summarize(&recorded.violations()));
    report.violations.extend(summarize(&recorded.leases.lost));
    if must_not_fail {
        let failed = record.calls.iter().filter_map(|call| match &call.told {
            CallOutcome::Unknown(error) | CallOutcome::NotExecuted(error) => {
                Some(format!("a call through the proxy failed: {error}"))
            }
            _ => None,
        });
        report.violations.extend(summarize(&Vec::from_iter(failed)));
    }
    record_linearizability(recorded.verdicts(STEPS_MAX), report);
    if report.violations.len() > before {
        save_record(&(record, &recorded.leases), path);
    }
    Ok(())
}

fn summarize<V: ToString>(violations: &[V]) -> Vec<String> {
    let mut lines: Vec<String> = violations
        .iter()
        .take(VIOLATIONS_SHOWN)
        .map(ToString::to_string)
        .collect();
    if violations.len() > VIOLATIONS_SHOWN {
        lines.push(format!(
            "and {} more violations of that kind",
            violations.len() - VIOLATIONS_SHOWN
        ));
    }
    lines
}

fn record_linearizability(verdicts: impl IntoIterator<Item = (String, Verdict)>, report: &mut Report) {
    for (key, verdict) in verdicts {
        report.checked.keys_checked += 1;
        report.checked.undecided += u64::from(verdict == Verdict::Undecided);
        report.violations.extend(verdict.finding(&key));
    }
}

fn format_error_chain(error: &KitError) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(next) = cause {
        text += &format!(": {next}");
        cause = next.source();
    }
    text
}
