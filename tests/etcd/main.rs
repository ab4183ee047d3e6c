//! Differential tests: the same calls go to a real etcd and to Quorate, and the responses are compared.
//!
//! Each area starts one etcd node and three Quorate replicas, and runs a script (see `script`) against both:
//! with etcdctl 3.4 and 3.5, over HTTP, and with a client that can set every field of every message.
//! Responses are compared field by field, and errors by code and message. Ids, terms and the like are masked
//! (see `answer`). The file `differences` lists the intentional differences. The `proxy_*` tests run each
//! area through `quorate proxy`.
//!
//! Other tests compare scenarios of the `etcd-client` crate (see `client`) and random transactions;
//! `QUORATE_SEED=7` replays one seed. Multi-member etcd clusters and timing are not compared.
//!
//! The tests need etcd and etcdctl 3.5 in the directory `QUORATE_ETCD_BIN`. Those for `etcd-client` also need
//! the feature `quorate-testkit/etcd-client`, which needs `protoc`. `.ci/run` shows how to get both. If
//! something is missing, it is printed and the affected tests are ignored, or fail with
//! `QUORATE_REQUIRE_ETCD=1`. Areas that Quorate does not implement yet are also ignored (see `areas`).
//!
//! `QUORATE_ETCD_SHOW=1` prints every operation with etcd's response. `QUORATE_ETCD_TWICE=1` compares etcd
//! with itself, which reveals faulty scripts.
#![allow(clippy::unwrap_used, reason = "tests end at what they did not expect")]

mod answer;
mod areas;
mod client;
mod ctl;
mod http;
mod known;
mod leaderless;
mod message;
#[path = "../cluster/proxy/process.rs"]
mod proxy;
mod random;
mod raw;
mod redials;
mod resets;
mod run;
mod script;
mod servers;
mod side;
mod tls;
mod tools;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};
use rand::RngExt;

use areas::{AREAS, Area};
use client::PARTS;
use quorate_testkit::etcd_client::IS_BUILT;
use run::Run;
use servers::Route;

/// The variable that names the directory of etcd and etcdctl.
const PROGRAMS: &str = "QUORATE_ETCD_BIN";
/// If this variable is `1`, a test that cannot run fails.
const REQUIRED: &str = "QUORATE_REQUIRE_ETCD";
/// The reason for skipping the `etcd-client` tests.
const UNBUILT: &str = "built without `--features quorate-testkit/etcd-client`, which needs protoc";
/// The variable with the seed for random transactions. By default, one fixed and one random seed run.
const SEED: &str = "QUORATE_SEED";

