//! Says which secrets the replicas use, and whether a rotation may take its next step.

use std::collections::BTreeMap;

use quorate_server::cluster_status::ClusterStatus;

/// `own` has the ids of the command's secrets. Returns `None` if no replica reports a secret.
pub(super) fn describe(cluster: &ClusterStatus, own: Option<&[String]>) -> Option<String> {
    // A replica that does not respond, or is of 0.10.0, has no ids.
    let mut names_by_ids = BTreeMap::<&[String], Vec<String>>::new();
    for replica in &cluster.replicas {
        let ids = replica.status().map_or(&[][..], |status| &status.secrets);
        names_by_ids.entry(ids).or_default().push(replica.name());
    }
    let (&ids, _) = names_by_ids.last_key_value().filter(|(ids, _)| !ids.is_empty())?;
    if names_by_ids.len() > 1 {
        let groups = names_by_ids
            .iter()
            .map(|(ids, names)| format!("{}: {}", names.join(", "), list(ids)));
        return Some(format!(
            "{}; do not take a step of a rotation now",
            Vec::from_iter(groups).join("; ")
        ));
    }
    let advice = match own {
        Some(own) if own != ids => format!("; this command's differ: {}", list(own)),
        Some(_) if ids.len() > 1 => "; they are ready for the next step of the rotation".to_owned(),
        _ => String::new(),
    };
    Some(format!("all replicas: {}{advice}", list(ids)))
}

fn list(ids: &[String]) -> String {
    match ids {
        [] => "unknown".to_owned(),
        [only] => format!("only {only}"),
        [first, others @ ..] => format!("{first} signs, {} also accepted", others.join(" and ")),
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::v1::Role;

    use super::super::example::{replica, unreachable_replica};
    use super::*;

    fn ids(list: &str) -> Vec<String> {
        list.split_whitespace().map(str::to_owned).collect()
    }

    /// `None` stands for a replica that does not respond.
    fn line(replicas: [Option<&str>; 2], own: Option<&str>) -> Option<String> {
        let member = |(node, list): (u64, Option<&str>)| match list {
            Some(list) => {
                let mut member = replica(node, Role::Follower, 1, 1);
                member.answer.as_mut().unwrap().secrets = ids(list);
                member
            }
            None => unreachable_replica(node, ""),
        };
        let replicas = (1..).zip(replicas).map(member).collect();
        describe(&ClusterStatus { replicas }, own.map(ids).as_deref())
    }

    #[test]
    fn the_next_step_is_offered_only_when_every_replica_has_the_commands_secrets() {
        assert_eq!(line([Some(""), None], Some("1")), None);
        assert_eq!(line([Some("1"); 2], Some("1")).unwrap(), "all replicas: only 1");
        assert_eq!(
            line([Some("1 2"); 2], Some("1 2")).unwrap(),
            "all replicas: 1 signs, 2 also accepted; they are ready for the next step of the rotation"
        );
        assert_eq!(
            line([Some("1 2"); 2], Some("2 1")).unwrap(),
            "all replicas: 1 signs, 2 also accepted; this command's differ: 2 signs, 1 also accepted"
        );
        assert_eq!(
            line([Some("1 2"); 2], None).unwrap(),
            "all replicas: 1 signs, 2 also accepted"
        );
        for (other, shown) in [(Some("1"), "only 1"), (Some(""), "unknown"), (None, "unknown")] {
            assert_eq!(
                line([Some("1 2"), other], Some("1 2")).unwrap(),
                format!("b: {shown}; a: 1 signs, 2 also accepted; do not take a step of a rotation now")
            );
        }
    }
}
