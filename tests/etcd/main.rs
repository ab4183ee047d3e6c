//! Differential tests: the same calls go to a real etcd and to Quorate, and the responses are compared.
//!
//! Each area of the API has a script (see `script`), which runs against one etcd node and three replicas:
//! with etcdctl 3.4 and 3.5, over HTTP, and with a client that can set every field of every message.
//! Responses are compared field by field, and errors by code and message. Ids, terms and the like are masked
//! (see `response`). The file `differences` lists the intentional differences. The `proxy_*` tests run each
//! area through `quorate proxy`.
//!
//! Other tests compare scenarios of the `etcd-client` crate (see `client`) and random transactions;
//! `QUORATE_SEED=7` replays one seed. Multi-member etcd clusters and timing are not compared.
//!
//! The tests need etcd and etcdctl 3.5 in the directory `QUORATE_ETCD_BIN`. Those for `etcd-client` also need
//! the feature `quorate-testkit/etcd-client`, which needs `protoc`. `.ci/run` shows how to get both. If
//! something is missing, it is printed and the affected tests are ignored, or fail with
//! `QUORATE_REQUIRE_ETCD=1`.
//!
//! `QUORATE_ETCD_SHOW=1` prints every operation with etcd's response. `QUORATE_ETCD_TWICE=1` compares etcd
//! with itself, which reveals faulty scripts.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod client;
mod comparison;
mod etcdctl;
mod grpc;
mod http;
mod known_differences;
mod leaderless;
mod message;
mod metrics;
#[path = "../cluster/proxy/process.rs"]
mod proxy;
mod random;
mod redials;
mod resets;
mod response;
mod runner;
mod script;
mod servers;
mod tls;
mod tools;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};

use client::SCENARIOS;
use comparison::Comparison;
use quorate_testkit::etcd_client::IS_BUILT;
use script::AREAS;
use servers::Route;

const ETCD_DIR_VAR: &str = "QUORATE_ETCD_BIN";
/// If this variable is `1`, a test that cannot run fails.
const REQUIRE_ETCD_VAR: &str = "QUORATE_REQUIRE_ETCD";
const NO_ETCD_CLIENT: &str = "built without `--features quorate-testkit/etcd-client`, which needs protoc";
/// The variable with the seed for random transactions. By default, the seeds 1 and 2 run.
const SEED_VAR: &str = "QUORATE_SEED";

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Four servers run at a time, and some scripts use leases of a few seconds.
    arguments.test_threads = Some(1);
    let seeds = match seeds() {
        Ok(seeds) => seeds,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let mut trials = vec![Trial::test("scripts_can_be_read", || Ok(check_scripts()?))];
    for &area in AREAS {
        for (prefix, route) in [("", Route::Direct), ("proxy_", Route::Proxy)] {
            let test = async move |etcd_dir: &Path| run_script(area, etcd_dir, etcd_dir, route).await;
            trials.push(trial(&format!("{prefix}{area}"), None, test));
        }
    }
    for &area in AREAS.iter().filter(|area| area.starts_with("etcdctl")) {
        let missing = find_etcd_dir()
            .and_then(|etcd_dir| etcdctl_3_4_dir(&etcd_dir))
            .err();
        trials.push(trial(&format!("{area}_3_4"), missing, async move |etcd_dir| {
            run_script(area, etcd_dir, &etcdctl_3_4_dir(etcd_dir)?, Route::Direct).await
        }));
    }
    let missing_client = || (!IS_BUILT).then(|| NO_ETCD_CLIENT.to_owned());
    for &(name, scenario) in SCENARIOS {
        let test = async move |etcd_dir: &Path| Box::pin(client::run(scenario, etcd_dir)).await;
        trials.push(trial(name, missing_client(), test));
    }
    trials.extend([
        trial("resets", missing_client(), resets::run),
        trial("metrics", None, metrics::run),
        trial("redials", None, redials::run),
        trial(
            "leaderless_calls_move",
            None,
            leaderless::calls_move_to_a_healthy_replica,
        ),
        trial(
            "leaderless_quorum_loss",
            None,
            leaderless::streams_survive_a_loss_of_quorum,
        ),
        trial("tls", None, tls::run),
        trial("tools", None, tools::run),
    ]);
    for seed in seeds {
        let test = async move |etcd_dir: &Path| random::run(seed, etcd_dir).await;
        trials.push(trial(&format!("random_{seed}"), None, test));
    }
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Creates a test, which gets the directory of etcd. If etcd or another prerequisite is `missing`, prints the
/// reason and marks the test as ignored, or makes it fail if all tests are required.
fn trial(
    name: &str,
    missing: Option<String>,
    test: impl AsyncFnOnce(&Path) -> Result<(), String> + Send + 'static,
) -> Trial {
    let missing = find_etcd_dir().err().or(missing);
    if let Some(why) = &missing {
        if std::env::var_os(REQUIRE_ETCD_VAR).is_some_and(|value| value == "1") {
            let failed = Failed::from(format!("required, but it cannot run here: {why}"));
            return Trial::test(name, || Err(failed));
        }
        eprintln!("skipped: {name}: {why}");
    }
    let run = || {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2).enable_all().build()?;
        Ok(runtime.block_on(Box::pin(test(&find_etcd_dir()?)))?)
    };
    // With --include-ignored, an ignored test runs until it needs the missing prerequisite.
    Trial::test(name, run).with_ignored_flag(missing.is_some())
}

