//! One simulation run: starts the replicas and clients, injects faults, and reports the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate::unstable::{ChangeReason, LeaderChange};
use quorate::{Coordinator, Fault, MemoryDisk, MemoryStore, format_error_chain, unstable};
use quorate_host::entropy;
use quorate_types::Term;
use quorate_types::sabotage::BUG_ENV;
use tokio::sync::watch;
use tokio::time::sleep;

use super::clock;
use super::config::RunConfig;
use super::faults::{ExitReason, FaultInjector, FaultTargets, ReplicaControl};
use super::invariants::{audit, check_all_assigned};
use super::load::{self, CLIENTS, ClientContext, READERS, WORKER_HOSTS};
use super::network::{NetworkFaults, SimNetwork, member_config};
use super::oracle::{Oracle, Results};
use super::phases::{self, now};
use super::report::{self, Stats};
use super::wall_clock::{EPOCH, SimClock};

const NAMES: [&str; 5] = ["r0", "r1", "r2", "r3", "r4"];
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);
/// Fewer acknowledged writes than this mean that the run tested nothing.
const ACKNOWLEDGED_MIN: u64 = 200;
/// Fewer faults than this also mean that the run tested too little.
const FAULTS_MIN: u64 = 6;

pub(crate) struct Report {
    pub(crate) trace: String,
    pub(crate) stats: Stats,
    /// Empty if the run passed.
    pub(crate) violations: Vec<String>,
}

/// Everything needed to start or restart one replica.
#[derive(Clone)]
struct ReplicaHost {
    name: &'static str,
    config: RunConfig,
    disk: MemoryDisk,
    net_faults: NetworkFaults,
    oracle: Oracle,
    stop: watch::Receiver<bool>,
    clock_ahead_ms: Arc<AtomicI64>,
    exit_reason: Arc<Mutex<Option<ExitReason>>>,
}

impl ReplicaHost {
    async fn run(self) -> turmoil::Result {
        let store = MemoryStore::open(&self.disk, self.config.disk)?;
        let program = load::Program::new(self.oracle.clone());
        let started = program
            .configure(Coordinator::builder())
            .name(self.name)
            .open_peer_port(true)
            .open_client_port(true)
            .replicas(
                NAMES[..self.config.replicas]
                    .iter()
                    .map(|host| member_config(host, host)),
            )
            .store(Arc::new(store))
            .network(Arc::new(SimNetwork {
                host: self.name.to_owned(),
                net_faults: self.net_faults.clone(),
            }))
            .clock(Arc::new(SimClock(Arc::clone(&self.clock_ahead_ms))))
            .profile(self.config.profile)
            .snapshot(self.config.snapshot)
            .drain_timeout(Duration::from_secs(1))
            .start()
            .await;
        let coordinator = match started {
            Ok(coordinator) => coordinator,
            Err(error) => {
                let what = format!("{} does not start: {}", self.name, format_error_chain(&error));
                if self.disk.fails_writes() {
                    self.oracle.trace(now(), &what);
                } else {
                    self.oracle.violation(what);
                }
                return self.report_exit(ExitReason::DiskFailed).await;
            }
        };
        let mut stop = self.stop.clone();
        tokio::select! {
            () = self.observe(&coordinator) => {}
            () = load::large_values(self.name, unstable::replica(&coordinator), &self.oracle), if self.config.has_large_values => {}
            () = Box::pin(load::leader_writes(self.name, &coordinator, &self.oracle)) => {}
            () = Box::pin(program.write_and_check(coordinator.store())) => {}
            fault = coordinator.fault() => {
                let what = format!("{} stopped by a fault: {}", self.name, format_error_chain(&*fault));
                let exit_reason = match &*fault {
                    // Any part of the replica may be the first to hit the disk error.
                    _ if self.disk.fails_writes() => ExitReason::DiskFailed,
                    Fault::Removed { .. } if self.config.changes_members => ExitReason::RemovedFromCluster,
                    _ => {
                        self.oracle.violation(what);
                        return std::future::pending().await;
                    }
                };
                self.oracle.trace(now(), &what);
                return self.report_exit(exit_reason).await;
            }
            _ = stop.wait_for(|stop| *stop) => {}
        }
        coordinator.shutdown().await;
        self.oracle.trace(now(), &format!("{} has stopped", self.name));
        self.net_faults.set_running(turmoil::lookup(self.name), false);
        Ok(())
    }

    /// Reports an unnecessary election. If a run breaks only liveness (crash detection) links, the leader
    /// stays reachable, so only a leadership transfer may replace it.
    fn check_election_was_needed(&self, coordinator: &Coordinator) {
        let change = unstable::replica(coordinator).status().last_change;
        let is_needless = |change: &LeaderChange| match change.reason {
            ChangeReason::Crash | ChangeReason::Timeout => true,
            // A new cluster needs one election.
            ChangeReason::Formation => change.term > Term(1),
            ChangeReason::Transfer => false,
        };
        if let Some(change) = change.filter(is_needless) {
            let (term, reason) = (change.term, change.reason.name());
            self.oracle
                .violation(format!("a live leader was deposed in term {term}: {reason}"));
        }
    }

