//! The web console's table of pools, and their totals.

use quorate_coordinator::{PoolSummary, PoolView};
use quorate_machine::StateImage;
use serde_json::{Value, json};

/// Every pool of one state, with its counts. The limit on the number of pools bounds the table.
pub(super) struct Pools(Vec<(PoolView, PoolSummary)>);

impl Pools {
    pub(super) fn of(image: &StateImage) -> Self {
        let with_summary = |pool: PoolView| {
            let summary = pool.summary();
            (pool, summary)
        };
        Self(image.pools().map(with_summary).collect())
    }

    pub(super) fn sum(&self, count: fn(&PoolSummary) -> u64) -> u64 {
        self.0.iter().map(|(_, summary)| count(summary)).sum()
    }

    pub(super) fn table(&self, hides_names: bool) -> Value {
        let rows = self.0.iter().map(|(pool, summary)| {
            json!({
                "name": (!hides_names).then(|| pool.name()),
                "items": summary.items,
                "waiting": summary.waiting,
                "set_aside": summary.set_aside,
                "standbys": summary.standbys,
                "workers": summary.workers,
                "sick_workers": summary.sick_workers,
            })
        });
        json!({
            "total": self.0.len(),
            "items": self.sum(|pool| pool.items),
            "waiting": self.sum(|pool| pool.waiting),
            "rows": rows.collect::<Vec<_>>(),
        })
    }
}
