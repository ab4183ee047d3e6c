//! A simulated administrator, who occasionally removes a voter, and promotes replicas that have rejoined with
//! an empty volume.

use std::time::Duration;

use quorate_client::v1;
use quorate_host::entropy;
use tokio::time::sleep;

use super::{CALL_TIMEOUT, ClientContext, error_line, now, random_ms};
use crate::phases;

/// No member is removed this close to the end of the faults, so that all can rejoin before the run ends.
const REJOIN_TIME: Duration = Duration::from_secs(6);

pub(super) async fn run(context: &ClientContext, changes_members: bool) {
    let client = match context.client(CALL_TIMEOUT) {
        Ok(client) => client,
        Err(error) => return context.violation(format!("operator: {}", error_line(&error))),
    };
    let removals_end = phases::faults_end() - REJOIN_TIME;
    while now() < phases::load_end() {
        sleep(random_ms(500, 1_500)).await;
        let members = client.members();
        let learners = members.iter().filter(|member| !member.voter);
        let learners: Vec<u64> = learners.map(|member| member.node_id).collect();
        let change = if !learners.is_empty() {
            v1::ChangeMembersRequest {
                promote: learners,
                ..Default::default()
            }
        } else if changes_members && members.len() == context.seeds.len() && now() < removals_end {
            let index = entropy::random_u64() % members.len() as u64;
            let remove = members[usize::try_from(index).unwrap_or(0)].node_id;
            v1::ChangeMembersRequest {
                remove: vec![remove],
                force: true,
                ..Default::default()
            }
        } else {
            continue;
        };
        let what = format!("promote {:?}, remove {:?}", change.promote, change.remove);
        let outcome = client.cluster().change_members(change).await;
        let outcome = outcome.map_or_else(|error| error_line(&error), |_| "done".to_owned());
        context.trace(&format!("operator: {what}: {outcome}"));
    }
    let members = client.members();
    let voters = members.iter().filter(|member| member.voter).count();
    let replicas = context.seeds.len();
    if (voters, members.len()) != (replicas, replicas) {
        let member_count = members.len();
        context.violation(format!(
            "long after the faults {voters} of {member_count} members vote; there are {replicas} replicas"
        ));
    }
    client.close().await;
}
