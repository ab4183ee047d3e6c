//! The warnings about settings that must be equal on all replicas, and are not.

use std::collections::BTreeMap;

use super::components::Components;

/// Every replica words a difference alike, so that the console shows it once.
pub(super) fn warnings(components: &Components) -> Vec<String> {
    let consensus = &components.consensus;
    let (health, members) = (&consensus.health, consensus.latest_members().members);
    let of_setting = |(setting, own): (&String, &String)| {
        let values = members.iter().map(|(member, _)| {
            let value = match member.node == consensus.me {
                true => Some(own.clone()),
                false => health.setting(member.node, setting),
            };
            (member.name.as_str(), value)
        });
        warning(setting, values)
    };
    health.own_settings.iter().filter_map(of_setting).collect()
}

/// A replica without a value has not responded yet, or is of a release that does not report it.
fn warning<'a>(setting: &str, values: impl IntoIterator<Item = (&'a str, Option<String>)>) -> Option<String> {
    let mut replicas_by_value = BTreeMap::<String, Vec<&str>>::new();
    for (replica, value) in values {
        if let Some(value) = value {
            replicas_by_value.entry(value).or_default().push(replica);
        }
    }
    let groups = replicas_by_value.iter();
    let groups =
        Vec::from_iter(groups.map(|(value, replicas)| format!("{value} on {}", replicas.join(", "))));
    (groups.len() > 1).then(|| {
        let groups = groups.join(", but ");
        format!("{setting} is {groups}; give all replicas the same value")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reported_values_can_differ() {
        let warning = |values: [Option<&str>; 3]| {
            warning(
                "x",
                ["a", "b", "c"]
                    .into_iter()
                    .zip(values.map(|value| value.map(str::to_owned))),
            )
        };
        assert_eq!(warning([Some("1"); 3]), None);
        assert_eq!(warning([Some("1"), None, Some("1")]), None);
        assert_eq!(
            warning([Some("1"), Some("2"), Some("1")]).unwrap(),
            "x is 1 on a, c, but 2 on b; give all replicas the same value"
        );
    }
}
