//! Checks the log and the snapshot in the background, and replaces damaged files with a snapshot from memory.
//! The replica keeps voting, and neither a finding nor a snapshot that cannot be written stops it.

use std::time::Duration;

use quorate_types::format_error_chain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::handle::Consensus;
use super::rewrite::LogRewrite;
use crate::base::damage::DamageStatus;

/// A regular check starts after this many times the duration of the last one.
const IDLE_FACTOR: u32 = 50;
/// The pause after a repair. It doubles while damage keeps appearing, so that a false finding costs little.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(600);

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
                let log = match findings.log {
                    Some(_) => LogRewrite::Whole,
                    None => LogRewrite::Nothing,
                };
                if let Err(error) = self.rewrite_files(log).await {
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
            // A follower that rejects every snapshot must not keep the check running.
            sleep(took.max(PAUSE_MIN)).await;
        }
    }
}
