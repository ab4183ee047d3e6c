//! The web console's table of pools.

use quorate_machine::StateImage;
use serde_json::{Value, json};

const ROWS_MAX: usize = 50;

pub(super) fn table(image: &StateImage, hides_names: bool) -> Value {
    let rows = image.pools().take(ROWS_MAX).map(|pool| {
        let summary = pool.summary();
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
    json!({ "total": image.pools().count(), "rows": rows.collect::<Vec<_>>() })
}
