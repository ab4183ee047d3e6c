//! The labels of a pool's worker. Each is stored as a capacity named `label:KEY=VALUE`, which the planner ignores.

use std::collections::BTreeMap;

use quorate_coordinator::{
    DEADLINE_CAPACITY, PREPARES_CAPACITY, PROCESS_CAPACITY, REPORTS_TAKEOVER_CAPACITY, Worker,
};
use quorate_types::limits::ADDRESS_BYTES_MAX;
use tonic::metadata::MetadataMap;

const HEADER: &str = "quorate-label-bin";
const PROCESS_HEADER: &str = "quorate-process";
const DIALLED_HEADER: &str = "quorate-dialled-bin";
const DEADLINE_HEADER: &str = "quorate-deadline";
const PREPARES_HEADER: &str = "quorate-prepares";
const REPORTS_TAKEOVER_HEADER: &str = "quorate-reports-takeover";
const ZONE_HEADER: &str = "quorate-zone-bin";
const ZONE_BYTES_MAX: usize = 63;
const PREFIX: &str = "label:";
const LABELS_MAX: usize = 32;
const LABEL_BYTES_MAX: usize = 200;

/// The capacities that store the labels and the process of a `JoinPool` call, or the rule that they break.
pub(crate) fn capacities(metadata: &MetadataMap) -> Result<Vec<(String, u64)>, String> {
    let mut labels = BTreeMap::new();
    for label in metadata.get_all_bin(HEADER) {
        let label = label.to_bytes().unwrap_or_default();
        let is_valid = label.len() <= LABEL_BYTES_MAX && label.iter().all(u8::is_ascii_graphic);
        let label = String::from_utf8_lossy(&label);
        match label.split_once('=') {
            Some((key, value)) if is_valid && !key.is_empty() && !value.contains('=') => {
                labels.insert(key.to_owned(), (format!("{PREFIX}{label}"), 1));
            }
            _ => {
                return Err(format!(
                    "must each be KEY=VALUE, with one `=` and at most {LABEL_BYTES_MAX} visible ASCII characters"
                ));
            }
        }
    }
    if labels.len() > LABELS_MAX {
        return Err(format!("must be at most {LABELS_MAX}"));
    }
    let mut all: Vec<_> = labels.into_values().collect();
    if metadata.contains_key(PROCESS_HEADER) {
        all.push((
            PROCESS_CAPACITY.to_owned(),
            process(metadata).ok_or_else(|| format!("must have a 64-bit number in `{PROCESS_HEADER}`"))?,
        ));
    }
    for (header, capacity) in [
        (DEADLINE_HEADER, DEADLINE_CAPACITY),
        (PREPARES_HEADER, PREPARES_CAPACITY),
        (REPORTS_TAKEOVER_HEADER, REPORTS_TAKEOVER_CAPACITY),
    ] {
        match metadata.get(header) {
            Some(value) if value == "1" => all.push((capacity.to_owned(), 1)),
            Some(_) => return Err(format!("must have 1 in `{header}`")),
            None => {}
        }
    }
    Ok(all)
}

/// The id of the client's process, if the call has a valid one.
pub(crate) fn process(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(PROCESS_HEADER)?.to_str().ok()?.parse().ok()
}

/// The address that the client has dialled, if the call has one that a member could have.
pub(crate) fn dialled(metadata: &MetadataMap) -> Option<String> {
    let address = metadata.get_bin(DIALLED_HEADER)?.to_bytes().ok()?;
    (address.len() <= ADDRESS_BYTES_MAX).then(|| String::from_utf8_lossy(&address).into_owned())
}

/// The zone of a `JoinPool` call, which may have none, or the rule that it breaks.
pub(crate) fn zone(metadata: &MetadataMap) -> Result<String, String> {
    let Some(zone) = metadata.get_bin(ZONE_HEADER) else {
        return Ok(String::new());
    };
    let zone = zone.to_bytes().unwrap_or_default();
    if !(1..=ZONE_BYTES_MAX).contains(&zone.len()) || !zone.iter().all(u8::is_ascii_graphic) {
        return Err(format!("must be 1 to {ZONE_BYTES_MAX} visible ASCII characters"));
    }
    Ok(String::from_utf8_lossy(&zone).into_owned())
}

/// The labels with which a pool's worker has joined.
pub(crate) fn worker_labels(worker: &Worker) -> BTreeMap<String, String> {
    let labels = worker
        .capacity
        .keys()
        .filter_map(|name| name.strip_prefix(PREFIX)?.split_once('='));
    labels
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}