/// Why a test does not run.
#[derive(Debug, Clone)]
enum SkipReason {
    /// A prerequisite is missing on this machine. This is a failure if all tests are required.
    Missing(String),
    /// Quorate does not implement this service yet.
    Unimplemented(&'static str),
}

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Four servers run at a time, and the machine may be small.
    arguments.test_threads = Some(1);
    let seeds = match seeds() {
        Ok(seeds) => seeds,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let mut trials = vec![Trial::test("scripts_can_be_read", || Ok(check_scripts()?))];
    for area in AREAS {
        let skip_reason = skip_reason(area.waits_for);
        trials.push(trial(area.name.to_owned(), skip_reason, |programs| {
            blocking(in_area(area, programs, Route::Direct))
        }));
        let (name, skip_reason) = (format!("proxy_{}", area.name), self::skip_reason(area.waits_for));
        trials.push(trial(name, skip_reason, |programs| {
            blocking(in_area(area, programs, Route::Proxy))
        }));
    }
    for area in AREAS.iter().filter(|area| area.name.starts_with("etcdctl")) {
        let missing = programs().and_then(|programs| old_etcdctl(&programs)).err();
        let name = format!("{}_3_4", area.name);
        trials.push(trial(name, missing.map(SkipReason::Missing), move |programs| {
            blocking(async move {
                let mut run =
                    Run::with_etcdctl(area.name, &programs, &old_etcdctl(&programs)?, Route::Direct).await?;
                run.script(&area.script()?).await?;
                run.finish(area.name).await
            })
        }));
    }
    for (name, part, waits_for) in PARTS {
        let unbuilt = (!IS_BUILT).then(|| SkipReason::Missing(UNBUILT.to_owned()));
        let skip_reason = skip_reason(*waits_for).or(unbuilt);
        trials.push(trial((*name).to_owned(), skip_reason, move |programs| {
            blocking(async move { Box::pin(client::run(*part, &programs)).await })
        }));
    }
    let unbuilt = (!IS_BUILT).then(|| SkipReason::Missing(UNBUILT.to_owned()));
    let holders = [
        ("resets_go", resets::Language::Go, None),
        ("resets_rust", resets::Language::Rust, unbuilt),
    ];
    for (name, language, unbuilt) in holders {
        let skip_reason = skip_reason(None).or(unbuilt);
        trials.push(trial(name.to_owned(), skip_reason, move |programs| {
            blocking(async move { resets::run(language, &programs).await })
        }));
    }
    trials.push(trial("redials".to_owned(), skip_reason(None), |programs| {
        blocking(async move { Box::pin(redials::run(&programs)).await })
    }));
    trials.push(trial(
        "leaderless_calls_move".to_owned(),
        skip_reason(None),
        |programs| blocking(async move { Box::pin(leaderless::calls_move(&programs)).await }),
    ));
    trials.push(trial(
        "leaderless_quorum_loss".to_owned(),
        skip_reason(None),
        |programs| blocking(async move { Box::pin(leaderless::quorum_loss_ends_nothing(&programs)).await }),
    ));
    trials.push(trial("tls".to_owned(), skip_reason(None), |programs| {
        blocking(async move { tls::run(&programs).await })
    }));
    trials.push(trial("tools".to_owned(), skip_reason(None), |programs| {
        blocking(async move { Box::pin(tools::run(&programs)).await })
    }));
    for seed in seeds {
        trials.push(trial(
            format!("random_{seed}"),
            skip_reason(None),
            move |programs| blocking(async move { random::run(seed, &programs).await }),
        ));
    }
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Returns why a test must be skipped, if it must. `waits_for` is an unimplemented service that it needs.
fn skip_reason(waits_for: Option<&'static str>) -> Option<SkipReason> {
    let unimplemented_service = waits_for.map(SkipReason::Unimplemented);
    unimplemented_service.or_else(|| programs().err().map(SkipReason::Missing))
}

/// Creates a test. If there is a reason to skip it, prints the reason and marks the test as ignored.
fn trial(
    name: String,
    skip_reason: Option<SkipReason>,
    test: impl FnOnce(PathBuf) -> Result<(), String> + Send + 'static,
) -> Trial {
    let is_required = std::env::var_os(REQUIRED).is_some_and(|value| value == "1");
    match skip_reason {
        Some(SkipReason::Missing(why)) if is_required => {
            return Trial::test(name, move || {
                Err(Failed::from(format!("required, but it cannot run here: {why}")))
            });
        }
        Some(SkipReason::Missing(why)) => eprintln!("skipped: {name}: {why}"),
        Some(SkipReason::Unimplemented(service)) => eprintln!("skipped: {name}: {service} is not served yet"),
        None => return Trial::test(name, || Ok(test(programs()?)?)),
    }
    // With --include-ignored it runs as far as it can.
    Trial::test(name, || Ok(test(programs()?)?)).with_ignored_flag(true)
}

fn blocking(test: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    runtime.block_on(test)
}

async fn in_area(area: &Area, programs: PathBuf, route: Route) -> Result<(), String> {
    let mut run = Run::with_etcdctl(area.name, &programs, &programs, route).await?;
    run.script(&area.script()?).await?;
    run.finish(area.name).await
}

fn programs() -> Result<PathBuf, String> {
    let Some(directory) = std::env::var_os(PROGRAMS).filter(|directory| !directory.is_empty()) else {
        return Err(format!("{PROGRAMS} names no directory with etcd and etcdctl"));
    };
    let directory = PathBuf::from(directory);
    let missing = ["etcd", "etcdctl"].map(|name| directory.join(name));
    match missing.iter().find(|program| !program.is_file()) {
        Some(program) => Err(format!(
            "{PROGRAMS} is set, but there is no {}",
            program.display()
        )),
        None => Ok(directory),
    }
}

/// The directory of etcdctl 3.4.
fn old_etcdctl(programs: &Path) -> Result<PathBuf, String> {
    let directory = programs.join("3.4");
    match directory.join("etcdctl").is_file() {
        true => Ok(directory),
        false => Err(format!(
            "{} has no etcdctl; run tests/etcd/install",
            directory.display()
        )),
    }
}

fn seeds() -> Result<Vec<u64>, String> {
    match std::env::var(SEED).ok().filter(|seed| !seed.is_empty()) {
        Some(seed) => {
            let seed = seed.parse();
            seed.map(|seed| vec![seed])
                .map_err(|_| format!("{SEED} is no number"))
        }
        None => Ok(vec![1, rand::rng().random_range(2..1_000_000)]),
    }
}

/// Checks that every script parses, and that every intentional difference refers to an operation in its
/// script.
fn check_scripts() -> Result<(), String> {
    let known = known::all()?;
    let mut operations = 0;
    for area in AREAS {
        let steps = script::parse(&area.script()?).map_err(|why| format!("{}: {why}", area.name))?;
        operations += steps.len();
        for known in known.iter().filter(|known| known.area == area.name) {
            if !steps.iter().any(|step| step.text == known.operation) {
                return Err(format!("differences: {} has no {:?}", area.name, known.operation));
            }
        }
    }
    if let Some(stray) = known
        .iter()
        .find(|known| AREAS.iter().all(|area| area.name != known.area))
    {
        return Err(format!("differences: there is no area {}", stray.area));
    }
    println!(
        "{operations} operations in {} areas, {} differences on purpose",
        AREAS.len(),
        known.len()
    );
    Ok(())
}
