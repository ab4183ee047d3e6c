//! An in-memory cache of the catalog, kept up to date by one watch. [`Catalog`] states its guarantees.

mod collection;
mod lookup;
mod state;
mod sync;

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use tokio::time::{Instant, sleep_until};

use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::root::Root;
use crate::topology::wait_until_closed;
pub use collection::CatalogCollection;
use lookup::CatalogLookup;
use state::CacheState;
pub(crate) use sync::CatalogSync;

/// The default limit on staleness. A healthy watch gets a message at least every five seconds.
const AGE_MAX: Duration = Duration::from_secs(15);
/// [`Catalog::reached`] repeats its revision request this often, as another caller's request may replace it.
const REPEAT_REQUEST_AFTER: Duration = Duration::from_millis(500);

/// An in-memory cache of the catalog, for proxies that look up collections on every request.
///
/// A watch keeps the cache up to date, across replica failures and history compaction. Each lookup sees one
/// complete revision, and never an older one than the previous lookup. Lookups fail when the cache is too
/// stale; see [`Self::with_age_max`]. All handles of a client share one cache, which lives until the client
/// is closed.
///
/// The cache holds the whole catalog: about 1.6 kB for a collection with five fields, and 70 bytes for a
/// partition. It does not hold segments or load progress.
///
/// ```no_run
/// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let catalog = client.catalog();
/// // Refresh at startup, and after a lookup misses: the collection may be new.
/// catalog.refresh().await?;
/// if let Some(books) = catalog.collection("default", "books")? {
///     for shard in &books.shard_leaders {
///         println!("search {} at {:?}", shard.channel, shard.leaders);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Catalog {
    handle: Handle,
    sync: Arc<CatalogSync>,
    age_max: Duration,
}

/// The revision and staleness of a [`Catalog`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CatalogStatus {
    /// The cache includes all changes up to this revision; 0 before the initial state has arrived.
    pub revision: u64,
    /// How stale the cache may be, provided that the network is healthy. It is at most five seconds while the
    /// cache is connected to the cluster, and `None` until the cache has caught up for the first time.
    pub age: Option<Duration>,
}

impl Catalog {
    pub(crate) fn new(handle: Handle, sync: Arc<CatalogSync>) -> Self {
        Self {
            sync,
            handle,
            age_max: AGE_MAX,
        }
    }

    /// Returns a handle to the same cache that tolerates this much staleness. The default is 15 seconds;
    /// [`Duration::MAX`] means no limit.
    #[must_use]
    pub fn with_age_max(&self, age_max: Duration) -> Self {
        Self {
            age_max,
            ..self.clone()
        }
    }

    /// Looks up a collection by name or alias. An empty database name means the default database. Returns
    /// `None` if the collection does not exist at the cached revision. Fails with [`Error::Unavailable`] if the
    /// cache is too stale or has not been filled yet. The error gives the cache's age and the cause.
    pub fn collection(&self, database: &str, name: &str) -> Result<Option<Arc<CatalogCollection>>, Error> {
        self.read_fresh(|lookup| lookup.find(database, name))
    }

    /// Looks up a collection by id.
    pub fn collection_by_id(&self, id: u64) -> Result<Option<Arc<CatalogCollection>>, Error> {
        self.read_fresh(|lookup| lookup.get(id))
    }

    /// Returns the cache's revision and staleness. Later lookups see this revision or a newer one.
    #[must_use]
    pub fn status(&self) -> CatalogStatus {
        self.sync.state.borrow().status()
    }

    /// Waits until the cache includes all changes up to `revision`. Pass the revision from another client's
    /// response to see what that client saw. Fails with [`Error::Unavailable`] if the client's deadline
    /// expires.
    pub async fn reached(&self, revision: u64) -> Result<(), Error> {
        let deadline = Instant::now() + self.handle.call_timeout();
        let mut state = self.sync.state.subscribe();
        let mut views = self.handle.core().topology.watch_view();
        loop {
            self.sync.request_revision(revision);
            let wake_at = deadline.min(Instant::now() + REPEAT_REQUEST_AFTER);
            tokio::select! {
                biased;
                _ = state.wait_for(|state| state.revision >= Some(revision)) => return Ok(()),
                () = wait_until_closed(&mut views) => return Err(Error::closed(Outcome::NotExecuted)),
                () = sleep_until(wake_at) => {}
            }
            if wake_at == deadline {
                let call_timeout = self.handle.call_timeout();
                let why = format!("the catalog did not reach revision {revision} within {call_timeout:?}");
                return Err(self.unavailable(&self.sync.state.borrow(), &why));
            }
        }
    }

    /// Waits until the cache includes every write that was acknowledged to any client before this call. Reads
    /// the current revision from the leader, and returns it. Fails with [`Error::Unavailable`] if the client's
    /// deadline expires.
    pub async fn refresh(&self) -> Result<u64, Error> {
        let (requested_at, request) = (Instant::now(), v1::HasCollectionRequest::default());
        let response = Root::new(self.handle.clone()).has_collection(request).await?;
        let revision = response.position.unwrap_or_default().revision;
        self.reached(revision).await?;
        self.sync.state.send_if_modified(|state| {
            state.mark_up_to_date(Some(requested_at));
            // No waiter needs a notification of this change.
            false
        });
        Ok(revision)
    }

    fn read_fresh<T>(&self, find: impl FnOnce(&CatalogLookup) -> T) -> Result<T, Error> {
        let state = self.sync.state.borrow();
        let age = state.status().age;
        if state.revision.is_some() && age.unwrap_or(Duration::MAX) <= self.age_max {
            return Ok(find(&state.lookup));
        }
        let why = match age {
            Some(age) => format!("the catalog cache has been out of sync for {age:.1?}"),
            None => "the catalog cache has not synced yet; refresh it first".to_owned(),
        };
        Err(self.unavailable(&state, &why))
    }

    fn unavailable(&self, state: &CacheState, why: &str) -> Error {
        let last_error = state.last_error.clone();
        let now = last_error.unwrap_or_else(|| self.handle.core().topology.describe());
        Error::Unavailable {
            outcome: Outcome::NotExecuted,
            why: format!("{why}; now {now}"),
        }
    }
}

impl CacheState {
    fn status(&self) -> CatalogStatus {
        CatalogStatus {
            revision: self.revision.unwrap_or_default(),
            age: self.up_to_date_at.map(|at| at.elapsed()),
        }
    }
}
