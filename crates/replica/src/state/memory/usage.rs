//! The rules that divide the memory limit, and that raise and clear the memory alarm.

/// The memory that a replica needs besides its state: the log's tail, requests in flight and responses.
const PROCESS_BYTES: u64 = 256 << 20;
const QUOTA_BYTES_MIN: u64 = 16 << 20;
/// Needed memory, in percent of the limit, at which the alarm is raised, and below which it clears.
const RAISE_PERCENT: u64 = 85;
const CLEAR_PERCENT: u64 = 80;
/// What deleting a key adds until the compaction, at its peak: a change in the history, an entry among the old
/// versions, and temporary lists. It also covers a restart that loads the deletion from a snapshot.
const DELETION_BYTES_PER_KEY: u64 = 160;

/// The default quota of the etcd store. It leaves memory for the process and its log, for a second state
/// while a snapshot is installed, and for the allocator's overhead on both.
#[must_use]
pub fn default_quota(limit_bytes: u64) -> u64 {
    (limit_bytes.saturating_sub(PROCESS_BYTES) / 3).max(QUOTA_BYTES_MIN)
}

/// One measurement, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) limit: u64,
    pub(crate) quota: u64,
    pub(crate) resident: u64,
    /// The estimate for everything that clients can delete.
    pub(crate) state: u64,
    /// The number of etcd keys.
    pub(crate) keys: u64,
}

impl Usage {
    pub(crate) fn percent_of_limit(&self, percent: u64) -> u64 {
        self.limit / 100 * percent
    }

    /// The resident memory, and what a deletion of all keys would add. The way out of an alarm must fit.
    pub(crate) fn needed(&self) -> u64 {
        self.resident + self.keys * DELETION_BYTES_PER_KEY
    }

    /// The largest state that fits twice, as it must while a snapshot is installed.
    fn state_that_fits(&self) -> u64 {
        (self.limit.saturating_sub(PROCESS_BYTES) / 2).max(self.limit / 4)
    }

    /// The size of the state at which growth is rejected. A raised quota raises it too.
    pub(crate) fn state_max(&self) -> u64 {
        self.state_that_fits()
            .max(self.quota.saturating_add(self.quota / 2))
    }

    /// Whether the process is near its limit, and the state is large enough to be a cause. Otherwise the memory
    /// belongs to requests or to an embedding program, and no deletion could clear the alarm.
    pub(crate) fn is_near_limit(&self, was_near: bool) -> bool {
        let percent = if was_near { CLEAR_PERCENT } else { RAISE_PERCENT };
        self.needed() >= self.percent_of_limit(percent) && self.state >= self.limit / 8
    }

    /// `helm test` recognizes this warning by its first words.
    pub(crate) fn alarm_warning(&self) -> String {
        format!(
            "puts are rejected, like all writes that add data, because memory is short: the state takes {} MiB of at \
             most {}, and the process {} MiB of {}, with {} more reserved for deletions; delete data and compact, \
             revoke leases, or raise the memory limit",
            self.state >> 20,
            self.state_max().min(self.limit) >> 20,
            self.resident >> 20,
            self.limit >> 20,
            (self.needed() - self.resident) >> 20
        )
    }

    pub(crate) fn quota_warning(&self) -> Option<String> {
        (self.quota > self.state_that_fits().max(QUOTA_BYTES_MIN)).then(|| {
            format!(
                "the quota of {} MiB does not fit the memory limit of {} MiB: with more than {} MiB of data, this \
                 replica can be killed while it catches up; unset quota_backend_bytes, or raise the limit to {} MiB",
                self.quota >> 20,
                self.limit >> 20,
                self.state_that_fits() >> 20,
                3 * (self.quota >> 20) + (PROCESS_BYTES >> 20)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_as_documented() {
        for (limit_mib, quota_mib, state_mib) in [(128, 16, 32), (512, 85, 128), (2_048, 597, 896)] {
            let (limit, quota) = (limit_mib << 20, default_quota(limit_mib << 20));
            let usage = Usage {
                limit,
                quota,
                ..Usage::default()
            };
            assert_eq!((quota >> 20, usage.state_max() >> 20), (quota_mib, state_mib));
            assert_eq!(usage.quota_warning(), None);
        }
    }
}
