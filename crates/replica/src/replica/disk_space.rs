//! The warnings and gauges about disk space.

use super::components::Components;
use super::handle::Replica;
use crate::base::metrics::Gauge;
use crate::state::disk_space::ALARM_WARNING;

impl Replica {
    /// Whether no majority of the voters has disk space, so that writes that add data are rejected. The alarm clears
    /// by itself.
    #[must_use]
    pub fn has_disk_alarm(&self) -> bool {
        self.components()
            .is_ok_and(|components| components.consensus.disk.has_alarm())
    }
}

pub(super) fn warnings(components: &Components) -> impl Iterator<Item = String> {
    let disk = &components.consensus.disk;
    let alarm = disk.has_alarm().then(|| ALARM_WARNING.to_owned());
    alarm
        .into_iter()
        .chain(disk.verdict().and_then(|verdict| verdict.warning()))
}

pub(super) fn gauges(components: &Components) -> [Gauge; 3] {
    let disk = &components.consensus.disk;
    let verdict = disk.verdict().unwrap_or_default();
    [
        (
            "disk_alarm",
            "1 while writes that add data are rejected because no majority has disk space",
            disk.has_alarm().into(),
        ),
        (
            "disk_free_bytes",
            "Free space on the data directory's volume, in bytes",
            verdict.free,
        ),
        (
            "disk_needed_bytes",
            "Free space below which the replica warns, in bytes",
            verdict.needed,
        ),
    ]
    .map(|(name, help, value)| Gauge::single(name, help, value as f64))
}
