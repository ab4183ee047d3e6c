//! One iteration of the reconcile loop: executes the step that `plan` chooses.

use futures_util::FutureExt;
use quorate_client::{Client, Error as ClientError, v1};
use quorate_config::address::PEER_PORT;

use crate::api::KubeClient;
use crate::claims;
use crate::cluster::{Cluster, Member};
use crate::connection::ClientSettings;
use crate::error::{Error, retry_later};
use crate::plan::Step;
use crate::records::StateConfigMap;
use crate::stateful_set::StatefulSet;
use crate::target::Target;

pub(crate) type Planner = fn(&StatefulSet, Result<&[Member], String>) -> Step;

/// One observation of the StatefulSet, and what is needed to act on it.
pub(crate) struct Iteration<'a> {
    pub(crate) api: &'a KubeClient,
    pub(crate) target: &'a Target,
    pub(crate) set: &'a StatefulSet,
    pub(crate) records: StateConfigMap<'a>,
    pub(crate) connection: &'a dyn ClientSettings,
    pub(crate) client: &'a Client,
}

impl Iteration<'_> {
    /// Executes at most one step. Returns [`Error::Retry`], with a log message, if more steps remain.
    pub(crate) async fn advance(
        mut self,
        cluster: &Result<Cluster, Error>,
        planner: Planner,
    ) -> Result<(), Error> {
        if let Ok(cluster) = cluster {
            claims::delete_removed_claims(self.api, &mut self.records, self.set, cluster).await?;
        }
        let members = cluster.as_ref().map(|cluster| &cluster.members[..]);
        let step = planner(self.set, members.map_err(ToString::to_string));
        // Check the pods again before deleting one, because finding the leader may have taken seconds.
        if matches!(step, Step::Delete(_) | Step::Evict(_))
            && self.target.observe(self.api).await? != *self.set
        {
            return Err(retry_later("the pods are changing"));
        }
        let message = match step {
            Step::Done => return Ok(()),
            Step::Wait(why) => return Err(retry_later(&self.set.with_pod_problem(&why))),
            Step::Delete(pod) => {
                self.api.delete_pod(&pod).await?;
                format!("deleted {}, which is outdated and not ready", pod.name)
            }
            Step::Evict(pod) => {
                self.api.evict_pod(&pod).await?;
                format!("evicted {}, which is outdated", pod.name)
            }
            Step::AllowJoin(names) => {
                for name in &names {
                    self.allow_to_join(name).await?;
                }
                let why = format!("{} must join", names.join(" and "));
                return Err(retry_later(&self.set.with_pod_problem(&why)));
            }
            Step::ChangeMembers { promote, remove } => {
                let cluster = cluster.as_ref().map_err(Clone::clone)?;
                self.change_members(cluster, &promote, &remove)
                    .boxed_local()
                    .await?
            }
        };
        Err(Error::Retry(message))
    }

    async fn allow_to_join(&self, name: &str) -> Result<(), Error> {
        let address = |domain: &String| format!("{name}.{}:{PEER_PORT}", domain.trim_matches('.'));
        let member = v1::AddPendingMemberRequest {
            name: name.to_owned(),
            peer_address: self.target.peers_dns.as_ref().map(address).unwrap_or_default(),
        };
        let added = self.client.cluster().add_pending_member(member).await;
        added.map_err(|error| self.retry_unless_denied(error))
    }

    async fn change_members(
        &mut self,
        cluster: &Cluster,
        promote: &[Member],
        remove: &[Member],
    ) -> Result<String, Error> {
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
        let members = members.map_err(|error| self.retry_unless_denied(error))?;
        let voters = members.iter().filter(|member| member.voter);
        let names: Vec<&str> = voters.map(|voter| voter.name.as_str()).collect();
        Ok(format!("the voters are now {}", names.join(", ")))
    }

    /// Treats every error except a denial as temporary: the leader may reject a change that was just valid.
    fn retry_unless_denied(&self, error: ClientError) -> Error {
        match error {
            ClientError::Denied { .. } => self.connection.convert_error(error),
            error => retry_later(&error.to_string()),
        }
    }
}
