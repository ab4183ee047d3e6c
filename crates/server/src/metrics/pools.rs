//! Metrics with one series for each pool. The limit on the number of pools bounds them.

use std::collections::BTreeSet;

use quorate_coordinator::PoolSummary;
use quorate_machine::StateImage;

use super::family::{Family, Labels, Value};

struct Pools {
    summaries: Vec<(String, PoolSummary)>,
    hides_names: bool,
}

/// With `hides_names`, each family has one series for all work.
pub(super) fn families(image: &StateImage, hides_names: bool) -> [Family; 7] {
    let summaries = Vec::from_iter(image.pools().map(|pool| (pool.name().to_owned(), pool.summary())));
    let pools = Pools {
        summaries,
        hides_names,
    };
    let sick = BTreeSet::from_iter(image.sick_workers().map(|sick| sick.worker));
    let most_crashes = image.most_crashed_work().map_or(0, |(count, _)| count);
    [
        Family {
            name: "quorate_pool_items",
            help: "Number of a pool's items",
            samples: pools.samples(None, |pool| pool.items, u64::saturating_add),
        },
        Family {
            name: "quorate_pool_items_waiting",
            help: "Number of a pool's items that have no worker",
            samples: pools.samples(None, |pool| pool.waiting, u64::saturating_add),
        },
        Family {
            name: "quorate_pool_workers",
            help: "Number of a pool's live workers",
            samples: pools.samples(None, |pool| pool.workers, u64::saturating_add),
        },
        Family {
            name: "quorate_pool_standbys_missing",
            help: "Number of standbys that a pool's policy asks for and that are not ready",
            samples: pools.samples(None, |pool| pool.missing_standbys, u64::saturating_add),
        },
        Family {
            name: "quorate_workers_sick",
            help: "Number of workers that fail work which others can do",
            samples: pools.samples(
                Some(sick.len() as u64),
                |pool| pool.sick_workers,
                u64::saturating_add,
            ),
        },
        Family {
            name: "quorate_work_set_aside",
            help: "Number of assignments that are set aside because they keep failing",
            samples: pools.samples(
                Some(image.set_aside_work().count() as u64),
                |pool| pool.set_aside,
                u64::saturating_add,
            ),
        },
        Family {
            name: "quorate_work_crashes_max",
            help: "Most crashes of workers that one item was in since its last lasting run, unless it is set aside",
            samples: pools.samples(
                Some(most_crashes.into()),
                |pool| pool.most_crashes.into(),
                u64::max,
            ),
        },
    ]
}

impl Pools {
    /// `outside` is the value of the work that is in no pool. There is always a sample, so that a metric never vanishes.
    fn samples(
        &self,
        outside: Option<u64>,
        value: fn(&PoolSummary) -> u64,
        combine: fn(u64, u64) -> u64,
    ) -> Vec<(Labels, Value)> {
        let gauge = |value: u64| Value::Gauge(value as f64);
        if self.hides_names || self.summaries.is_empty() {
            let values = self.summaries.iter().map(|(_, pool)| value(pool));
            return vec![(Labels::new(), gauge(values.fold(outside.unwrap_or(0), combine)))];
        }
        let named = self
            .summaries
            .iter()
            .map(|(name, pool)| (vec![("pool", name.clone())], gauge(value(pool))));
        let outside = outside.map(|value| (Labels::new(), gauge(value)));
        outside.into_iter().chain(named).collect()
    }
}
