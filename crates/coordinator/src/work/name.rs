//! The keys of a pool's work items. A key lasts as long as its work item, so an item that is deleted and put again
//! waits for its earlier owner.

use quorate_format::v1;
use quorate_state::{Key, Rows, Scope, Table, TableTag, stored_row};

use super::item::WorkItemId;
use crate::object_id::CollectionId;
use crate::txn::Txn;

const NAMES: Table<CollectionId, Name> = Table::new(TableTag::WorkName);
const BY_NAME: Table<String, CollectionId> = Table::new(TableTag::NamedWork);

struct Name {
    name: String,
}

stored_row! {
    Name <=> v1::PoolNameRow { name }
    key CollectionId = _ => [];
}

fn work_item(collection: CollectionId) -> WorkItemId {
    WorkItemId::DataChannel { collection, shard: 0 }
}

pub(crate) fn find(rows: &impl Rows, name: &str) -> Option<WorkItemId> {
    BY_NAME.get(rows, name).map(work_item)
}

pub(crate) fn of(rows: &impl Rows, work: WorkItemId) -> Option<String> {
    Some(NAMES.get(rows, work.collection())?.name)
}

/// The keys that start with `prefix` and are greater than `after`, in order.
pub(crate) fn scan<'a, R: Rows>(
    rows: &'a R,
    prefix: &str,
    after: Option<&str>,
) -> impl Iterator<Item = String> + use<'a, R> {
    let after = after.map(|after| BY_NAME.key(after));
    rows.scan(BY_NAME.key(prefix), after.as_deref())
        .map(|(key, _)| <String as Key>::read(&key[1..]).expect("a stored row decodes"))
}

/// Allocates the id of a new work item.
pub(crate) fn add(txn: &mut Txn<'_>, name: &str) -> WorkItemId {
    let id = CollectionId(txn.next_id());
    BY_NAME.put(txn, name, &id);
    NAMES.put(
        txn,
        id,
        &Name {
            name: name.to_owned(),
        },
    );
    work_item(id)
}

pub(super) fn remove(txn: &mut Txn<'_>, work: WorkItemId) {
    if txn.scope() != Scope::ROOT
        && let Some(name) = of(txn, work)
    {
        BY_NAME.delete(txn, &name);
        NAMES.delete(txn, work.collection());
    }
}

pub(crate) fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
    NAMES.decode(key, value).is_some() || BY_NAME.decode(key, value).is_some()
}
