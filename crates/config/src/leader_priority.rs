//! Parses `leader_priority`: a number, or a list that all replicas can share.

use std::collections::BTreeMap;

use crate::value::excerpt;

const PRIORITY_MAX: i32 = 1_000_000;

/// The priority of the replica `name`, and the names in the list. A list may name replicas that join later, and gives
/// 0 to those that it lacks.
pub(crate) fn parse(text: &str, name: &str) -> Result<(i32, Vec<String>), String> {
    if !text.contains('=') {
        return Ok((number(text)?, Vec::new()));
    }
    let mut priorities = BTreeMap::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let Some((replica, priority)) = entry.split_once('=').filter(|(replica, _)| !replica.is_empty())
        else {
            return Err(format!("expected NAME=NUMBER in place of {}", excerpt(entry)));
        };
        if priorities.insert(replica.trim(), number(priority)?).is_some() {
            return Err(format!("{} is listed twice", excerpt(replica)));
        }
    }
    let own = priorities.get(name).copied().unwrap_or(0);
    Ok((own, priorities.into_keys().map(str::to_owned).collect()))
}

fn number(text: &str) -> Result<i32, String> {
    let number = text.trim().parse().ok();
    number
        .filter(|number| (-PRIORITY_MAX..=PRIORITY_MAX).contains(number))
        .ok_or_else(|| {
            format!(
                "expected a whole number from -{PRIORITY_MAX} to {PRIORITY_MAX}, or a list such as a=2,b=1"
            )
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_priority_is_a_number_or_an_entry_of_a_list() {
        for (text, want) in [
            ("2", 2),
            ("-1", -1),
            ("+3", 3),
            ("a=2,b=1", 1),
            (" b = -4 , ", -4),
            ("a=2", 0),
        ] {
            assert_eq!(parse(text, "b").unwrap().0, want, "{text}");
        }
        assert_eq!(parse("c=1, a=2", "b").unwrap().1, ["a", "c"]);
        for text in [
            "high",
            "1.5",
            "1,2",
            "1000001",
            "-2147483648",
            "a=x,b=1",
            "b=1,2",
            "=1",
            "a=1,a=2",
            "a=1 b=2",
        ] {
            assert!(parse(text, "b").is_err(), "{text}");
        }
    }
}
