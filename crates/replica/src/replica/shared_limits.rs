//! The warnings and the metric about limits that all users share, so that one of them can use up the others' part.

use quorate_coordinator::{POOLS_BYTES_MAX, POOLS_MAX};
use quorate_machine::StateImage;
use quorate_types::limits::{
    COLLECTIONS_MAX, DATABASES_MAX, ELECTED_ROLES_MAX, KV_LEASES_MAX, KV_ROLES_MAX, KV_USERS_MAX,
    SESSIONS_MAX,
};

use crate::base::metrics::Gauge;

/// As in deploy/prometheus/alerts.yaml.
const WARNING_RATIO: f64 = 0.8;

struct Usage {
    /// The metric's label.
    name: &'static str,
    used: u64,
    max: usize,
}

impl Usage {
    fn ratio(&self) -> f64 {
        self.used as f64 / self.max as f64
    }

    fn warning(&self) -> Option<String> {
        let Self { name, used, max } = self;
        (self.ratio() >= WARNING_RATIO).then(|| {
            let name = name.replace('_', " ");
            format!(
                "the cluster has {used} of at most {max} {name}, a limit that all users share; remove those that \
                 are not needed"
            )
        })
    }
}

fn usages(image: &StateImage) -> [Usage; 9] {
    let (counts, auth) = (image.counts(), image.kv_auth());
    let pools: Vec<u64> = image.pool_sizes().collect();
    [
        ("pools", pools.len() as u64, POOLS_MAX),
        ("bytes_of_pool_items", pools.iter().sum(), POOLS_BYTES_MAX),
        ("elected_roles", image.roles().len() as u64, ELECTED_ROLES_MAX),
        ("worker_sessions", counts.sessions, SESSIONS_MAX),
        ("databases", counts.databases, DATABASES_MAX),
        ("collections", counts.collections, COLLECTIONS_MAX),
        ("etcd_leases", image.kv_leases().count(), KV_LEASES_MAX),
        ("etcd_users", auth.user_count() as u64, KV_USERS_MAX),
        ("etcd_roles", auth.role_count() as u64, KV_ROLES_MAX),
    ]
    .map(|(name, used, max)| Usage { name, used, max })
}

pub(super) fn warnings(image: &StateImage) -> Vec<String> {
    usages(image).iter().filter_map(Usage::warning).collect()
}

pub(super) fn gauge(image: &StateImage) -> Gauge {
    let series = |usage: Usage| (format!("limit=\"{}\"", usage.name), usage.ratio());
    Gauge {
        name: "shared_limit_used_ratio",
        help: "The used part of each limit that all users share, such as that on pools, from 0 to 1",
        values: usages(image).map(series).into(),
    }
}
