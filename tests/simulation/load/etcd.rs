//! etcd clients that use keys, transactions, watches and leases, checked as in the tests of real processes.

use std::time::Duration;

use quorate_host::entropy;
use quorate_testkit::KitError;
use quorate_testkit::checker::linearizability::Verdict;
use quorate_testkit::etcd_load::{EtcdLoad, EtcdLoadOptions};
use quorate_testkit::record::keys::CallOutcome;
use tokio::time::sleep;

use super::{ClientContext, now};
use crate::phases;

/// Effectively no timeout: the workload can start, at the latest, once the faults have ended.
const START_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Long after the faults, every call must succeed promptly.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// The step limit of the linearizability search for one key.
const STEPS_MAX: usize = 200_000;

#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) clients: usize,
    pub(crate) watchers: usize,
    pub(crate) leases: usize,
    pub(crate) pause: Duration,
    /// Fewer successful calls than this mean that the run tested too little.
    pub(crate) succeeded_min: u64,
}

const FULL: Size = Size {
    clients: 2,
    watchers: 2,
    leases: 2,
    pause: Duration::from_millis(100),
    succeeded_min: 100,
};

pub(super) async fn run(context: &ClientContext) {
    let end = sleep(phases::load_end().saturating_sub(now()));
    run_until(context, FULL, end).await;
}

pub(crate) async fn run_until(context: &ClientContext, size: Size, end: impl Future<Output = ()>) {
    match run_and_check(context, size, end).await {
        Ok(violations) => context.oracle.violations(violations),
        Err(error) => context.violation(format!("the etcd workload failed: {error}")),
    }
}

async fn run_and_check(
    context: &ClientContext,
    size: Size,
    end: impl Future<Output = ()>,
) -> Result<Vec<String>, KitError> {
    let options = EtcdLoadOptions {
        prefix: "simulated".to_owned(),
        clients: size.clients,
        watchers: size.watchers,
        leases: size.leases,
        pause: size.pause,
        seed: entropy::random_u64(),
    };
    let load =
        EtcdLoad::start_with_network(context.network.clone(), &context.seeds, options, START_TIMEOUT).await?;
    end.await;
    let recorded = load.finish(FINISH_TIMEOUT).await?;
    let mut violations: Vec<String> = recorded.violations().iter().map(ToString::to_string).collect();
    violations.extend(recorded.leases.lost.clone());
    for (key, verdict) in recorded.verdicts(STEPS_MAX) {
        context.oracle.count_search(verdict == Verdict::Undecided);
        violations.extend(verdict.finding(&key));
    }

    // `told` is the outcome that the client saw.
    let calls = recorded.record.calls.iter();
    let succeeded = calls
        .filter(|call| matches!(call.told, CallOutcome::Answered(_)))
        .count() as u64;
    context.oracle.add_checked_calls(succeeded);
    let events = recorded.record.history.len();
    context.trace(&format!(
        "{succeeded} etcd calls and {events} events were checked, {:?}",
        recorded.leases
    ));
    if succeeded < size.succeeded_min {
        violations.push(format!(
            "only {succeeded} etcd calls succeeded: the run tested too little"
        ));
    }
    Ok(violations)
}
