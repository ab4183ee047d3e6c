//! The routing table of a pool. See docs/build/pools.md.

mod attempt;
mod callee;
mod sync;
mod table;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::error::{Error, Outcome};
use crate::pool::Pool;
pub use attempt::AttemptError;
use callee::{Callee, Tried, choose};
pub use table::Owner;
use table::Table;

/// How long a failed call waits for another owner before it gets the same one again.
const SAME_OWNER_PAUSE: Duration = Duration::from_millis(100);

/// The ready owners of a pool's items, in local memory. The table follows the cluster in the background, never goes
/// back, and keeps its last state while the cluster is down. Clones share one table.
///
/// Each wait ends at the client's deadline with [`Error::Unavailable`], and with [`Error::NoSuchItem`] if the item
/// does not exist.
#[derive(Debug, Clone)]
pub struct Routes {
    pool: Pool,
    table: watch::Receiver<Table>,
}

impl Pool {
    /// Loads the routing table, which includes every change made before this call. Call it once, and keep the result.
    pub async fn routes(&self) -> Result<Routes, Error> {
        let (core, (sender, table)) = (self.handle.core(), watch::channel(Table::default()));
        core.spawn(sync::run(Arc::clone(&core.topology), self.name.clone(), sender));
        let routes = Routes {
            pool: self.clone(),
            table,
        };
        let loaded = timeout(
            self.handle.call_timeout(),
            routes.wait(|table| table.current_at.is_some()),
        )
        .await;
        loaded
            .map_err(|_| routes.timed_out("no replica sent the routes", None))?
            .map_err(|closed| {
                routes
                    .table
                    .borrow()
                    .error
                    .as_ref()
                    .map_or(closed, Error::duplicate)
            })?;
        Ok(routes)
    }
}

impl Routes {
    /// Runs `attempt` with the item's owner, so that the request is executed at most once. It waits while there is no
    /// ready owner, and repeats only an attempt that fails with [`AttemptError::not_executed`].
    ///
    /// Any other failure ends the call with [`Outcome::Unknown`]. So does an attempt that still runs when a later owner
    /// is ready or the item is deleted. Return the owner's own errors inside `Ok`.
    pub async fn call<T, F>(&self, key: &str, attempt: impl FnMut(Owner) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, AttemptError>>,
    {
        self.call_until_done(Callee::Item(key), false, attempt).await
    }

    /// Like [`Self::call`], for a request that is safe to execute twice. It repeats `attempt` after every `Err`, and
    /// drops and repeats it once a later owner is ready. Return an error that no retry can fix inside `Ok`.
    pub async fn call_idempotent<T, E, F>(
        &self,
        key: &str,
        attempt: impl FnMut(Owner) -> F,
    ) -> Result<T, Error>
    where
        E: Display,
        F: Future<Output = Result<T, E>>,
    {
        self.call_until_done(Callee::Item(key), true, attempt).await
    }

    /// Like [`Self::call`], with the owner of any item whose key starts with `prefix`, such as the replicas of a model.
    /// It chooses at random, and takes another after an attempt that was not executed. It waits while none is ready.
    ///
    /// An attempt runs on when its item moves or is deleted, so that a worker can finish its requests.
    pub async fn call_any<T, F>(&self, prefix: &str, attempt: impl FnMut(Owner) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, AttemptError>>,
    {
        self.call_until_done(Callee::AnyUnder(prefix), false, attempt)
            .await
    }

    /// Like [`Self::call_any`], for a request that is safe to execute twice. It takes another owner after every `Err`.
    /// It drops an attempt whose owner is no longer ready, if another one is.
    pub async fn call_any_idempotent<T, E, F>(
        &self,
        prefix: &str,
        attempt: impl FnMut(Owner) -> F,
    ) -> Result<T, Error>
    where
        E: Display,
        F: Future<Output = Result<T, E>>,
    {
        self.call_until_done(Callee::AnyUnder(prefix), true, attempt)
            .await
    }

    async fn call_until_done<T, E, F>(
        &self,
        callee: Callee<'_>,
        is_idempotent: bool,
        mut attempt: impl FnMut(Owner) -> F,
    ) -> Result<T, Error>
    where
        E: Into<AttemptError>,
        F: Future<Output = Result<T, E>>,
    {
        let mut last_error: Option<AttemptError> = None;
        let attempts = async {
            let mut failed = Vec::new();
            loop {
                let owner = self.owner_to_try(callee, &mut failed).await?;
                let tried = (owner.key.clone(), owner.token);
                last_error = Some("no response".into());
                let failure: AttemptError = tokio::select! {
                    biased;
                    result = attempt(owner) => match result {
                        Ok(response) => return Ok(response),
                        Err(error) => error.into(),
                    },
                    Ok(()) = self.wait(|table| callee.gives_up(table, &tried, is_idempotent)) => {
                        "the item moved or was deleted before its owner responded".into()
                    }
                };
                if failure.outcome == Outcome::Unknown && !is_idempotent {
                    last_error = None;
                    return Err(Error::Unavailable {
                        outcome: Outcome::Unknown,
                        why: format!("the call to the owner of {:?} failed: {}", tried.0, failure.why),
                    });
                }
                last_error = Some(failure);
                failed.push(tried);
            }
        };
        let result = timeout(self.pool.handle.call_timeout(), attempts).await;
        match (result, last_error) {
            (Ok(Err(Error::Unavailable { .. })), Some(last)) => Err(Error::closed(last.outcome)),
            (Ok(result), _) => result,
            (Err(_), last) => Err(self.timed_out(&format!("no owner served {callee}"), last)),
        }
    }

    /// The item's ready owner, without waiting. An item has none while it moves.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Owner> {
        self.table.borrow().owner(key)
    }

    /// The ready owners of the items whose keys start with `prefix`, by key, without waiting.
    #[must_use]
    pub fn owners(&self, prefix: &str) -> Vec<Owner> {
        let table = self.table.borrow();
        let owners = table.ready_under(prefix).filter_map(|(key, _)| table.owner(key));
        owners.collect()
    }

    /// Waits until [`Self::owners`] differs from `known`, and returns it. This wait has no deadline.
    pub async fn next_owners(&self, prefix: &str, known: &[Owner]) -> Result<Vec<Owner>, Error> {
        let known = Vec::from_iter(known.iter().map(|owner| (owner.key.as_str(), owner.token)));
        self.wait(|table| table.ready_under(prefix).ne(known.iter().copied()))
            .await?;
        Ok(self.owners(prefix))
    }

    /// Waits until the item has a ready owner.
    pub async fn owner(&self, key: &str) -> Result<Owner, Error> {
        let owner = timeout(self.pool.handle.call_timeout(), self.wait_for_owner(key)).await;
        owner.map_err(|_| self.timed_out(&format!("{key:?} got no ready owner"), None))?
    }

    /// Waits for the owner to try after a failed call: a later one as soon as it is ready, or the same one after 100 ms.
    pub async fn next_owner(&self, failed: &Owner) -> Result<Owner, Error> {
        self.pause(&failed.key, failed.token).await;
        self.owner(&failed.key).await
    }

    /// The same table, with another deadline for each wait and call.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        let mut routes = self.clone();
        routes.pool.handle = self.pool.handle.with_call_timeout(deadline);
        routes
    }

