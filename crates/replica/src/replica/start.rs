//! Forms or joins a cluster, and then starts all layers.
//!
//! The replica's cluster and node id (its placement) are on disk before any peer learns of them. Any failure
//! here is a fault, which stops the replica.

use std::sync::Arc;

use quorate_machine::Machine;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::BootId;
use tokio::sync::watch;

use super::assemble::assemble;
use super::formation::copy_gate::CopyGate;
use super::formation::decide::Placement;
use super::formation::first_entry::{begin_log, first_candidate};
use super::shared::Shared;
use crate::base::config::NetworkAndClock;
use crate::base::fault::Fault;
use crate::consensus::Setup;
use crate::consensus::liveness::Identity;
use crate::consensus::membership::copy_check::CopyCheck;
use crate::state::applied::AppliedState;

pub(crate) struct Start {
    pub(crate) inner: Arc<Shared>,
    pub(crate) host: NetworkAndClock,
    pub(crate) boot: BootId,
    pub(crate) identity: watch::Sender<Option<Identity>>,
}

impl Start {
    pub(crate) async fn run(self) {
        let faults = self.inner.faults.clone();
        if let Err(fault) = self.form().await {
            faults.raise(fault);
        }
    }

    async fn form(self) -> Result<(), Fault> {
        let store = &self.inner.store;
        let placement = self
            .inner
            .formation
            .find_placement(&**store, &self.host.network)
            .await?;
        // `facts` is the metadata that the store found in the data directory.
        if store.facts().identity.is_none() {
            store
                .save_identity(placement.directory.clone())
                .await
                .map_err(Fault::Store)?;
            self.inner.formation.belongs_to(placement.directory.cluster);
        }
        let identity = Identity {
            cluster: placement.directory.cluster,
            node: placement.directory.node,
            boot: self.boot,
            feature_level_max: FEATURE_LEVEL_MAX,
        };
        let (formation, network) = (Arc::clone(&self.inner.formation), Arc::clone(&self.host.network));
        let (faults, stop) = (
            self.inner.faults.clone(),
            self.inner.background_tasks.stop_token(),
        );
        self.inner.background_tasks.spawn(async move {
            tokio::select! {
                Some(fault) = formation.check_peers_cluster(identity.cluster, &network) => faults.raise(fault),
                () = stop.cancelled() => {}
                else => {}
            }
        });
        // A replica that runs on a copy of another member's data directory must never take part in Raft.
        let check = CopyCheck {
            me: identity,
            started: self.inner.started,
            store: Arc::clone(store),
            peer_table: Arc::clone(&self.inner.peer_table),
        };
        let gate = CopyGate {
            formation: &self.inner.formation,
            check: &check,
            network: &self.host.network,
            timing: self.inner.timing,
        };
        gate.block_if_copy().await?;
        self.identity.send_replace(Some(identity));
        self.start_layers(placement, identity, check).await
    }

    async fn start_layers(
        self,
        placement: Placement,
        identity: Identity,
        copy_check: CopyCheck,
    ) -> Result<(), Fault> {
        let inner = &self.inner;
        if let Some(members) = &placement.initial {
            begin_log(&*inner.store, members).await.map_err(Fault::Store)?;
            tracing::info!(cluster = %identity.cluster, "forming a new cluster");
        }
        let applied_state = AppliedState::new(Machine::genesis())
            .with_kv_quota(inner.config.kv_quota_bytes)
            .with_counters(inner.metrics.applies());
        let NetworkAndClock { network, clock } = &self.host;
        let setup = Setup {
            identity,
            incarnation: placement.directory.incarnation,
            forming: placement.initial.is_some(),
            copy_check,
            timing: inner.timing,
            snapshot: inner.config.snapshot,
            peers_dns: inner.config.peers_dns.clone(),
            store: &inner.store,
            network,
            clock,
            applied_state: &applied_state,
            peer_table: &inner.peer_table,
            metrics: &inner.metrics,
            faults: &inner.faults,
            tasks: &inner.background_tasks,
            stopping: inner.stopping.subscribe(),
            leadership: &inner.leadership,
            members: &inner.members,
            last_change: &inner.last_change,
        };
        let consensus = setup.start().await?;
        let group = assemble(
            placement.directory,
            self.boot,
            consensus.clone(),
            applied_state,
            inner,
            clock,
        );
        inner.formation.set_group(Arc::new(group));
        // One initial member campaigns at once, unless another already has. The others wait for their
        // election timeout.
        let goes_first = placement
            .initial
            .is_some_and(|members| first_candidate(&members) == identity.node);
        if goes_first && !inner.formation.has_candidate() {
            consensus.campaign().await?;
        }
        Ok(())
    }
}
