//! Exchanges the web console's status reports between replicas. `quorate-server` defines their content.

use std::time::Duration;

use quorate_host::BoxFuture;
use quorate_types::Member;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tonic::Code;

use super::handle::Replica;
use super::peer_server::report::REPORT_TIMEOUT;
use crate::base::leadership::LeaderChange;
use crate::consensus::transport::wire;

/// Longer than [`REPORT_TIMEOUT`], so that a busy peer can be told from a dead one.
const RESPONSE_TIMEOUT: Duration = REPORT_TIMEOUT.saturating_mul(2);

/// Why a peer sent no report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReportError {
    /// The peer runs, but did not produce the report in time.
    Busy,
    /// The peer did not respond, or rejected the call, for this reason.
    Unreachable(String),
}

impl Replica {
    /// Sets where peers' requests for this replica's report go. Only the first call counts.
    pub fn serve_reports(&self, requests: mpsc::Sender<oneshot::Sender<Vec<u8>>>) {
        self.inner().reporter.set(requests);
    }

    /// Requests the report of another member, over a connection that nothing else uses.
    pub fn report_of<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, Result<Vec<u8>, ReportError>> {
        Box::pin(async move {
            let unreachable = |why: &str| ReportError::Unreachable(why.to_owned());
            let components = self.inner().bootstrap.components();
            let components =
                components.ok_or_else(|| unreachable("this replica is not part of a cluster yet"))?;
            let peer = components.consensus.peers.get(member);
            let peer = peer.map_err(|_| unreachable("its peer address is invalid"))?;
            let (mut client, request) = (peer.report_client(), peer.request(wire::ReportRequest {}));
            let response = timeout(RESPONSE_TIMEOUT, client.report(request)).await;
            match response.map_err(|_| unreachable("the request timed out"))? {
                Ok(response) => Ok(response.into_inner().report.to_vec()),
                Err(status) => Err(match status.code() {
                    Code::ResourceExhausted => ReportError::Busy,
                    // tonic attaches a source to its own errors, whose messages say little.
                    _ if std::error::Error::source(&status).is_some() => unreachable("the connection failed"),
                    _ => unreachable(status.message()),
                }),
            }
        })
    }

    /// Subscribes to the last leader change that this replica saw.
    #[must_use]
    pub fn leader_changes(&self) -> watch::Receiver<Option<LeaderChange>> {
        self.inner().last_change.subscribe()
    }
}
