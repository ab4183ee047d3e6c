//! Metrics of sick workers, crashes, missing standbys, and work that is set aside.

use std::collections::BTreeSet;

use quorate_coordinator::{CoordinatorState, PoolView, SickWorker};
use quorate_machine::StateImage;

use super::family::{Family, Value};

/// Bounds the number of series.
const SERIES_MAX: usize = 100;

/// Metrics need no login, so with `hides_names` the label of a worker is its id.
pub(super) fn families(image: &StateImage, hides_names: bool) -> [Family; 5] {
    let pools: Vec<_> = image.pools().collect();
    let in_pools = pools
        .iter()
        .flat_map(|pool| pool.sick_workers().map(move |sick| (sick, Some(pool))));
    let sick: Vec<_> = image
        .sick_workers()
        .map(|sick| (sick, None))
        .chain(in_pools)
        .collect();
    let set_aside = image
        .set_aside_work()
        .chain(pools.iter().flat_map(|pool| pool.set_aside_work()));
    let summaries = Vec::from_iter(pools.iter().map(PoolView::summary));
    let crashes_outside_pools = image.most_crashed_work().map_or(0, |(count, _)| count);
    let most_crashes = summaries
        .iter()
        .map(|pool| pool.most_crashes)
        .fold(crashes_outside_pools, u32::max);
    let missing_standbys: u64 = summaries.iter().map(|pool| pool.missing_standbys).sum();
    let ids: BTreeSet<_> = sick.iter().map(|(sick, _)| sick.worker).collect();
    let sample = |(sick, pool): &(SickWorker, Option<&PoolView>)| {
        let name =
            |state: &CoordinatorState| Some(state.session(state.worker(sick.worker)?.session?)?.worker.name);
        let worker = match pool {
            _ if hides_names => sick.worker.0.to_string(),
            Some(pool) => format!("{}/{}", pool.name(), name(pool)?),
            None => name(image)?,
        };
        let labels = vec![
            ("fault", sick.fault.to_string()),
            (
                "kind",
                pool.map_or_else(
                    || sick.work_kind.to_string().replace(' ', "_"),
                    |_| "pool_item".to_owned(),
                ),
            ),
            ("worker", worker),
        ];
        Some((labels, Value::Gauge(1.0)))
    };
    [
        Family::gauge(
            "quorate_workers_sick",
            "Number of workers that fail work which others can do",
            ids.len() as f64,
        ),
        Family::gauge(
            "quorate_work_set_aside",
            "Number of assignments that are set aside because they fail on every worker",
            set_aside.count() as f64,
        ),
        Family::gauge(
            "quorate_work_crashes_max",
            "Most crashes of workers that one item was in since its last lasting run, unless it is set aside",
            f64::from(most_crashes),
        ),
        Family::gauge(
            "quorate_pool_standbys_missing",
            "Number of standbys that the policies of pools ask for and that are not ready",
            missing_standbys as f64,
        ),
        Family {
            name: "quorate_sick_worker_info",
            help: "Always 1; the labels name a sick worker, its fault and the kind of work",
            samples: sick.iter().filter_map(sample).take(SERIES_MAX).collect(),
        },
    ]
}
