//! The two calls that need no membership: asking a replica who it is, and asking to join its cluster.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::Network;
use quorate_types::{BootId, ClusterId, Incarnation, Index, Member, MemberName, NodeId};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::channel::PeerChannel;
use super::wire::peer_client::PeerClient;
use super::{convert, peers, wire};

/// A peer that does not respond within this time is asked again later.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// An admission is a log write, and may have to wait for an earlier membership change.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// A peer's description of itself. `incarnation` identifies its data directory, and `boot` its process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerIdentity {
    pub(crate) incarnation: Incarnation,
    pub(crate) boot: Option<BootId>,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) members: Vec<Member>,
    /// The names in the peer's configured replica list.
    pub(crate) listed: Vec<String>,
    /// The log index of `members`; 0 for the initial members.
    pub(crate) members_index: u64,
    pub(crate) members_committed: bool,
    pub(crate) client_address: String,
    /// The clusters whose members the peer has heard from, if it belongs to no cluster itself.
    pub(crate) seen_clusters: Vec<ClusterId>,
    pub(crate) records: Vec<MemberRecord>,
    /// The peer serves as the leader, and has its data directory.
    pub(crate) is_intact_leader: bool,
    /// From such a leader: the members that were added and have not started.
    pub(crate) unstarted: Vec<wire::UnstartedMember>,
}

/// What a peer knows about a member. It is used to detect copied data directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemberRecord {
    pub(crate) node: NodeId,
    /// The last committed entry that the member is known to have synced.
    pub(crate) stored_index: Index,
    /// The member's process that responds to the peer's liveness probes.
    pub(crate) live_boot: Option<BootId>,
}

impl From<&wire::MemberRecord> for MemberRecord {
    fn from(record: &wire::MemberRecord) -> Self {
        Self {
            node: NodeId(record.node),
            stored_index: Index(record.stored_index),
            live_boot: BootId::from_bytes(&record.live_boot),
        }
    }
}

impl From<MemberRecord> for wire::MemberRecord {
    fn from(record: MemberRecord) -> Self {
        let live_boot = record.live_boot.map(|boot| boot.to_bytes().to_vec());
        Self {
            node: record.node.0,
            stored_index: record.stored_index.0,
            live_boot: live_boot.unwrap_or_default().into(),
        }
    }
}

pub(crate) async fn identify_peer(
    name: &MemberName,
    address: &str,
    network: &Arc<dyn Network>,
) -> Result<PeerIdentity, String> {
    PeerPoller::new(network, None).identify(name, address).await
}

/// Asks peers repeatedly, and keeps the connections that work. With slow handshakes, new connections to
/// several peers might never be open in the same round.
pub(crate) struct PeerPoller<'a> {
    network: &'a Arc<dyn Network>,
    clients: BTreeMap<String, PeerClient<PeerChannel>>,
    /// The caller's cluster, or else the first that a peer has named.
    cluster: Option<ClusterId>,
}

impl<'a> PeerPoller<'a> {
    pub(crate) fn new(network: &'a Arc<dyn Network>, cluster: Option<ClusterId>) -> Self {
        Self {
            network,
            clients: BTreeMap::new(),
            cluster,
        }
    }

    pub(crate) async fn identify(
        &mut self,
        name: &MemberName,
        address: &str,
    ) -> Result<PeerIdentity, String> {
        let mut client = match self.clients.remove(address) {
            Some(client) => client,
            None => peers::dial(address, self.network).map_err(|error| error.to_string())?,
        };
        let identity = identify(&mut client, name, address).await?;
        self.clients.insert(address.to_owned(), client);
        // A name may still lead to a replica of the same name in another cluster, so all are resolved again.
        if identity
            .cluster
            .is_some_and(|theirs| *self.cluster.get_or_insert(theirs) != theirs)
        {
            self.clients.clear();
        }
        Ok(identity)
    }
}

async fn identify(
    client: &mut PeerClient<PeerChannel>,
    name: &MemberName,
    address: &str,
) -> Result<PeerIdentity, String> {
    let request = Request::new(wire::IdentifyRequest {
        name: name.to_string(),
    });
    let response = response_or_reason(address, timeout(RESPONSE_TIMEOUT, client.identify(request)).await)?;
    let malformed = || "its response cannot be decoded".to_owned();
    let members = response
        .members
        .into_iter()
        .map(convert::from_member)
        .collect::<Result<_, _>>();
    let seen_clusters = response.seen_clusters.iter().map(|id| ClusterId::from_bytes(id));
    Ok(PeerIdentity {
        boot: BootId::from_bytes(&response.boot),
        records: response.records.iter().map(MemberRecord::from).collect(),
        seen_clusters: seen_clusters.collect::<Option<_>>().ok_or_else(malformed)?,
        incarnation: Incarnation::from_bytes(&response.incarnation).ok_or_else(malformed)?,
        cluster: match response.cluster_id.is_empty() {
            true => None,
            false => Some(ClusterId::from_bytes(&response.cluster_id).ok_or_else(malformed)?),
        },
        members: members.map_err(|_| malformed())?,
        listed: response.listed,
        members_index: response.members_index,
        members_committed: response.members_settled,
        client_address: response.client_address,
        is_intact_leader: response.intact_leader,
        unstarted: response.unstarted,
    })
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JoinOutcome {
    /// The joining replica is now a learner with this id.
    Joined(NodeId),
    /// The leader is at this peer address; empty when the asked replica knows none.
    Redirect(String),
    Refused(String),
    /// The request set `must_be_added`, and no operator has added this replica with `member add`.
    NotAdded,
}

pub(crate) async fn join(
    cluster: ClusterId,
    applicant: &Member,
    must_be_added: bool,
    address: &str,
    network: &Arc<dyn Network>,
) -> Result<JoinOutcome, String> {
    let mut client = peers::dial(address, network).map_err(|error| error.to_string())?;
    let request = Request::new(wire::JoinRequest {
        cluster_id: cluster.to_bytes().to_vec().into(),
        applicant: Some(convert::to_member(applicant, false)),
        must_be_added,
    });
    let response = response_or_reason(address, timeout(JOIN_TIMEOUT, client.join(request)).await)?;
    match response.result {
        Some(wire::join_response::Result::Node(node)) => Ok(JoinOutcome::Joined(NodeId(node))),
        Some(wire::join_response::Result::Leader(address)) => Ok(JoinOutcome::Redirect(address)),
        Some(wire::join_response::Result::Refused(why)) => Ok(JoinOutcome::Refused(why)),
        Some(wire::join_response::Result::NotAdded(_)) => Ok(JoinOutcome::NotAdded),
        None => Err("its response cannot be decoded".to_owned()),
    }
}

fn response_or_reason<T, E>(
    address: &str,
    response: Result<Result<Response<T>, Status>, E>,
) -> Result<T, String> {
    match response {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
            Err(status.message().to_owned())
        }
        Ok(Err(status)) => {
            let causes = std::iter::successors(status.source(), |cause| (*cause).source());
            let cause = causes
                .last()
                .map(|cause| format!(": {cause}"))
                .unwrap_or_default();
            Err(format!("no response from {address}{cause}"))
        }
        Err(_) => Err(format!("no response from {address} in time")),
    }
}