    /// Records that the replica has exited by itself, and waits for the fault injector to handle that.
    async fn report_exit(&self, exit_reason: ExitReason) -> turmoil::Result {
        *self.exit_reason.lock() = Some(exit_reason);
        std::future::pending().await
    }

    /// Reports the replica's leadership and state to the oracle, forever.
    async fn observe(&self, coordinator: &Coordinator) {
        let replica = unstable::replica(coordinator);
        let leadership = replica.leadership();
        let mut last_seen = None;
        let mut audited = now();
        let load_end = phases::load_end();
        loop {
            let seen = leadership.borrow().clone();
            if seen.serving {
                self.oracle.record_leader(self.name, seen.term.0);
            }
            if last_seen.as_ref() != Some(&seen) {
                let leader = seen
                    .leader
                    .as_ref()
                    .map_or("none".to_owned(), |leader| leader.node.to_string());
                let what = format!(
                    "{}: term {}, leader {leader}, serving {}",
                    self.name, seen.term, seen.serving
                );
                self.oracle.trace(now(), &what);
                if seen.serving
                    && replica
                        .status()
                        .last_change
                        .is_some_and(|change| was_started_by_detector(&change))
                {
                    self.oracle.trace(now(), ELECTED_BY_DETECTOR);
                }
                // Only the leader knows for certain why it was elected.
                if self.config.breaks_only_liveness && seen.serving {
                    self.check_election_was_needed(coordinator);
                }
                last_seen = Some(seen);
            }
            if let Ok(state) = replica.read_stale()
                && let Some(index) = state.image.applied_index()
            {
                self.oracle
                    .record_applied(self.name, index.0, state.image.digest());
                let mut violations = self.oracle.invariants(|checks| checks.check_state(&state.image));
                if now() >= audited + AUDIT_INTERVAL || (audited < load_end && now() >= load_end) {
                    audited = now();
                    violations.extend(audit(&state.image));
                    if audited >= load_end {
                        violations.extend(check_all_assigned(&state.image));
                    }
                }
                for violation in violations {
                    self.oracle.violation(format!("{}: {violation}", self.name));
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The trace line for an election that the failure detector started. Such a leader change includes the step
/// "witnessed", in which a majority confirms that the leader is unresponsive.
const ELECTED_BY_DETECTOR: &str = "elected after a suspicion";

fn was_started_by_detector(change: &LeaderChange) -> bool {
    change.reason == ChangeReason::Timeout && change.steps.iter().any(|(step, _)| step.name() == "witnessed")
}

pub(crate) fn run(seed: u64) -> Report {
    entropy::seed(seed);
    clock::set(EPOCH);
    let config = RunConfig::from_seed(seed);
    let oracle = Oracle::default();
    print_on_panic(&oracle);
    oracle.trace(Duration::ZERO, &format!("seed {seed}: {config:?}"));
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(SystemTime::UNIX_EPOCH + EPOCH)
        .enable_random_order()
        .simulation_duration(phases::hang_timeout())
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_micros(100))
        .max_message_latency(config.latency_max)
        .tcp_capacity(65_536)
        .build();
    let targets = start(&mut sim, config, &oracle);
    let mut faults = FaultInjector::new(seed, targets, !config.changes_members);
    let result = drive(&mut sim, &mut faults, &oracle);
    let replicas = NAMES[..config.replicas]
        .iter()
        .filter(|host| sim.is_host_running(**host))
        .count();
    drop(sim);
    if let Err(error) = result {
        oracle.violation(error);
    }
    if replicas < config.replicas {
        oracle.violation(format!("only {replicas} replicas run at the end"));
    }
    build_report(oracle.finish(), &faults.injected, config)
}

/// Prints the trace on a panic, which ends the run.
pub(crate) fn print_on_panic(oracle: &Oracle) {
    let oracle = oracle.clone();
    std::panic::set_hook(Box::new(move |panic| {
        print!("{}", oracle.take_trace());
        eprintln!("{panic}");
    }));
}

fn start(sim: &mut turmoil::Sim<'_>, config: RunConfig, oracle: &Oracle) -> FaultTargets {
    let net_faults = NetworkFaults::default();
    let mut hosts = Vec::new();
    for name in &NAMES[..config.replicas] {
        let (stop, stopped) = watch::channel(false);
        let disk = MemoryDisk::new();
        let (clock_ahead_ms, exit_reason) = (Arc::default(), Arc::default());
        hosts.push(ReplicaControl {
            name,
            disk: disk.clone(),
            stop,
            clock_ahead_ms: Arc::clone(&clock_ahead_ms),
            exit_reason: Arc::clone(&exit_reason),
        });
        let host = ReplicaHost {
            name,
            config,
            disk,
            net_faults: net_faults.clone(),
            oracle: oracle.clone(),
            stop: stopped,
            clock_ahead_ms,
            exit_reason,
        };
        sim.host(*name, move || host.clone().run());
    }
    let seeds: Vec<String> = hosts.iter().map(|host| format!("{}:2379", host.name)).collect();
    let context = |name: &str| ClientContext {
        seeds: seeds.clone(),
        network: Arc::new(SimNetwork {
            host: name.to_owned(),
            net_faults: net_faults.clone(),
        }),
        oracle: oracle.clone(),
    };
    let mut clients = vec!["owner".to_owned(), "keys".to_owned()];
    if config.uses_proxy {
        sim.client("keys", load::run_proxy(context("keys")));
    } else {
        sim.client("keys", load::run_etcd(context("keys"), config.uses_bulk_client));
    }
    sim.client("owner", load::run_owner(context("owner"), config.changes_members));
    for number in 0..WORKER_HOSTS {
        let name = format!("machine{number}");
        sim.client(name.as_str(), load::run_worker_host(number, context(&name)));
        clients.push(name);
    }
    for number in 0..CLIENTS + READERS {
        let name = format!("client{number}");
        sim.client(name.as_str(), load::run_catalog_client(number, context(&name)));
        clients.push(name);
    }
    FaultTargets {
        hosts,
        clients,
        net_faults,
        oracle: oracle.clone(),
        latency_max: config.latency_max,
        has_reliable_network: config.has_reliable_network,
        breaks_only_liveness: config.breaks_only_liveness,
        has_large_values: config.has_large_values,
        has_slow_period: config.has_slow_period,
    }
}

fn drive(sim: &mut turmoil::Sim<'_>, faults: &mut FaultInjector, oracle: &Oracle) -> Result<(), String> {
    let has_planted_bug = std::env::var_os(BUG_ENV).is_some();
    let mut next_trace_at = Duration::ZERO;
    let mut applied_at_load_end = None;
    loop {
        faults.step(sim);
        clock::set(sim.since_epoch());
        let is_finished = sim.step().map_err(|error| error.to_string())?;
        for disk in faults.disks() {
            oracle.violations(oracle.invariants(|checks| checks.check_log(disk)));
        }
        if sim.elapsed() >= next_trace_at {
            // Logging a random draw exposes any earlier difference in the number of draws between two runs.
            let draw = entropy::random_u64();
            oracle.trace(
                sim.elapsed(),
                &format!("draw {draw:016x}, applied {:?}", oracle.applied_indexes()),
            );
            next_trace_at += Duration::from_secs(1);
        }
        if applied_at_load_end.is_none() && sim.elapsed() >= phases::load_end() {
            applied_at_load_end = oracle.applied_indexes().into_values().max();
        }
        if is_finished && sim.elapsed() >= phases::run_length() {
            break;
        }
        // A run with a planted bug can stop at the first violation.
        if has_planted_bug && oracle.has_violations() {
            return Ok(());
        }
    }
    for (host, applied) in oracle.applied_indexes() {
        if Some(applied) < applied_at_load_end {
            oracle.violation(format!(
                "{host} has applied {applied} of {applied_at_load_end:?} entries long after the faults"
            ));
        }
    }
    Ok(())
}

fn build_report(results: Results, faults: &BTreeMap<&'static str, u64>, config: RunConfig) -> Report {
    let Results {
        trace,
        acknowledged,
        failed_calls,
        reads,
        etcd_calls,
        searches,
        terms,
        mut violations,
    } = results;
    if acknowledged < ACKNOWLEDGED_MIN {
        violations.push(format!(
            "only {acknowledged} writes were acknowledged: the run tested too little"
        ));
    }
    let mut stats = Stats::default();
    stats.add(&searches);
    let runs = match config.replicas {
        3 => report::RUNS_OF_3,
        _ => report::RUNS_OF_5,
    };
    for (what, times) in [
        (runs, 1),
        (report::SECONDS, phases::run_length().as_secs()),
        (report::TERMS, terms),
        (
            report::SUSPICIONS,
            trace.matches(ELECTED_BY_DETECTOR).count() as u64,
        ),
        (report::WRITES, acknowledged),
        (report::READS, reads),
        (report::ETCD_CALLS, etcd_calls),
        (report::UNANSWERED, failed_calls),
    ] {
        stats.count(what, times);
    }
    faults
        .iter()
        .for_each(|(what, times)| stats.count_fault(what, *times));
    let faults = stats.total_faults();
    if faults < FAULTS_MIN {
        violations.push(format!(
            "only {faults} faults were injected: the run tested too little"
        ));
    }
    Report {
        trace,
        stats,
        violations,
    }
}
