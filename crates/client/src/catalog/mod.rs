//! The catalog in memory: what a proxy asks at every request, answered without one to the cluster.
//!
//! Promises: it follows the cluster's changes by itself, over replicas that die and histories that are forgotten; an answer is of one
//! revision, whole, and never of an earlier one than the answer before. It says how old it may be, and fails rather than answer
//! when that is too old. All handles of one client share it; it begins with the first of them and ends with the client.
//!
//! What it costs: the whole catalog in memory, which the cluster's limits bound (65,536 collections, and as many partitions): 1.6 kB
//! for a collection with five fields and 70 bytes for a partition. A lookup takes some hashes and a read lock; a change costs what it
//! touches. The cluster keeps one watch for it. Left out on purpose: segments, of which there are millions; and how far something is
//! loaded, which `GetLoadState` counts when it is asked.

mod book;
mod collection;
mod follow;
mod known;

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::error::{Error, Outcome};
use crate::topology::closed;
use book::Book;
pub use collection::CatalogCollection;
pub(crate) use follow::Following;
use known::Known;

/// Older answers are refused, unless the caller says otherwise: three times as long as a healthy cluster is silent.
const AGE_MAX: Duration = Duration::from_secs(15);
/// A revision that is waited for is asked for again after this time, in case somebody else's question took the place of this one.
const ASK_AGAIN: Duration = Duration::from_millis(500);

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
    client: Client,
    following: Arc<Following>,
    age_max: Duration,
}

/// The revision and staleness of a [`Catalog`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CatalogStanding {
    /// The cache includes all changes up to this revision; 0 before the initial state has arrived.
    pub revision: u64,
    /// The cache includes all changes older than this, provided that the network is healthy. It is at most
    /// five seconds while the cache is connected to the cluster, and `None` until the cache has caught up for
    /// the first time.
    pub age: Option<Duration>,
}

impl Catalog {
    pub(crate) fn new(client: Client) -> Self {
        let core = client.core();
        let following = core.catalog.get_or_init(|| Arc::new(Following::start(core)));
        Self {
            following: Arc::clone(following),
            client,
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
    /// `None` if the collection does not exist at the cached revision.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the cache is too stale or has not been filled yet. The message gives its age
    /// and the cause.
    pub fn collection(&self, database: &str, name: &str) -> Result<Option<Arc<CatalogCollection>>, Error> {
        self.look(|book| book.find(database, name))
    }

    /// Looks up a collection by id.
    ///
    /// # Errors
    /// See [`Self::collection`].
    pub fn collection_by_id(&self, id: u64) -> Result<Option<Arc<CatalogCollection>>, Error> {
        self.look(|book| book.get(id))
    }

    /// Returns the cache's revision and staleness. Later lookups see this revision or a newer one.
    #[must_use]
    pub fn standing(&self) -> CatalogStanding {
        self.following.known.borrow().standing()
    }

    /// Waits until the cache includes all changes up to `revision`. Pass the revision from another client's
    /// response to see what that client saw.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the client's deadline expires.
    pub async fn reached(&self, revision: u64) -> Result<(), Error> {
        let deadline = Instant::now() + self.client.patience();
        let (mut known, mut views) = (
            self.following.known.subscribe(),
            self.client.core().topology.views(),
        );
        loop {
            self.following.ask(revision);
            let until = deadline.min(Instant::now() + ASK_AGAIN);
            tokio::select! {
                biased;
                _ = known.wait_for(|known| known.revision >= Some(revision)) => return Ok(()),
                () = closed(&mut views) => return Err(Error::closed(Outcome::NotExecuted)),
                () = sleep_until(until) => {}
            }
            if until == deadline {
                let patience = self.client.patience();
                let why = format!("the catalog did not reach revision {revision} within {patience:?}");
                return Err(self.unavailable(&self.following.known.borrow(), &why));
            }
        }
    }

    /// Waits until the cache includes every write that was acknowledged to any client before this call. Reads
    /// the current revision from the leader, and returns it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the client's deadline expires.
    pub async fn refresh(&self) -> Result<u64, Error> {
        let (asked, request) = (Instant::now(), v1::HasCollectionRequest::default());
        let answer = self.client.root().has_collection(request).await?;
        let revision = answer.position.unwrap_or_default().revision;
        self.reached(revision).await?;
        self.following.known.send_if_modified(|known| {
            known.completed(Some(asked));
            // Nobody waits for that.
            false
        });
        Ok(revision)
    }

    fn look<T>(&self, find: impl FnOnce(&Book) -> T) -> Result<T, Error> {
        let known = self.following.known.borrow();
        let age = known.standing().age;
        if known.revision.is_some() && age.unwrap_or(Duration::MAX) <= self.age_max {
            return Ok(find(&known.book));
        }
        let why = match age {
            Some(age) => format!("the catalog cache has been out of sync for {age:.1?}"),
            None => "the catalog cache has not synced yet; refresh it first".to_owned(),
        };
        Err(self.unavailable(&known, &why))
    }

    fn unavailable(&self, known: &Known, why: &str) -> Error {
        let trouble = known.trouble.clone();
        let now = trouble.unwrap_or_else(|| self.client.core().topology.describe());
        Error::Unavailable {
            outcome: Outcome::NotExecuted,
            why: format!("{why}; now {now}"),
        }
    }
}

impl Known {
    fn standing(&self) -> CatalogStanding {
        CatalogStanding {
            revision: self.revision.unwrap_or_default(),
            age: self.complete_at.map(|at| at.elapsed()),
        }
    }
}
