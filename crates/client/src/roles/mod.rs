//! Elections for active/standby services. The active candidate holds an *elected role* under a [`Grant`].

mod candidate;
mod heartbeats;
mod state;

use quorate_api::v1;

use crate::call::{CallOptions, SideEffect, Target};
use crate::error::Error;
use crate::handle::Handle;

pub use candidate::{Campaign, Candidate, ROLE_TTL_DEFAULT};
pub use state::{Grant, RoleState};

/// The `Roles` service: campaigns for elected roles, lists them and transfers them.
///
/// ```no_run
/// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_client::RoleState;
///
/// let candidate = client.roles().campaign("scheduler", "host-a").priority(110).start().await?;
/// let mut state = candidate.state();
/// loop {
///     let current = *state.borrow_and_update();
///     match current {
///         RoleState::Standby => {}
///         RoleState::Active(grant) => println!("work under {} until {:?}", grant.token, grant.deadline),
///         RoleState::Stopping(grant) | RoleState::Lost(grant) => {
///             // Stop all work first.
///             candidate.release(grant.token);
///         }
///     }
///     state.changed().await?;
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Roles {
    handle: Handle,
}

impl Roles {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Prepares a candidate for `role`; [`Campaign::start`] registers it. Both names are 1 to 128 letters,
    /// digits and `._:/@-`. Each campaign is a new candidate, even under a name that is in use.
    #[must_use]
    pub fn campaign(&self, role: impl Into<String>, name: impl Into<String>) -> Campaign {
        Campaign::new(self.handle.clone(), role.into(), name.into())
    }

    /// Returns all roles that have candidates, sorted by name.
    pub async fn list(&self) -> Result<Vec<v1::RoleInfo>, Error> {
        self.read(None).await
    }

    /// Returns a role, or `None` if it has no candidates.
    pub async fn get(&self, role: &str) -> Result<Option<v1::RoleInfo>, Error> {
        Ok(self.read(Some(role.to_owned())).await?.pop())
    }

    /// Asks the holder to stop, in favour of `to` or of the best other candidate. Returns once the request is
    /// stored; the role moves when the holder has released it. Fails with [`Error::Refused`] if the role has no
    /// holder or no such eligible standby.
    pub async fn transfer(&self, role: &str, to: Option<&str>) -> Result<v1::RoleInfo, Error> {
        self.end_grant(role, to, false).await
    }

    /// Like [`Self::transfer`], but the grant is no longer renewed. If the holder does not release the role,
    /// the successor gets it after the holder's deadline. Fails with [`Error::Refused`] if the role has no
    /// holder, or `to` is not an eligible standby.
    pub async fn revoke(&self, role: &str, to: Option<&str>) -> Result<v1::RoleInfo, Error> {
        self.end_grant(role, to, true).await
    }

    async fn read(&self, role: Option<String>) -> Result<Vec<v1::RoleInfo>, Error> {
        let read = self
            .handle
            .call_leader("/quorate.v1.Roles/List", v1::ListRolesRequest { role });
        let response: v1::ListRolesResponse = read.await?;
        Ok(response.roles)
    }

    async fn end_grant(&self, role: &str, to: Option<&str>, revoke: bool) -> Result<v1::RoleInfo, Error> {
        // The request carries the current fencing token, so that a retry cannot end the successor's grant.
        // Without a holder there is no token (0), so the request must not be resent.
        let holder = self.get(role).await?.and_then(|role| role.holder);
        let request = v1::TransferRoleRequest {
            role: role.to_owned(),
            token: holder.map_or(0, |holder| holder.token),
            to: to.unwrap_or_default().to_owned(),
            revoke,
        };
        let effect = match request.token {
            0 => SideEffect::NonIdempotent,
            _ => SideEffect::Deduplicated,
        };
        let timeout = self.handle.call_timeout();
        let options = CallOptions::new("/quorate.v1.Roles/Transfer", Target::Leader, effect, timeout);
        let call = self
            .handle
            .core()
            .caller
            .call::<v1::TransferRoleResponse>(options, &request);
        Ok(call.await?.into_inner().role.unwrap_or_else(|| v1::RoleInfo {
            name: role.to_owned(),
            ..v1::RoleInfo::default()
        }))
    }
}
