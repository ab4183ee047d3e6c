//! The list of scripts.

use std::path::Path;

/// A script that covers one area of the API.
pub(crate) struct Area {
    pub(crate) name: &'static str,
    /// The service that Quorate does not implement yet, if any. Such an area is listed, but runs only on
    /// request.
    pub(crate) waits_for: Option<&'static str>,
}

const fn area(name: &'static str) -> Area {
    let waits_for = None;
    Area { name, waits_for }
}

impl Area {
    /// Reads the script from the file with the area's name.
    pub(crate) fn script(&self) -> Result<String, String> {
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("etcd/scripts");
        std::fs::read_to_string(scripts.join(self.name)).map_err(|error| format!("{}: {error}", self.name))
    }
}

pub(crate) const AREAS: &[Area] = &[
    area("kv"),
    area("range"),
    area("txn"),
    area("compare"),
    area("compaction"),
    area("errors"),
    area("etcdctl"),
    area("lease"),
    area("watch"),
    area("etcdctl_more"),
    area("cluster"),
    area("alarms"),
    area("member_add"),
    area("lock"),
    area("election"),
    area("auth"),
    area("auth_calls"),
    area("gateway"),
];
