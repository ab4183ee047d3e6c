//! Probes one peer, and collects its reports.

use std::error::Error as _;
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::delays::{REFUSED_WITHIN, SAMPLE_INTERVAL};
use super::table::HealthTable;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::transport::call_stream::CallStream;
use crate::consensus::transport::channel::PeerChannel;
use crate::consensus::transport::peers::{Peer, Peers};
use crate::consensus::transport::wire;
use crate::consensus::transport::wire::peer_client::PeerClient;

/// More than an ordinary packet, even if HTTP/2 writes the first kilobyte apart. With jumbo frames a probe passes
/// alone, but not behind an entry that is stuck.
static PADDING: [u8; 2_600] = [0; 2_600];

type ProbeStream = CallStream<wire::ProbeRequest, wire::DelayReport>;

pub(super) struct Prober {
    pub(super) node: NodeId,
    pub(super) members: watch::Receiver<Vec<Member>>,
    pub(super) peers: Arc<Peers>,
    pub(super) peer_table: Arc<PeerTable>,
    pub(super) table: Arc<HealthTable>,
}

impl Prober {
    pub(super) async fn run(self) {
        tokio::join!(self.time_probes(), self.fetch_overdue_reports());
    }

    async fn time_probes(&self) {
        let (mut stream, node) = (ProbeStream::default(), self.node);
        loop {
            let sent = Instant::now();
            self.table.state().links.entry(node).or_default().probe_sent(sent);
            match self.probe(&mut stream, Peer::bulk_client, &PADDING).await {
                Ok(()) => {
                    let mut state = self.table.state();
                    let link = state.links.entry(node).or_default();
                    link.response_received(Instant::now(), sent.elapsed());
                }
                Err(status) if self.is_absent(&status, sent) => _ = self.table.state().links.remove(&node),
                // The wait continues with the next attempt.
                Err(_) => {}
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Whether a probe failed because the peer is down or starting, and not because of the link.
    fn is_absent(&self, status: &Status, sent: Instant) -> bool {
        let is_peers_response = status.source().is_none();
        let is_running = self.peer_table.peer(self.node).connected_boot.is_some();
        is_peers_response || (sent.elapsed() < REFUSED_WITHIN && !is_running)
    }

    /// While the timed probes are stuck, small ones on the heartbeats' connection may still bring the reports.
    async fn fetch_overdue_reports(&self) {
        let mut stream = ProbeStream::default();
        loop {
            let is_overdue = {
                let state = self.table.state();
                let is_recent = |(_, asked_at): &(_, Instant)| asked_at.elapsed() < SAMPLE_INTERVAL * 2;
                state.links.contains_key(&self.node) && !state.reports.get(&self.node).is_some_and(is_recent)
            };
            if is_overdue {
                let _ = self.probe(&mut stream, Peer::priority_client, &[]).await;
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn probe(
        &self,
        stream: &mut ProbeStream,
        connection: fn(&Peer) -> PeerClient<PeerChannel>,
        padding: &'static [u8],
    ) -> Result<(), Status> {
        let peer = self.peer().ok_or_else(|| Status::not_found("not a member"))?;
        let (mut client, asked_at) = (connection(&peer), Instant::now());
        let request = wire::ProbeRequest {
            padding: Bytes::from_static(padding),
        };
        let call = |requests| async move { client.probe(requests).await };
        let mut report = stream.call(&peer, request, call).await?;
        let mut state = self.table.state();
        let known = state.reports.get(&self.node);
        if known.is_none_or(|(_, known_at)| *known_at <= asked_at) {
            let settings = std::mem::take(&mut report.shared_settings);
            state.settings.insert(self.node, settings.into_iter().collect());
            state.reports.insert(self.node, (report.into(), asked_at));
            self.table.report_received.notify_one();
        }
        Ok(())
    }

    fn peer(&self) -> Option<Arc<Peer>> {
        let members = self.members.borrow();
        let member = members.iter().find(|member| member.node == self.node)?;
        self.peers.get(member).ok()
    }
}
