//! Repairs of a simulated disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_host::BoxFuture;

use super::disk::{FAKE_PATH, MemoryDisk};
use super::handle::MemoryLatency;
use super::store::MemoryStore;
use crate::error::OpenError;
use crate::identity::Identity;
use crate::log_view::LogView;
use crate::repair::{Damage, Findings};
use crate::store::{EntryKind, Vote};
use crate::volume::{Opened, REJOINED_LOG, Volume, latest_membership};

pub(crate) struct MemoryVolume {
    pub(crate) disk: MemoryDisk,
    pub(crate) latency: MemoryLatency,
}

impl MemoryDisk {
    /// A disk that holds only an identity.
    pub(crate) fn of(identity: Identity) -> Self {
        let disk = Self::new();
        disk.lock().durable.metadata.incarnation = identity.incarnation;
        disk.lock().durable.metadata.identity = Some(identity);
        disk
    }
}

impl MemoryVolume {
    fn diagnose(&self) -> Option<Damage> {
        let entries = self.disk.durable_entries(0, u64::MAX);
        let durable = &self.disk.lock().durable;
        let Findings { snapshot, log } = durable.findings();
        let intact_snapshot = durable.snapshot.as_ref().filter(|_| snapshot.is_none());
        let found = snapshot.or(log);
        let torn = durable.damaged.torn.filter(|_| found.is_none());
        let entry = torn.and_then(|_| entries.iter().rfind(|entry| entry.kind == EntryKind::Membership));
        Some(Damage {
            what: found.or(torn.map(|_| "the last write is torn".to_owned()))?,
            identity: durable.metadata.identity.clone()?,
            membership: latest_membership(
                &durable.metadata.memberships,
                intact_snapshot.map(|(snapshot, _)| snapshot),
                entry,
            ),
            torn,
        })
    }
}

fn log_damaged(what: String) -> OpenError {
    OpenError::LogDamaged {
        path: FAKE_PATH.into(),
        offset: 0,
        what,
    }
}

impl Volume for MemoryVolume {
    fn open(&self) -> BoxFuture<'_, Result<Opened, OpenError>> {
        Box::pin(async {
            Ok(match self.diagnose() {
                Some(damage) => Opened::Damaged(Box::new((damage.clone(), log_damaged(damage.what)))),
                None => Opened::Intact(Arc::new(MemoryStore::open(&self.disk, self.latency)?)),
            })
        })
    }

    fn drop_torn_write(&self, vote: Vote) -> BoxFuture<'_, Result<(), OpenError>> {
        Box::pin(async move {
            let durable = &mut self.disk.lock().durable;
            durable.log.save_vote(vote).map_err(log_damaged)?;
            durable.damaged.torn = None;
            Ok(())
        })
    }

    fn set_aside(&self, identity: Identity) -> BoxFuture<'_, Result<(), OpenError>> {
        Box::pin(async move {
            let earlier = self.disk.times_set_aside();
            self.disk.copy_from(&MemoryDisk::of(identity));
            let durable = &mut self.disk.lock().durable;
            durable.log = LogView::new(REJOINED_LOG, 0, Vec::new(), usize::MAX);
            durable.set_aside = earlier + 1;
            Ok(())
        })
    }

    fn kept(&self) -> BoxFuture<'_, Vec<PathBuf>> {
        let path = |number: usize| Path::new(FAKE_PATH).join(number.to_string());
        Box::pin(async move { (0..self.disk.times_set_aside()).map(path).collect() })
    }

    fn missing_space(&self) -> BoxFuture<'_, u64> {
        Box::pin(async { 0 })
    }
}
