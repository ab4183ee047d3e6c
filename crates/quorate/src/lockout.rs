//! Stops a replica whose settings would lock its clients out.
//!
//! The data is read before the replica starts. A running replica reports its feature level at once, and the leader may
//! then raise the cluster's, after which the earlier release cannot return.

use quorate_machine::{DecodedEntry, Machine, Restorer, StateImage};
use quorate_replica::Replica;
use quorate_state::feature::{ETCD_OPERATIONS, PERMISSIONS_BY_DEFAULT};
use quorate_store::{EntryKind, Store};

const READ_BYTES_MAX: usize = 4 << 20;

pub(crate) const NO_LOGIN: &str = "no client could log in: this replica serves clients beyond loopback, and has no secret, no \
    tls_client_ca and no authentication; run `quorate secret create quorate.secret` and give every replica that file \
    with --secret-file, or, on a trusted network, add --open-client-port \
    (QUORATE_OPEN_CLIENT_PORT=true). If this is a new or emptied replica of a running cluster that has authentication \
    on, start it with --join instead (`quorate etcd`: --initial-cluster-state existing)";

/// The clients of an existing cluster have no login yet, so a secret alone would lock them out.
const OLD_DATA_HAS_NO_LOGIN: &str = "no client could log in: this replica serves clients beyond loopback, and has no secret, \
    no tls_client_ca and no authentication. To upgrade from 0.9.0 or earlier, add --open-client-port \
    (QUORATE_OPEN_CLIENT_PORT=true) on each replica, and close the port afterwards by the steps in CHANGELOG.md. Otherwise, \
    give every replica the same file from `quorate secret create quorate.secret` with --secret-file";

pub(crate) const UNSTATED_PERMISSIONS: &str = "this cluster has authentication on and comes from a release before \
    0.10.0, where require_permissions was false by default; it is true now, which locks out clients without a grant; \
    state --require-permissions=false (QUORATE_REQUIRE_PERMISSIONS), or --require-permissions=true once every user has \
    its grants. Roles and the catalog need a login either way. Only if they have needed none so far, as by the old \
    default of `quorate serve` but not of `quorate etcd`, also state --require-login=false (QUORATE_REQUIRE_LOGIN)";

/// The settings that can lock clients out, depending on the data.
pub(crate) struct Risks {
    /// The replica is closed and has no secret, so only stored users can log in.
    pub(crate) lacks_built_in_logins: bool,
    pub(crate) needs_permissions_by_default: bool,
    /// The replica never forms a cluster, so an empty store says nothing about the cluster's users.
    pub(crate) joins: bool,
}

impl Risks {
    /// Returns why the replica must not start. Data that cannot be read is left to the replica, which repairs or
    /// reports it.
    pub(crate) async fn check(&self, store: &dyn Store) -> Option<&'static str> {
        let is_damaged = store.repair().is_some_and(|repair| repair.damage().is_some());
        if is_damaged || !(self.lacks_built_in_logins || self.needs_permissions_by_default) {
            return None;
        }
        let image = self.read_state(store).await?;
        let is_empty = image.applied_index().is_none();
        let awaits_data = self.joins && is_empty;
        if self.lacks_built_in_logins && !awaits_data && !image.kv_auth().is_on() {
            return Some(if is_empty { NO_LOGIN } else { OLD_DATA_HAS_NO_LOGIN });
        }
        (self.needs_permissions_by_default && has_users_of_old_defaults(&image))
            .then_some(UNSTATED_PERMISSIONS)
    }

    /// The state after the last entry of the log. Gives up as soon as the feature level shows that it does not matter.
    async fn read_state(&self, store: &dyn Store) -> Option<StateImage> {
        let matters =
            |level: u32| (self.lacks_built_in_logins || level < PERMISSIONS_BY_DEFAULT).then_some(());
        let mut machine = Machine::genesis();
        if let Some(mut snapshot) = store.open_snapshot().await.ok()? {
            let mut restorer = Restorer::default();
            while let Some(records) = snapshot.next().await.ok()? {
                for record in records {
                    restorer.push(record).ok()?;
                    matters(restorer.feature_level().unwrap_or_default())?;
                }
            }
            machine = restorer.finish().ok()?;
        }
        let end = store.log_state().last.map_or(0, |last| last.index.0 + 1);
        loop {
            let image = machine.image();
            matters(image.feature_level())?;
            let next = image.applied_index().map_or(0, |applied| applied.0 + 1);
            if next >= end {
                return Some(image);
            }
            drop(image);
            let entries = store.read(next, end, READ_BYTES_MAX).await.ok();
            for entry in entries.filter(|entries| !entries.is_empty())? {
                let (term, index) = (entry.position.term, entry.position.index);
                match entry.kind {
                    EntryKind::Command => {
                        let decoded = DecodedEntry::new(index, &entry.payload).ok()?;
                        machine.apply_in_term(term, decoded).ok()?;
                    }
                    EntryKind::Blank | EntryKind::Membership => machine.skip(index).ok()?,
                }
            }
        }
    }
}

/// A replica that joins learns whether stored users can log in only once it has caught up.
pub(crate) async fn check_logins_after_start(replica: Replica) {
    if replica.started().await.is_ok() && replica.stale_image().is_ok_and(|image| !image.kv_auth().is_on()) {
        replica.refuse_formation(NO_LOGIN.to_owned());
    }
}

/// An import from etcd starts at `ETCD_OPERATIONS`, and has no workers or roles yet.
fn has_users_of_old_defaults(image: &StateImage) -> bool {
    image.kv_auth().is_on() && (ETCD_OPERATIONS + 1..PERMISSIONS_BY_DEFAULT).contains(&image.feature_level())
}
