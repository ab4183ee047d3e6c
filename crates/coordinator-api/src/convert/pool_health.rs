//! Builds the listings of the `PoolHealth` service.

use quorate_api::v1;
use quorate_coordinator::PoolView;
use quorate_machine::{Rejection, StateImage};

use super::read::{Read, name_lengths, position};
use super::{Malformed, page};

impl Read for v1::ListPoolHealthRequest {
    type Response = v1::ListPoolHealthResponse;

    fn check(&self) -> Result<(), Malformed> {
        Ok(())
    }

    fn response(&self, image: &StateImage) -> Result<Self::Response, Rejection> {
        let mut response = Self::Response::default();
        response.pools = image.pools().map(|pool| info(&pool)).collect();
        response.position = position(image);
        Ok(response)
    }
}

impl Read for v1::ListPoolItemHealthRequest {
    type Response = v1::ListPoolItemHealthResponse;

    fn check(&self) -> Result<(), Malformed> {
        name_lengths!(self.pool)?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &StateImage) -> Result<Self::Response, Rejection> {
        let mut response = Self::Response::default();
        if let Some(pool) = image.pool(&self.pool) {
            (response.items, response.next_token) = page::read_with(
                self.page.as_ref(),
                |page| pool.list_items("", page),
                |row| item(&pool, row.key),
            )?;
        }
        response.position = position(image);
        Ok(response)
    }
}

fn info(pool: &PoolView) -> v1::PoolHealthInfo {
    let (summary, mut info) = (pool.summary(), v1::PoolHealthInfo::default());
    info.name = pool.name().to_owned();
    info.missing_standbys = summary.missing_standbys;
    info.most_crashes = summary.most_crashes;
    info.outdated = summary.outdated;
    info
}

fn item(pool: &PoolView, key: String) -> v1::PoolItemHealth {
    let state = pool
        .work_of(&key)
        .and_then(|work| pool.work_state(work))
        .unwrap_or_default();
    let mut item = v1::PoolItemHealth::default();
    (item.key, item.crashes, item.outdated) = (key, state.crash_count(), state.outdated);
    item
}
