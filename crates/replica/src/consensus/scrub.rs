//! Checks the log and the snapshot in the background, and replaces damaged files with a snapshot from memory.
//! The replica keeps voting, and neither a finding nor a snapshot that cannot be written stops it.

use std::io;
use std::time::Duration;

use openraft::RaftSnapshotBuilder;
use openraft::storage::RaftStateMachine;
use quorate_store::{Findings, Scrub};
use quorate_types::{Index, format_error_chain};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::handle::Consensus;
use crate::base::damage::DamageStatus;

/// A regular check starts after this many times the duration of the last one.
const IDLE_FACTOR: u32 = 50;
/// The pause after a repair. It doubles while damage keeps appearing, so that a false finding costs little.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// How long a repair waits for each step of Raft. The next attempt repeats what is missing.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Consensus {
    pub(crate) async fn scrub(self, status: watch::Sender<DamageStatus>) {
        let Some(scrub) = self.store.scrub() else {
            return;
        };
        let (mut idle, mut pause) = (scrub.interval(), PAUSE_MIN);
        loop {
            if let Some(repair) = self.store.repair() {
                let kept = repair.kept().await;
                status.send_modify(|status| status.kept = kept);
            }
            let _ = timeout(idle, self.peers.damage_suspected.notified()).await;
            let began = Instant::now();
            let findings = scrub.check().await;
            let took = began.elapsed();
            if let Some(what) = findings.log.clone().or(findings.snapshot.clone()) {
                tracing::warn!("{what}; writing a new snapshot from memory");
                status.send_modify(|status| status.finding = Some(what));
                if let Err(error) = self.rewrite(scrub, &findings).await {
                    tracing::warn!(
                        error = format_error_chain(&error),
                        "could not repair the damage; retrying"
                    );
                }
                sleep(pause).await;
                (idle, pause) = (Duration::ZERO, (pause * 2).min(PAUSE_MAX));
                continue;
            }
            status.send_modify(|status| {
                if let Some(what) = status.finding.take() {
                    tracing::info!("repaired the damage");
                    status.record_repair(what);
                }
            });
            (idle, pause) = (scrub.interval().max(took * IDLE_FACTOR), PAUSE_MIN);
            // A follower with a full disk rejects every snapshot, which must not keep the check running.
            sleep(took.max(PAUSE_MIN)).await;
        }
    }

    async fn rewrite(&self, scrub: &dyn Scrub, findings: &Findings) -> io::Result<()> {
        // A full disk would stop the log.
        if let Some(repair) = self.store.repair()
            && repair.missing_space().await > 0
        {
            return Err(io::Error::other(
                "the disk has no space for a second copy of the data",
            ));
        }
        if findings.log.is_some() {
            scrub.begin_chunk().await;
            let last = self.store.log_state().last;
            wait_until(|| last.is_none_or(|last| self.applied_state.has_applied(last.index))).await;
        }
        // The snapshot is written here, because openraft stops if one of its own fails.
        let builder = self
            .raft
            .with_state_machine(|state| Box::pin(state.get_snapshot_builder()));
        let mut builder = builder.await.map_err(io::Error::other)?;
        let Some(index) = builder.index() else {
            return Err(io::Error::other("no entry is applied yet"));
        };
        builder.build_snapshot().await?;
        let adopted = self
            .raft
            .with_state_machine(|state| Box::pin(async move { state.adopt_snapshot(builder) }));
        adopted.await.map_err(io::Error::other)?;
        self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
        if findings.log.is_some() {
            self.purge(index).await?;
        }
        Ok(())
    }

    async fn purge(&self, index: Index) -> io::Result<()> {
        wait_until(|| self.log_progress().snapshot >= Some(index)).await;
        self.raft
            .trigger()
            .purge_log(index.0)
            .await
            .map_err(io::Error::other)?;
        if !wait_until(|| self.log_progress().purged >= Some(index)).await {
            // A purge waits for the streams that still need its entries, and one may be stuck at the damage.
            for (member, _) in self.latest_members().members {
                self.peers.catch_ups.abort(member.node);
            }
        }
        Ok(())
    }
}

/// Returns false after [`STEP_TIMEOUT`].
async fn wait_until(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + STEP_TIMEOUT;
    while !condition() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    condition()
}
