//! The `Cluster` service: replica status, leadership transfer and membership changes.

use std::time::Duration;

use quorate_api::v1;
use quorate_types::{NodeId, Term};
use tokio::time::{Instant, sleep};
use tonic::Response;

use crate::call::{CallOptions, SideEffect, Target};
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::methods::methods;
use crate::topology::Leader;

/// The delay before a transfer request that got no response is sent to the same leader again.
const TRANSFER_RETRY_AFTER: Duration = Duration::from_millis(50);

/// The `Cluster` service. For topology updates, use [`Client::leader`](crate::Client::leader) and
/// [`Client::members`](crate::Client::members).
#[derive(Debug, Clone)]
pub struct Cluster {
    handle: Handle,
}

impl Cluster {
    quorate_api::with_methods!(FencedPrograms, methods);

    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Returns the status that the replica `node` reports for itself. Fails with [`Error::Unavailable`] if the
    /// replica does not respond before the deadline; the message gives the cause. Use a short deadline
    /// ([`Client::with_deadline`](crate::Client::with_deadline)) if the replica may be down.
    pub async fn status(&self, node: NodeId) -> Result<v1::StatusResponse, Error> {
        let options = CallOptions::new(
            "/quorate.v1.Cluster/Status",
            Target::Node(node),
            SideEffect::None,
            self.handle.call_timeout(),
        );
        let response = self
            .handle
            .core()
            .caller
            .call(options, &v1::StatusRequest {})
            .await?;
        Ok(response.into_inner())
    }

    /// Returns the members' leader priorities, as far as the replica `node` knows them.
    pub async fn leader_priorities(&self, node: NodeId) -> Result<Vec<v1::LeaderPriority>, Error> {
        let options = CallOptions::new(
            "/quorate.v1.LeaderPriorities/ListLeaderPriorities",
            Target::Node(node),
            SideEffect::None,
            self.handle.call_timeout(),
        );
        let request = v1::ListLeaderPrioritiesRequest::default();
        let response: Response<v1::ListLeaderPrioritiesResponse> =
            self.handle.core().caller.call(options, &request).await?;
        Ok(response.into_inner().priorities)
    }

    /// Returns the busiest clients of the replica `node`. Needs the root role.
    pub async fn busy_clients(&self, node: NodeId) -> Result<v1::ListBusyClientsResponse, Error> {
        let options = CallOptions::new(
            "/quorate.v1.Activity/ListBusyClients",
            Target::Node(node),
            SideEffect::None,
            self.handle.call_timeout(),
        );
        let request = v1::ListBusyClientsRequest::default();
        Ok(self
            .handle
            .core()
            .caller
            .call(options, &request)
            .await?
            .into_inner())
    }

    /// Transfers leadership to the voter `to`, or to the up-to-date voter with the highest priority, and returns the new leader.
    /// If `to` does not take over, another voter does.
    ///
    /// If the response is lost, any leader change seen before the deadline counts as success, because a retry
    /// on the new leader could move leadership again. While the old leader remains, a request with `to` is
    /// retried; that has no effect if the transfer is already in progress.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<Leader, Error> {
        let call_timeout = self.handle.call_timeout();
        let options = CallOptions::new(
            "/quorate.v1.Cluster/TransferLeadership",
            Target::Leader,
            SideEffect::NonIdempotent,
            call_timeout,
        );
        let old_leader = self.handle.wait_for_leader().await?;
        let old_leader = (old_leader.term, old_leader.node);
        loop {
            let no_response = match self.request_transfer(options, to).await {
                Err(
                    error @ Error::Unavailable {
                        outcome: Outcome::Unknown,
                        ..
                    },
                ) => error,
                result => return result,
            };
            match self.next_leader(old_leader, to.is_some(), &options).await {
                Some(leader) if (leader.term, leader.node) > old_leader => {
                    // A leader campaigns again if no target takes over.
                    let has_failed = leader.node == old_leader.1 && to != Some(leader.node);
                    return if has_failed { Err(no_response) } else { Ok(leader) };
                }
                Some(_) if Instant::now() + TRANSFER_RETRY_AFTER < options.deadline() => {
                    sleep(TRANSFER_RETRY_AFTER).await
                }
                _ => return Err(no_response),
            }
        }
    }

    async fn request_transfer(&self, options: CallOptions, to: Option<NodeId>) -> Result<Leader, Error> {
        let request = v1::TransferLeadershipRequest {
            to: to.map_or(0, |node| node.0),
        };
        let response: Response<v1::TransferLeadershipResponse> =
            self.handle.core().caller.call(options, &request).await?;
        let hint = response.into_inner().leader;
        let leader = hint.as_ref().and_then(Leader::from_hint);
        let leader =
            leader.ok_or_else(|| Error::protocol("the leadership transfer response names no leader"))?;
        self.handle.core().topology.on_leader_hint(leader.clone());
        Ok(leader)
    }

    /// Promotes learners and removes members in one joint consensus change, and returns the members once it
    /// is committed. The request is idempotent, so the client retries it until the deadline.
    pub async fn change_members(
        &self,
        change: v1::ChangeMembersRequest,
    ) -> Result<Vec<v1::MemberInfo>, Error> {
        let call = self.handle.call_leader("/quorate.v1.Members/Change", change);
        let response: v1::ChangeMembersResponse = call.await?;
        Ok(response.members)
    }

    /// Authorizes a new replica to join a cluster that has authentication enabled; does nothing on other
    /// clusters. Needs the root role. To undo this, remove its node id with [`Self::change_members`].
    pub async fn add_pending_member(&self, member: v1::AddPendingMemberRequest) -> Result<(), Error> {
        let call = self.handle.call_leader("/quorate.v1.PendingMembers/Add", member);
        let _: v1::AddPendingMemberResponse = call.await?;
        Ok(())
    }

    /// Returns the members that were added and have not joined yet. Needs the root role.
    pub async fn pending_members(&self) -> Result<Vec<v1::PendingMember>, Error> {
        let request = v1::ListPendingMembersRequest {};
        let call = self
            .handle
            .call_leader("/quorate.v1.PendingMembers/List", request);
        let response: v1::ListPendingMembersResponse = call.await?;
        Ok(response.members)
    }

    /// Returns the sizes of an embedding program's tables, and its data version. The leader visits every row for it.
    pub async fn tables(&self) -> Result<v1::ListTablesResponse, Error> {
        let request = v1::ListTablesRequest::default();
        self.handle
            .call_leader("/quorate.v1.Tables/ListTables", request)
            .await
    }

    /// Returns one page of the rows of such a table, by key. Needs the root role.
    pub async fn table_rows(
        &self,
        request: v1::ListTableRowsRequest,
    ) -> Result<v1::ListTableRowsResponse, Error> {
        self.handle
            .call_leader("/quorate.v1.Tables/ListTableRows", request)
            .await
    }

    /// Waits for a leader newer than `old_leader`, or for any leader if `accept_any` is set.
    async fn next_leader(
        &self,
        old_leader: (Term, NodeId),
        accept_any: bool,
        options: &CallOptions,
    ) -> Option<Leader> {
        let mut leaders = self.handle.leader();
        let is_wanted = |leader: &Leader| accept_any || (leader.term, leader.node) > old_leader;
        let found = leaders.wait_for(|leader| leader.as_ref().is_some_and(is_wanted));
        let leader = tokio::time::timeout_at(options.deadline(), found)
            .await
            .ok()?
            .ok()?;
        leader.clone()
    }
}
