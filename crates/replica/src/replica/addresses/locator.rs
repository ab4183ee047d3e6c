//! Looks for members, this replica included, at given addresses.

use std::sync::Arc;
use std::time::Duration;

use quorate_host::Network;
use quorate_types::{Member, Position};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::base::config::MemberConfig;
use crate::consensus::transport::caller::Caller;
use crate::consensus::transport::identify::identify_peer;
use crate::consensus::transport::wire::locate_request::Purpose;
use crate::consensus::transport::{convert, peers, wire};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Who responds at this replica's address in the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Responder {
    ThisProcess,
    /// Another process with this data directory's id (incarnation).
    OtherCopy,
    Unknown,
}

/// A decoded [`wire::LocateResponse`].
pub(crate) struct Located {
    pub(crate) configured: Member,
    pub(crate) moved_from: String,
    pub(crate) move_accepted: bool,
    pub(crate) last: Option<Position>,
    /// Empty unless the member is in contact with a leader.
    pub(crate) members: Vec<Member>,
}

pub(crate) struct Locator {
    pub(crate) own: MemberConfig,
    pub(crate) listed: Vec<MemberConfig>,
    /// Resolves each name again, as a restarted process would.
    pub(crate) network: Arc<dyn Network>,
    /// This replica's address in the membership, if it did not find itself there at startup.
    pub(crate) moved_from: watch::Sender<Option<String>>,
    /// Why this replica would not come back from a restart.
    pub(crate) restart_warning: watch::Sender<Option<String>>,
}

impl Locator {
    pub(crate) fn is_configured(&self, address: &str) -> bool {
        address.eq_ignore_ascii_case(&self.own.peer_address)
    }

    pub(crate) async fn responder(&self, me: Caller, address: &str) -> Responder {
        // Skip the DNS lookup, because the record of a replaced pod is stale for a while.
        if self.is_configured(address) {
            return Responder::ThisProcess;
        }
        match identify_peer(&self.own.name, address, &self.network).await {
            Ok(found) if found.boot == Some(me.boot) => Responder::ThisProcess,
            Ok(found) if found.incarnation == me.incarnation => Responder::OtherCopy,
            _ => Responder::Unknown,
        }
    }

    /// Calls `member` at its address in the membership, which shows it that the address leads to it.
    pub(crate) async fn at_member_address(&self, me: Caller, member: &Member) -> Option<Located> {
        self.locate(me, member, &member.peer_address, Purpose::ConfirmAddress)
            .await
    }

    /// The address of `member` in this replica's configuration, if the membership has another.
    pub(crate) fn new_address(&self, member: &Member) -> Option<&str> {
        let listed = self.listed.iter().find(|listed| listed.name == member.name)?;
        let address = listed.peer_address.as_str();
        (!address.eq_ignore_ascii_case(&member.peer_address)).then_some(address)
    }

    pub(crate) async fn at_new_address(
        &self,
        me: Caller,
        member: &Member,
        purpose: Purpose,
    ) -> Option<Located> {
        let address = self.new_address(member)?;
        let found = self.locate(me, member, address, purpose).await?;
        address
            .eq_ignore_ascii_case(&found.configured.peer_address)
            .then_some(found)
    }

    async fn locate(&self, me: Caller, member: &Member, address: &str, purpose: Purpose) -> Option<Located> {
        let mut client = peers::dial(address, &self.network).ok()?;
        let purpose = purpose.into();
        let call = client.locate(me.request(member.node, wire::LocateRequest { purpose }));
        let response = timeout(RESPONSE_TIMEOUT, call).await.ok()?.ok()?.into_inner();
        let members = response.members.into_iter().map(convert::from_member);
        let found = Located {
            configured: convert::from_applicant(response.configured).ok()?,
            moved_from: response.moved_from,
            move_accepted: response.move_accepted,
            last: response.last.map(convert::from_position),
            members: members.collect::<Result<_, _>>().ok()?,
        };
        member
            .incarnation
            .admits(found.configured.incarnation)
            .then_some(found)
    }
}
