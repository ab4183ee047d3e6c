//! The conversions of the pool services, for a program that embeds the replica. It thus sees what a client sees.

use quorate_api::v1;
use quorate_machine::{Command, StateImage};

use crate::convert::policy;
use crate::convert::read::Read;

/// The items whose keys start with `prefix`, in key order, with deleted ones that still stop. They are read `page_rows` at a time.
pub fn pool_items<'a>(
    image: &'a StateImage,
    pool: &str,
    prefix: &str,
    page_rows: u8,
) -> impl Iterator<Item = v1::PoolItem> + use<'a> {
    let (pool, prefix) = (pool.to_owned(), prefix.to_owned());
    let mut next_token = Some(String::new());
    let pages = std::iter::from_fn(move || {
        let request = v1::ListPoolItemsRequest {
            pool: pool.clone(),
            prefix: prefix.clone(),
            page: Some(v1::Page {
                rows: page_rows.into(),
                token: next_token.take()?,
            }),
            include_deleted: true,
        };
        let page = request
            .response(image)
            .expect("the page's size and token are valid");
        next_token = Some(page.next_token).filter(|token| !token.is_empty());
        Some(page.items)
    });
    pages.flatten()
}

/// The policy in effect.
#[must_use]
pub fn pool_policy(image: &StateImage, pool: &str) -> v1::PoolPolicy {
    let request = v1::GetPoolPolicyRequest {
        pool: pool.to_owned(),
    };
    let response = request.response(image).expect("an unknown pool has the defaults");
    response.policy.unwrap_or_default()
}

/// The command that sets the fields which are present in `change`, or what is wrong with the arguments.
pub fn policy_command(pool: &str, change: v1::PoolPolicy) -> Result<Command, String> {
    let request = v1::SetPoolPolicyRequest {
        pool: pool.to_owned(),
        policy: Some(change),
    };
    let proposal = policy::proposal(request).map_err(|malformed| malformed.to_string())?;
    Ok(proposal.command)
}
