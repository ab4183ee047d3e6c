//! Metrics of sick workers, and of work that is set aside.

use std::collections::BTreeSet;

use quorate_coordinator::SickWorker;
use quorate_machine::StateImage;

use super::family::{Family, Value};

/// Bounds the number of series.
const SERIES_MAX: usize = 100;

/// Metrics need no login, so with `hides_names` the label of a worker is its id.
pub(super) fn families(image: &StateImage, hides_names: bool) -> [Family; 3] {
    let sick: Vec<_> = image.sick_workers().collect();
    let ids: BTreeSet<_> = sick.iter().map(|sick| sick.worker).collect();
    let sample = |sick: &SickWorker| {
        let worker = match hides_names {
            true => sick.worker.0.to_string(),
            false => image.session(image.worker(sick.worker)?.session?)?.worker.name,
        };
        let labels = vec![
            ("fault", sick.fault.to_string()),
            ("kind", sick.work_kind.to_string().replace(' ', "_")),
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
            image.set_aside_work().count() as f64,
        ),
        Family {
            name: "quorate_sick_worker_info",
            help: "Always 1; the labels name a sick worker, its fault and the kind of work",
            samples: sick.iter().filter_map(sample).take(SERIES_MAX).collect(),
        },
    ]
}
