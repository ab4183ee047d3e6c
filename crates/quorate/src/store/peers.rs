//! Asks the other members about their programs.

use futures_util::future::join_all;
use prost::Message;
use quorate_server::program_report_of;
use quorate_types::Member;

use super::error::StoreError;
use super::handle::KeyStore;
use crate::health::report::Report;

pub(crate) enum PeerState {
    Reported(Report),
    Absent,
}

impl PeerState {
    pub(crate) fn report(&self) -> Option<&Report> {
        match self {
            Self::Reported(report) => Some(report),
            Self::Absent => None,
        }
    }
}

impl KeyStore {
    pub(crate) fn own_report(&self) -> Result<Report, StoreError> {
        let image = self.read_local()?.0;
        Ok(Report::new(&self.health.state.borrow(), &image))
    }

    /// `is_wanted` gets each other member, and whether it votes. The result starts with the member after this one,
    /// because two sick replicas could otherwise keep choosing each other.
    pub(crate) async fn ask_peers(
        &self,
        is_wanted: impl Fn(&Member, bool) -> bool,
    ) -> Result<Vec<(Member, PeerState)>, StoreError> {
        // The status has no members just after a restart, when the views may already have rows.
        let mut members = self
            .replica
            .committed_members()
            .await
            .map_err(StoreError::unavailable)?;
        let me = self.replica.identity().map(|(_, node)| node);
        members.retain(|(member, is_voter)| Some(member.node) != me && is_wanted(member, *is_voter));
        members.sort_by_key(|(member, _)| (Some(member.node) < me, member.node));
        Ok(join_all(members.into_iter().map(|(member, _)| self.ask(member))).await)
    }

    async fn ask(&self, member: Member) -> (Member, PeerState) {
        let state = match program_report_of(&self.replica, &member).await {
            Ok(report) => Report::decode(&report[..]).map_or(PeerState::Absent, PeerState::Reported),
            Err(_) => PeerState::Absent,
        };
        (member, state)
    }
}