    /// The time since a replica last confirmed that the table is current. Normally it is at most a second.
    #[must_use]
    pub fn staleness(&self) -> Duration {
        self.table
            .borrow()
            .current_at
            .map_or(Duration::MAX, |at| at.elapsed())
    }

    /// Waits for a ready owner. One that has `failed` gets another attempt only after a pause.
    async fn owner_to_try(&self, callee: Callee<'_>, failed: &mut Vec<Tried>) -> Result<Owner, Error> {
        match callee {
            Callee::Item(key) => {
                if let Some((_, token)) = failed.pop() {
                    self.pause(key, token).await;
                }
                self.wait_for_owner(key).await
            }
            Callee::AnyUnder(prefix) => loop {
                let mut chosen = None;
                let found = self.wait(|table| {
                    chosen = choose(table, prefix, failed);
                    chosen.is_some()
                });
                match timeout(SAME_OWNER_PAUSE, found).await {
                    Ok(found) => found?,
                    Err(_) => failed.clear(),
                }
                if let Some(owner) = chosen {
                    return Ok(owner);
                }
            },
        }
    }

    async fn wait_for_owner(&self, key: &str) -> Result<Owner, Error> {
        loop {
            if let Some(owner) = self.get(key) {
                return Ok(owner);
            }
            self.wait(|table| table.token(key).is_some() || !table.has(key))
                .await?;
            tokio::select! {
                biased;
                known = self.wait(|table| table.has(key)) => known?,
                () = Box::pin(self.confirm_missing(key)) => return Err(Error::NoSuchItem { key: key.to_owned() }),
            }
        }
    }

    /// Only the leader can tell a missing item from one that was just put.
    async fn confirm_missing(&self, key: &str) {
        while !matches!(self.pool.get(key).await, Ok(None) | Err(Error::Invalid { .. })) {
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn pause(&self, key: &str, failed: u64) {
        tokio::select! {
            biased;
            Ok(()) = self.wait(|table| table.token(key) != Some(failed)) => {}
            () = sleep(SAME_OWNER_PAUSE) => {}
        }
    }

    async fn wait(&self, condition: impl FnMut(&Table) -> bool) -> Result<(), Error> {
        let met = self.table.clone().wait_for(condition).await.map(drop);
        met.map_err(|_| Error::closed(Outcome::NotExecuted))
    }

    fn timed_out(&self, what: &str, last_error: Option<AttemptError>) -> Error {
        let handle = &self.pool.handle;
        let (mut why, mut outcome) = (
            format!("{what} within {:?}", handle.call_timeout()),
            Outcome::NotExecuted,
        );
        if let Some(error) = last_error {
            (why, outcome) = (format!("{why}: {}", error.why), error.outcome);
        }
        let replicas = handle.core().topology.describe();
        let table = self.table.borrow();
        match &table.error {
            Some(Error::Unavailable { why: cause, .. }) => {
                why += &format!("; the routes are not current: {cause}; {replicas}")
            }
            Some(error) => why += &format!("; the routes are not current: {error}"),
            None if table.current_at.is_none() => why += &format!("; {replicas}"),
            None => {}
        }
        Error::Unavailable { outcome, why }
    }
}
