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
        Ok(Self::Response {
            pools: image.pools().map(|pool| info(&pool)).collect(),
            position: position(image),
        })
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
    let summary = pool.summary();
    v1::PoolHealthInfo {
        name: pool.name().to_owned(),
        missing_standbys: summary.missing_standbys,
        most_crashes: summary.most_crashes,
        outdated: summary.outdated,
    }
}

fn item(pool: &PoolView, key: String) -> v1::PoolItemHealth {
    let state = pool
        .work_of(&key)
        .and_then(|work| pool.work_state(work))
        .unwrap_or_default();
    v1::PoolItemHealth {
        key,
        crashes: state.crash_count(),
        outdated: state.outdated,
    }
}
