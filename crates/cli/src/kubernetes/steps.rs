//! Takes the steps that `plan` chooses.

use futures_util::FutureExt;
use quorate_client::{Client, Error, v1};

use super::api::Api;
use super::claims;
use super::installation::{Cluster, Target, waiting};
use super::objects::Set;
use super::plan::Step;
use super::records::Records;
use crate::exit::Failure;
use crate::member::Member;

const PEER_PORT: u16 = 2380;

pub(super) type Planner = fn(&Set, Result<&[Member], String>) -> Step;

/// One observation of the StatefulSet, and what is needed to act on it.
pub(super) struct Pass<'a> {
    pub(super) api: &'a Api,
    pub(super) target: &'a Target,
    pub(super) set: &'a Set,
    pub(super) records: Records<'a>,
    pub(super) client: &'a Client,
}

impl Pass<'_> {
    /// Takes at most one step. Ends with [`Failure::Unavailable`], and a line for the log, if another should
    /// follow.
    pub(super) async fn advance(
        mut self,
        cluster: &Result<Cluster, Failure>,
        planner: Planner,
    ) -> Result<(), Failure> {
        if let Ok(cluster) = cluster {
            claims::finish_removals(self.api, &mut self.records, self.set, cluster).await?;
        }
        let members = cluster.as_ref().map(|cluster| &cluster.members[..]);
        let step = planner(self.set, members.map_err(ToString::to_string));
        // Looking for the leader can take seconds, in which the pods may have changed.
        if matches!(step, Step::Delete(_) | Step::Evict(_))
            && self.target.observe(self.api).await? != *self.set
        {
            return Err(waiting("the pods are changing"));
        }
        let line = match step {
            Step::Done => return Ok(()),
            Step::Wait(why) => return Err(waiting(&self.set.explain(&why))),
            Step::Delete(pod) => {
                self.api.delete_pod(&pod).await?;
                format!("deleted {}, which is outdated and not ready", pod.name)
            }
            Step::Evict(pod) => {
                self.api.evict_pod(&pod).await?;
                format!("evicted {}, which is outdated", pod.name)
            }
            Step::Approve(names) => {
                for name in &names {
                    self.approve(name).await?;
                }
                let why = format!("{} must join", names.join(" and "));
                return Err(waiting(&self.set.explain(&why)));
            }
            Step::Change { promote, remove } => {
                let cluster = cluster.as_ref().map_err(Clone::clone)?;
                self.change(cluster, &promote, &remove).boxed_local().await?
            }
        };
        Err(Failure::Unavailable(line))
    }

    async fn approve(&self, name: &str) -> Result<(), Failure> {
        let address = |domain: &String| format!("{name}.{}:{PEER_PORT}", domain.trim_matches('.'));
        let member = v1::AddPendingMemberRequest {
            name: name.to_owned(),
            peer_address: self.target.peers_dns.as_ref().map(address).unwrap_or_default(),
        };
        match self.client.cluster().add_pending_member(member).await {
            // A leader of release 0.1.0 lacks the call, and lets every replica join.
            Ok(()) | Err(Error::Protocol { .. }) => Ok(()),
            Err(error) => Err(retry_unless_denied(error)),
        }
    }

    async fn change(
        &mut self,
        cluster: &Cluster,
        promote: &[Member],
        remove: &[Member],
    ) -> Result<String, Failure> {
        for member in remove.iter().filter(|member| member.started) {
            claims::record_removal(self.api, &mut self.records, cluster, &member.name).await?;
        }
        let ids = |members: &[Member]| members.iter().map(|member| member.node_id).collect();
        let change = v1::ChangeMembersRequest {
            promote: ids(promote),
            remove: ids(remove),
            force: false,
        };
        let members = self.client.cluster().change_members(change).await;
        let members = members.map_err(retry_unless_denied)?;
        let voters = members.iter().filter(|member| member.voter);
        let names: Vec<&str> = voters.map(|voter| voter.name.as_str()).collect();
        Ok(format!("the voters are now {}", names.join(", ")))
    }
}

/// The leader may reject a change that was valid a moment ago.
fn retry_unless_denied(error: Error) -> Failure {
    match error {
        Error::Denied { .. } => error.into(),
        error => waiting(&error.to_string()),
    }
}
