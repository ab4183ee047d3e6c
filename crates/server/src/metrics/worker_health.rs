//! The metric that names sick workers.

use quorate_coordinator::{CoordinatorState, PoolView, SickWorker};
use quorate_machine::StateImage;

use super::family::{Family, Value};

/// Bounds the number of series.
const SERIES_MAX: usize = 100;

/// With `hides_names`, the label of a worker is its id.
pub(super) fn family(image: &StateImage, hides_names: bool) -> Family {
    let pools: Vec<_> = image.pools().collect();
    let in_pools = pools
        .iter()
        .flat_map(|pool| pool.sick_workers().map(move |sick| (sick, Some(pool))));
    let sick: Vec<_> = image
        .sick_workers()
        .map(|sick| (sick, None))
        .chain(in_pools)
        .collect();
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
    Family {
        name: "quorate_sick_worker_info",
        help: "Always 1; the labels name a sick worker, its fault and the kind of work",
        samples: sick.iter().filter_map(sample).take(SERIES_MAX).collect(),
    }
}
