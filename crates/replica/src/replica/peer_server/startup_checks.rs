//! Serves the calls with which peers check their addresses and logs. Most work before Raft runs, because all
//! replicas may be starting at once.

use std::sync::Arc;

use quorate_store::{Identity, Store};
use quorate_types::Member;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use crate::consensus::membership::log_comparison::LogComparison;
use crate::consensus::transport::caller::{Caller, read_start_mark};
use crate::consensus::transport::identify::identify_peer;
use crate::consensus::transport::moves::Moves;
use crate::consensus::transport::wire::locate_request::Purpose;
use crate::consensus::transport::{convert, wire};
use crate::replica::addresses::locator::Locator;
use crate::replica::bootstrap::Bootstrap;
use crate::replica::bootstrap::decide::member;
use crate::requests::read_index::contact::ContactMonitor;

#[derive(Clone)]
pub(crate) struct StartupChecks {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) logs: Arc<LogComparison>,
    pub(crate) locator: Arc<Locator>,
    pub(crate) moves: Arc<Moves>,
    pub(crate) contact: ContactMonitor,
}

impl StartupChecks {
    /// Checks that the call is for the member that the data directory belongs to.
    pub(super) fn admit(&self, metadata: &MetadataMap) -> Result<(Caller, Identity), Status> {
        let caller = Caller::read(metadata)?;
        match self.store.facts().identity {
            Some(own) if (own.cluster, own.node) == (caller.cluster, caller.to) => Ok((caller, own)),
            _ => Err(Status::failed_precondition("the request is for another replica")),
        }
    }

    pub(super) async fn compare_log(
        &self,
        request: Request<wire::LogMark>,
    ) -> Result<wire::CompareLogResponse, Status> {
        let (caller, _) = self.admit(request.metadata())?;
        Ok(self.logs.respond(caller.from, request.into_inner()).await)
    }

    /// Rejects a follower whose state has an entry that this log lacks. A read index would mean nothing to it.
    pub(super) async fn require_start_mark(&self, metadata: &MetadataMap) -> Result<(), Status> {
        match read_start_mark(metadata) {
            Some(mark) if !self.logs.has(Caller::read(metadata)?.from, mark).await => Err(
                Status::permission_denied("this replica lacks an entry that the caller has committed"),
            ),
            _ => Ok(()),
        }
    }

    pub(super) fn locate(
        &self,
        bootstrap: &Bootstrap,
        request: &Request<wire::LocateRequest>,
    ) -> Result<wire::LocateResponse, Status> {
        let (_, own) = self.admit(request.metadata())?;
        let configured = member(own.node, &self.locator.own, own.incarnation);
        let moved_from = self.locator.moved_from.borrow().clone();
        match (request.get_ref().purpose(), &moved_from) {
            (Purpose::ConfirmAddress, _) => bootstrap.record_early_call(request.metadata()),
            (Purpose::AcceptMove, Some(from)) => {
                self.moves.insert(from.clone(), configured.clone());
                bootstrap.record_early_call(request.metadata());
            }
            _ => {}
        }
        let has_leader = self.contact.required_index().is_some();
        Ok(wire::LocateResponse {
            configured: Some(convert::to_member(&configured, false)),
            moved_from: moved_from.unwrap_or_default(),
            move_accepted: self.moves.contains(own.node),
            last: self.store.log_state().last.map(convert::to_position),
            members: if has_leader {
                bootstrap.identify().members
            } else {
                Vec::new()
            },
        })
    }

    /// `member` is the caller's record in the membership.
    pub(super) async fn call_back(
        &self,
        caller: Caller,
        member: Option<Member>,
    ) -> Result<wire::Blank, Status> {
        let member = member.ok_or_else(|| Status::not_found("the caller is not a member"))?;
        match identify_peer(&member.name, &member.peer_address, &self.locator.network).await {
            Ok(found) if found.boot == Some(caller.boot) => Ok(wire::Blank {}),
            _ => Err(Status::not_found(format!(
                "the caller is not at {}",
                member.peer_address
            ))),
        }
    }
}
