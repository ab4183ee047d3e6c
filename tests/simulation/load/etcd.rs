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
/// Fewer successful calls than this mean that the run tested too little.
const SUCCEEDED_MIN: u64 = 100;
/// The step limit of the linearizability search for one key.
const STEPS_MAX: usize = 200_000;

pub(super) async fn run(context: &ClientContext) {
    match run_and_check(context).await {
        Ok(violations) => context.oracle.violations(violations),
        Err(error) => context.violation(format!("the etcd workload failed: {error}")),
    }
}

async fn run_and_check(context: &ClientContext) -> Result<Vec<String>, KitError> {
    let options = EtcdLoadOptions {
        prefix: "simulated".to_owned(),
        clients: 2,
        watchers: 2,
        leases: 2,
        pause: Duration::from_millis(100),
        seed: entropy::random_u64(),
    };
    let load =
        EtcdLoad::start_with_network(context.network.clone(), &context.seeds, options, START_TIMEOUT).await?;
    sleep(phases::load_end().saturating_sub(now())).await;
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
    if succeeded < SUCCEEDED_MIN {
        violations.push(format!(
            "only {succeeded} etcd calls succeeded: the run tested too little"
        ));
    }
    Ok(violations)
}
