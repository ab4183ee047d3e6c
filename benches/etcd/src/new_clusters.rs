//! Runs the rounds of a benchmark that needs a new cluster for each. Only one cluster runs at a time.

use std::fmt::Debug;
use std::path::Path;

use quorate_bench::BenchError;

use crate::options::Options;
use crate::system::System;

/// Calls `measure` once per round and system, and adds its results to `rounds`. The systems take turns going
/// first.
pub(crate) async fn measure_rounds<Round: Debug>(
    options: &Options,
    directory: &Path,
    benchmark_name: &str,
    rounds: &mut Vec<Round>,
    measure: impl AsyncFn(&System) -> Result<Round, BenchError>,
) -> Result<(), BenchError> {
    for round in 0..options.rounds as usize {
        let mut systems = options.systems();
        let first = round % systems.len();
        systems.rotate_left(first);
        for kind in systems {
            let name = format!("{benchmark_name}-{round}-{}", kind.name());
            let directory = directory.join(&name);
            let system = System::start(kind, options.program(kind)?, &directory).await?;
            let measured = measure(&system).await;
            system.stop().await;
            eprintln!("{name}: {measured:.1?}");
            rounds.push(measured?);
            // The data can be gigabytes. A failed round returns above, and so keeps its logs.
            std::fs::remove_dir_all(&directory)
                .map_err(|cause| BenchError::io("remove a round's data", cause))?;
        }
    }
    Ok(())
}
