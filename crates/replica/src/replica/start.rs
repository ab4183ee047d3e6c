//! Forms or joins a cluster, and then starts all layers.
//!
//! The replica's cluster and node id are on disk before any peer learns of them. Any failure
//! here is a fault, which stops the replica.

use std::sync::Arc;

use quorate_machine::Machine;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_store::{Store, finish_installation};
use quorate_types::BootId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::assemble::assemble;
use super::bootstrap::copy_gate::CopyGate;
use super::bootstrap::decide::StartPlan;
use super::bootstrap::first_entry::{first_candidate, write_first_entry};
use super::bootstrap::repair::StartupRepair;
use super::inner::ReplicaInner;
use crate::base::config::NetworkAndClock;
use crate::base::fault::{Fault, Faults};
use crate::consensus::ConsensusSetup;
use crate::consensus::liveness::ProcessIdentity;
use crate::consensus::liveness::release::Release;
use crate::consensus::membership::copy_check::DataDirCopyCheck;
use crate::recover::applied_members;
use crate::state::applied::AppliedState;

pub(crate) struct StartupTask {
    pub(crate) inner: Arc<ReplicaInner>,
    pub(crate) host: NetworkAndClock,
    pub(crate) boot: BootId,
    pub(crate) identity: watch::Sender<Option<ProcessIdentity>>,
}

impl StartupTask {
    pub(crate) async fn run(self) {
        let faults = self.inner.faults.clone();
        if let Err(fault) = self.repair_and_start().await {
            faults.raise(fault);
        }
    }

    async fn repair_and_start(&self) -> Result<(), Fault> {
        let store = &self.inner.store;
        let repair = store.repair().map(|store| StartupRepair {
            bootstrap: &self.inner.bootstrap,
            store,
            network: &self.host.network,
            locator: &self.inner.locator,
            moves: &self.inner.peer_table.moves,
            started: self.inner.started,
            status: &self.inner.damage,
        });
        if let Some(repair) = &repair
            && let Some(damage) = repair.store.damage()
        {
            repair.repair_damage(&damage).await?;
        }
        while let Some(outdated) = self.bootstrap_and_start().await? {
            let metadata = store.facts();
            let (Some(repair), Some(identity)) = (&repair, &metadata.identity) else {
                // A store that the program has opened itself cannot be replaced, so the replica stays blocked.
                return std::future::pending().await;
            };
            let members = applied_members(&metadata.memberships, store.snapshot().as_ref());
            repair.repair(&outdated, identity, &members).await?;
            self.inner.logs.reset();
        }
        Ok(())
    }

    /// Starts the replica, or returns why its data directory is outdated.
    async fn bootstrap_and_start(&self) -> Result<Option<String>, Fault> {
        let (store, tasks) = (&self.inner.store, &self.inner.background_tasks);
        tasks.spawn(watch_store(
            Arc::clone(store),
            self.inner.faults.clone(),
            tasks.stop_token(),
        ));
        finish_installation(&**store).await.map_err(Fault::Store)?;
        let plan = self
            .inner
            .bootstrap
            .find_cluster(&**store, &self.host.network)
            .await?;
        let directory_has_identity = store.facts().identity.is_some();
        if !directory_has_identity {
            store
                .save_identity(plan.identity.clone())
                .await
                .map_err(Fault::Store)?;
            self.inner.bootstrap.set_cluster(plan.identity.cluster);
        }
        let identity = ProcessIdentity {
            cluster: plan.identity.cluster,
            node: plan.identity.node,
            boot: self.boot,
            feature_level_max: FEATURE_LEVEL_MAX,
            release: Release::CURRENT,
        };
        let (bootstrap, network) = (Arc::clone(&self.inner.bootstrap), Arc::clone(&self.host.network));
        let (faults, stop) = (
            self.inner.faults.clone(),
            self.inner.background_tasks.stop_token(),
        );
        self.inner.background_tasks.spawn(async move {
            tokio::select! {
                Some(fault) = bootstrap.check_peers_cluster(identity.cluster, &network) => faults.raise(fault),
                () = stop.cancelled() => {}
                else => {}
            }
        });
        // A replica that runs on a copy of another member's data directory must never take part in Raft.
        let check = DataDirCopyCheck {
            me: identity,
            started: self.inner.started,
            store: Arc::clone(store),
            peer_table: Arc::clone(&self.inner.peer_table),
            logs: Arc::clone(&self.inner.logs),
        };
        let gate = CopyGate {
            bootstrap: &self.inner.bootstrap,
            check: &check,
            locator: &self.inner.locator,
            timing: self.inner.timing,
        };
        if let Some(why) = gate.block_if_copy().await? {
            return Ok(Some(why));
        }
        self.identity.send_replace(Some(identity));
        self.start_layers(plan, identity, check).await.map(|()| None)
    }

    async fn start_layers(
        &self,
        plan: StartPlan,
        identity: ProcessIdentity,
        copy_check: DataDirCopyCheck,
    ) -> Result<(), Fault> {
        let inner = &self.inner;
        if let Some(members) = &plan.founders {
            write_first_entry(&*inner.store, members)
                .await
                .map_err(Fault::Store)?;
            tracing::info!(cluster = %identity.cluster, "forming a new cluster");
        }
        let applied_state = AppliedState::new(Machine::genesis())
            .with_kv_quota(inner.config.kv_quota_bytes)
            .with_counters(inner.metrics.applies());
        let _ = inner.memory.state.set(applied_state.clone());
        let NetworkAndClock { network, clock } = &self.host;
        let setup = ConsensusSetup {
            identity,
            incarnation: plan.identity.incarnation,
            forming: plan.founders.is_some(),
            copy_check,
            timing: inner.timing,
            snapshot: inner.config.snapshot,
            leader_priority: inner.config.leader_priority,
            shared_settings: inner.config.shared_settings.clone(),
            program_declines: inner.program_declines.subscribe(),
            peers_dns: inner.config.peers_dns.clone(),
            store: &inner.store,
            network,
            clock,
            applied_state: &applied_state,
            peer_table: &inner.peer_table,
            memory: &inner.memory,
            metrics: &inner.metrics,
            faults: &inner.faults,
            tasks: &inner.background_tasks,
            stopping: inner.stopping.subscribe(),
            leadership: &inner.leadership,
            members: &inner.members,
            last_change: &inner.last_change,
        };
        let consensus = setup.start().await?;
        let (scrub, stop) = (
            consensus.clone().scrub(inner.damage.clone()),
            inner.background_tasks.stop_token(),
        );
        inner
            .background_tasks
            .spawn(async move { _ = stop.run_until_cancelled(scrub).await });
        let components = assemble(
            plan.identity,
            self.boot,
            consensus.clone(),
            applied_state,
            inner,
            clock,
        );
        inner.bootstrap.set_components(Arc::new(components));
        // One initial member campaigns at once, unless another already has. The others wait for their
        // election timeout.
        let goes_first = plan
            .founders
            .is_some_and(|members| first_candidate(&members) == identity.node);
        if goes_first && !inner.bootstrap.got_vote_request() || consensus.must_elect_itself() {
            consensus.campaign().await?;
        }
        Ok(())
    }
}

async fn watch_store(store: Arc<dyn Store>, faults: Faults, stop: CancellationToken) {
    let mut fault = store.fault();
    tokio::select! {
        fault = fault.wait_for(Option::is_some) => {
            if let Ok(fault) = fault
                && let Some(fault) = &*fault
            {
                faults.raise(Fault::Store(quorate_store::StoreError::Fault(Arc::clone(fault))));
            }
        }
        () = stop.cancelled() => {}
    }
}
