//! Finds the members that an argument refers to.
//!
//! A member's name can be a number, which can be another member's node id. `name=3` and `id=3` say which is meant;
//! a name never contains `=`.

use crate::exit::Failure;

/// The member's name, if `text` is one.
pub(crate) fn as_name(text: &str) -> &str {
    text.strip_prefix("name=").unwrap_or(text)
}

/// The members with the name or the node id `text`. Fails if it is one member's name and another's id.
pub(crate) fn select<'a, M>(
    text: &str,
    members: &'a [M],
    name_and_id: impl Fn(&M) -> (&str, u64),
) -> Result<Vec<&'a M>, Failure> {
    let id: Option<u64> = text.strip_prefix("id=").unwrap_or(text).parse().ok();
    let with_id = members.iter().find(|member| Some(name_and_id(member).1) == id);
    let named = Vec::from_iter(
        members
            .iter()
            .filter(|member| name_and_id(member).0 == as_name(text)),
    );
    let Some(with_id) = with_id else {
        return Ok(named);
    };
    let (name, id) = name_and_id(with_id);
    match named
        .iter()
        .map(|member| name_and_id(member).1)
        .find(|other| *other != id)
    {
        Some(other) => Err(Failure::Usage(format!(
            "{text} is the name of node {other}, and the node id of the member {name}; write name={text} or id={text}"
        ))),
        None => Ok(vec![with_id]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_fits_two_members_needs_a_prefix() {
        let members = [("0", 1), ("1", 2), ("3", 3), ("a", 4), ("a", 5)];
        let ids = |text| {
            let found = select(text, &members, |member| (member.0, member.1));
            found.map(|found| Vec::from_iter(found.iter().map(|member| member.1)))
        };
        for (text, want) in [
            ("0", &[1][..]),
            ("2", &[2]),
            ("3", &[3]),
            ("a", &[4, 5]),
            ("name=1", &[2]),
            ("id=1", &[1]),
            ("name=2", &[]),
            ("id=0", &[]),
            ("id=a", &[]),
        ] {
            assert_eq!(ids(text), Ok(want.to_vec()), "{text}");
        }
        let want = "1 is the name of node 2, and the node id of the member 0; write name=1 or id=1";
        assert_eq!(ids("1"), Err(Failure::Usage(want.to_owned())));
    }
}