async fn run_script(area: &str, etcd_dir: &Path, etcdctl_dir: &Path, route: Route) -> Result<(), String> {
    let mut comparison = Comparison::start(area, etcd_dir, etcdctl_dir, route).await?;
    for step in script::load(area)? {
        comparison.run_step(&step).await;
    }
    comparison.finish(area).await
}

fn find_etcd_dir() -> Result<PathBuf, String> {
    let Some(directory) = std::env::var_os(ETCD_DIR_VAR).filter(|directory| !directory.is_empty()) else {
        return Err(format!(
            "{ETCD_DIR_VAR} is not set to a directory with etcd and etcdctl"
        ));
    };
    let directory = PathBuf::from(directory);
    let missing = ["etcd", "etcdctl"].map(|name| directory.join(name));
    match missing.iter().find(|program| !program.is_file()) {
        Some(program) => Err(format!(
            "{ETCD_DIR_VAR} is set, but there is no {}",
            program.display()
        )),
        None => Ok(directory),
    }
}

fn etcdctl_3_4_dir(etcd_dir: &Path) -> Result<PathBuf, String> {
    let directory = etcd_dir.join("3.4");
    if directory.join("etcdctl").is_file() {
        Ok(directory)
    } else {
        Err(format!(
            "{} has no etcdctl; run tests/etcd/install",
            directory.display()
        ))
    }
}

fn seeds() -> Result<Vec<u64>, String> {
    match std::env::var(SEED_VAR).ok().filter(|seed| !seed.is_empty()) {
        Some(seed) => {
            let seed = seed.parse();
            seed.map(|seed| vec![seed])
                .map_err(|_| format!("{SEED_VAR} is not a number"))
        }
        None => Ok(vec![1, 2]),
    }
}

/// Checks that every script parses, and that each intentional difference names an operation in its script.
fn check_scripts() -> Result<(), String> {
    let known = known_differences::load_all()?;
    let mut operations = 0;
    for &area in AREAS {
        let steps = script::load(area)?;
        operations += steps.len();
        for known in known.iter().filter(|known| known.area == area) {
            if !steps.iter().any(|step| step.text == known.operation) {
                return Err(format!("differences: {area} has no {:?}", known.operation));
            }
        }
    }
    if let Some(stray) = known.iter().find(|known| !AREAS.contains(&known.area.as_str())) {
        return Err(format!("differences: there is no area {}", stray.area));
    }
    println!(
        "{operations} operations in {} areas, {} intentional differences",
        AREAS.len(),
        known.len()
    );
    Ok(())
}
