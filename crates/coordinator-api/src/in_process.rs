//! The conversions of the pool services, for a program that embeds the replica. It thus sees what a client sees.

use quorate_api::v1;
use quorate_coordinator::{PoolView, Session};
use quorate_machine::{Command, StateImage};

use crate::convert::read::Read;
pub use crate::convert::target::stored_target;
use crate::convert::{policy, pool};

/// An item as it is listed, also if it is deleted and still stops.
#[must_use]
pub fn pool_item(pool: &PoolView, key: &str) -> Option<v1::PoolItem> {
    let first = pool.items(key, None).next().filter(|item| item.key == key)?;
    Some(pool::item(pool, first))
}

/// Those items whose keys start with `prefix`, in key order.
pub fn pool_items(pool: PoolView, prefix: &str) -> impl Iterator<Item = v1::PoolItem> + use<> {
    let (prefix, mut last) = (prefix.to_owned(), None::<String>);
    std::iter::from_fn(move || {
        let item = pool.items(&prefix, last.as_deref()).next()?;
        last = Some(item.key.clone());
        Some(pool::item(&pool, item))
    })
}

/// The worker of a live session as it is listed.
#[must_use]
pub fn pool_worker(pool: &PoolView, session: Session) -> v1::PoolWorkerInfo {
    pool::worker(pool, session)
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
