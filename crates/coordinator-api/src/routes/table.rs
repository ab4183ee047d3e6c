//! One pool's routes in the order of their last change, so that a snapshot and the changes since any revision are
//! both a range of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message;
use prost::bytes::Bytes;
use quorate_api::v1;

/// A response ends after about this many bytes.
pub(super) const PAGE_BYTES: usize = 32 << 10;
const CACHED_PAGES_MAX: usize = 64;
/// A reader that misses more deletions than this gets a snapshot.
pub(super) const DELETIONS_MAX: usize = 4_096;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route {
    Ready {
        name: String,
        address: String,
        token: u64,
    },
    Unserved,
    Deleted,
}

pub(super) struct Update {
    pub(super) key: String,
    pub(super) route: Route,
    /// Several revisions have touched the item. Even if its route is as before, a reader that comes from another
    /// replica may have seen a different one in between.
    pub(super) skips_states: bool,
}

/// The revision of an update, and the index in it.
type Order = (u64, usize);

/// What a reader has been sent.
pub(crate) struct Cursor {
    /// The reader needs the deletions after this revision. `None` if it has no table.
    revision: Option<u64>,
    /// Where an incomplete series of responses continues.
    next: Option<Order>,
}

impl Cursor {
    pub(crate) fn new(revision: Option<u64>) -> Self {
        Self { revision, next: None }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.revision.is_some() && self.next.is_none()
    }
}

/// The revision in a position that this cluster has issued.
pub(crate) fn revision_of(position: &[u8], cluster: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(
        position.strip_prefix(cluster)?.try_into().ok()?,
    ))
}

/// What determines a response, within one revision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PageId {
    first_route: Option<Order>,
    snapshot: bool,
    current: bool,
}

#[derive(Clone)]
struct Page {
    encoded: Bytes,
    /// The first route that did not fit.
    next: Option<Order>,
}

#[derive(Default)]
pub(super) struct Table {
    cluster: Vec<u8>,
    revision: u64,
    /// All deletions after this revision are in `routes`.
    floor: u64,
    routes: BTreeMap<Order, (Arc<str>, Route)>,
    orders: BTreeMap<Arc<str>, Order>,
    deletions: BTreeSet<Order>,
    /// The responses of this revision, which most readers share.
    pages: BTreeMap<PageId, Page>,
}

impl Table {
    pub(super) fn new(cluster: Vec<u8>, revision: u64, items: Vec<Update>) -> Self {
        let mut table = Self {
            cluster,
            floor: revision,
            ..Self::default()
        };
        table.advance(revision, items);
        table
    }

    /// Moves to a later revision. Returns whether there is anything to send.
    pub(super) fn advance(&mut self, revision: u64, updates: Vec<Update>) -> bool {
        self.revision = revision;
        self.pages.clear();
        let mut count = 0;
        for Update {
            key,
            route,
            skips_states,
        } in updates
        {
            let old = self.orders.get(key.as_str()).copied();
            if !skips_states && *old.map_or(&Route::Deleted, |old| &self.routes[&old].1) == route {
                continue;
            }
            let key = old.and_then(|old| self.remove(old)).unwrap_or_else(|| key.into());
            let order = (revision, count);
            count += 1;
            if route == Route::Deleted {
                self.deletions.insert(order);
            }
            self.orders.insert(Arc::clone(&key), order);
            self.routes.insert(order, (key, route));
        }
        while self.deletions.len() > DELETIONS_MAX
            && let Some(&oldest) = self.deletions.first()
        {
            self.remove(oldest);
            self.floor = oldest.0;
        }
        count > 0
    }

    fn remove(&mut self, order: Order) -> Option<Arc<str>> {
        self.deletions.remove(&order);
        let (key, _) = self.routes.remove(&order)?;
        self.orders.remove(&key);
        Some(key)
    }

    /// The next encoded response for a reader, which must not be ahead of this table.
    pub(super) fn read(&mut self, cursor: &mut Cursor, current: bool) -> Bytes {
        // A reader below the floor has missed deletions, so it starts again with a snapshot.
        let known = cursor.revision.filter(|revision| *revision >= self.floor);
        let from = match known {
            Some(revision) => cursor.next.unwrap_or((revision + 1, 0)),
            None => (0, 0),
        };
        let page = self.page(from, known.is_none(), current);

        cursor.next = page.next;
        cursor.revision = match (known, page.next) {
            // The remaining pages must still have the deletions since the reader's revision.
            (Some(revision), Some(_)) => Some(revision),
            _ => Some(self.revision),
        };
        page.encoded
    }

    fn page(&mut self, from: Order, snapshot: bool, current: bool) -> Page {
        let first_route = self.routes.range(from..).next().map(|(order, _)| *order);
        let id = PageId {
            first_route,
            snapshot,
            current,
        };
        if let Some(page) = self.pages.get(&id) {
            return page.clone();
        }
        let page = self.encode(from, snapshot, current);
        if self.pages.len() < CACHED_PAGES_MAX {
            self.pages.insert(id, page.clone());
        }
        page
    }

    fn encode(&self, from: Order, snapshot: bool, current: bool) -> Page {
        /// The most that tags, lengths and a token add to a key or an owner.
        const OVERHEAD_BYTES: usize = 17;
        let mut response = v1::WatchRoutesResponse {
            snapshot,
            ..Default::default()
        };
        let (mut owners, mut bytes) = (BTreeMap::new(), 0);
        let mut routes = self.routes.range(from..);
        while bytes < PAGE_BYTES
            && let Some((_, (key, route))) = routes.next()
        {
            bytes += key.len() + OVERHEAD_BYTES;
            let key = key.to_string();
            match route {
                Route::Unserved => response.unserved.push(key),
                Route::Deleted => response.deleted.push(key),
                Route::Ready { name, address, token } => {
                    let owner = owners.entry((name, address)).or_insert_with(|| {
                        bytes += name.len() + address.len() + OVERHEAD_BYTES;
                        v1::OwnerRoutes {
                            name: name.clone(),
                            address: address.clone(),
                            items: Vec::new(),
                        }
                    });
                    owner.items.push(v1::ItemRoute { key, token: *token });
                }
            }
        }
        response.owners = owners.into_values().collect();
        let next = routes.next().map(|(order, _)| *order);
        if next.is_none() {
            response.position = [&self.cluster[..], &self.revision.to_be_bytes()].concat();
            response.current = current;
        }
        Page {
            encoded: response.encode_to_vec().into(),
            next,
        }
    }
}
