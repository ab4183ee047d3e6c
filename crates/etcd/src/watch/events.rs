//! Converts the state machine's changes to etcd's events.
//!
//! Events are in the order of the writes. A delete event has only the key and the revision. `prev_kv` is set
//! only if the watch asked for it, and never for a newly created key or from before a compaction that preceded
//! the watch.

use std::sync::Arc;

use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};
use quorate_kv::KeyRow;
use quorate_state::{Change, ChangeSet, Row};
use quorate_types::Revision;

use super::keys::WatchedKeys;
use crate::convert::response::key_value;
use crate::convert::to_i64;

/// Which events a watch receives, and whether they include the previous key-value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EventFilter {
    puts: bool,
    deletes: bool,
    with_prev_kv: bool,
    /// The compacted revision when the watch was created. As in etcd, its events have no `prev_kv`. Later
    /// compactions do not count: etcd would have sent those events already, with `prev_kv`.
    pub(super) compacted: Revision,
}

impl EventFilter {
    /// As in etcd, unknown filter types are ignored.
    pub(super) fn new(filters: &[i32], with_prev_kv: bool) -> Self {
        let filtered = |filter: FilterType| filters.contains(&(filter as i32));
        Self {
            puts: !filtered(FilterType::Noput),
            deletes: !filtered(FilterType::Nodelete),
            with_prev_kv,
            compacted: Revision(0),
        }
    }

    fn accepts(self, change: &Change) -> bool {
        match change.after {
            Some(_) => self.puts,
            None => self.deletes,
        }
    }
}

pub(super) fn events<'a>(
    set: &'a ChangeSet,
    keys: &'a WatchedKeys,
    filter: EventFilter,
) -> impl Iterator<Item = Event> + use<'a> {
    let is_wanted = move |change: &&Change| filter.accepts(change) && keys.contains(&change.key);
    let changes = set.changes.iter().filter(is_wanted);
    let with_prev_kv = filter.with_prev_kv && set.revision > filter.compacted;
    changes.map(move |change| event(set, change, with_prev_kv))
}

fn event(set: &ChangeSet, change: &Change, with_prev_kv: bool) -> Event {
    let row = |row: &Arc<Row>| {
        key_value(KeyRow {
            key: change.key.to_bytes(),
            row: Arc::clone(row),
        })
    };
    let is_created = change
        .after
        .as_ref()
        .is_some_and(|row| row.create_revision == row.mod_revision);
    let prev_kv = if with_prev_kv && !is_created {
        previous_row(set, change).map(row)
    } else {
        None
    };
    let (kind, kv) = match &change.after {
        Some(after) => (EventType::Put, row(after)),
        None => {
            let deleted = KeyValue {
                key: change.key.to_bytes(),
                mod_revision: to_i64(set.revision.0),
                ..KeyValue::default()
            };
            (EventType::Delete, deleted)
        }
    };
    Event {
        r#type: kind as i32,
        kv: Some(kv),
        prev_kv,
    }
}

/// The key-value (`Row`) that the change's key had before the set's revision.
fn previous_row<'a>(set: &'a ChangeSet, change: &'a Change) -> Option<&'a Arc<Row>> {
    let before = change.before.as_ref()?;
    if before.mod_revision != set.revision {
        return Some(before);
    }
    // This revision wrote the key twice, so use the row that the first write replaced.
    let first = set.changes.iter().find(|first| first.key == change.key)?;
    first.before.as_ref()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn row(value: &'static str, create: u64, changed: u64) -> Arc<Row> {
        Arc::new(Row {
            value: Bytes::from(value),
            create_revision: Revision(create),
            mod_revision: Revision(changed),
            version: 1 + changed - create,
            lease: 0,
        })
    }

    fn change(key: &'static str, before: Option<Arc<Row>>, after: Option<Arc<Row>>) -> Change {
        Change {
            key: key.into(),
            before,
            after,
        }
    }

    /// Revision 9 creates a, updates b, deletes c, deletes and recreates d, and updates e twice.
    fn set() -> ChangeSet {
        ChangeSet {
            revision: Revision(9),
            changes: vec![
                change("a", None, Some(row("1", 9, 9))),
                change("b", Some(row("1", 3, 5)), Some(row("2", 3, 9))),
                change("c", Some(row("3", 4, 4)), None),
                change("d", Some(row("4", 6, 6)), None),
                change("d", None, Some(row("5", 9, 9))),
                change("e", Some(row("6", 7, 7)), Some(row("7", 7, 9))),
                change("e", Some(row("7", 7, 9)), Some(row("8", 7, 9))),
            ]
            .into(),
        }
    }

    /// `+key=value@<create revision>.<mod revision>v<version>` for a put, `-` for a deletion, and `was` for
    /// `prev_kv`.
    fn format_event(event: &Event) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let kv = event.kv.as_ref().expect("every event has a key");
        let kind = match event.r#type() {
            EventType::Put => "+",
            EventType::Delete => "-",
        };
        let before = event.prev_kv.as_ref();
        let before = before.map_or_else(String::new, |kv| {
            format!(" was {}@{}", text(&kv.value), kv.mod_revision)
        });
        format!(
            "{kind}{}={}@{}.{}v{}{before}",
            text(&kv.key),
            text(&kv.value),
            kv.create_revision,
            kv.mod_revision,
            kv.version
        )
    }

    #[test]
    fn events_of_the_compacted_revision_have_no_prev_kv() {
        let (set, keys) = (set(), WatchedKeys::parse(b"b", b"d").unwrap());
        for (compacted, want) in [
            (8, ["+b=2@3.9v7 was 1@5", "-c=@0.9v0 was 3@4"]),
            (9, ["+b=2@3.9v7", "-c=@0.9v0"]),
        ] {
            let mut filter = EventFilter::new(&[], true);
            filter.compacted = Revision(compacted);
            let got: Vec<_> = events(&set, &keys, filter)
                .map(|event| format_event(&event))
                .collect();
            assert_eq!(got, want);
        }
    }

    #[test]
    fn events_match_the_watchs_keys_and_filters() {
        use FilterType::{Nodelete, Noput};
        let cases: Vec<(&str, (&str, &str), Vec<i32>, bool, Vec<&str>)> = vec![
            ("a new key", ("a", ""), vec![], false, vec!["+a=1@9.9v1"]),
            (
                "a new key has no prev_kv",
                ("a", ""),
                vec![],
                true,
                vec!["+a=1@9.9v1"],
            ),
            ("unchanged key", ("x", ""), vec![], false, vec![]),
            ("an update", ("b", ""), vec![], true, vec!["+b=2@3.9v7 was 1@5"]),
            ("a deletion", ("c", ""), vec![], false, vec!["-c=@0.9v0"]),
            (
                "a deletion with prev_kv",
                ("c", ""),
                vec![],
                true,
                vec!["-c=@0.9v0 was 3@4"],
            ),
            (
                "a range, in the order of the writes",
                ("a", "e"),
                vec![],
                false,
                vec!["+a=1@9.9v1", "+b=2@3.9v7", "-c=@0.9v0", "-d=@0.9v0", "+d=5@9.9v1"],
            ),
            (
                "puts are filtered out",
                ("a", "\0"),
                vec![Noput as i32],
                false,
                vec!["-c=@0.9v0", "-d=@0.9v0"],
            ),
            (
                "deletions are filtered out",
                ("c", "e"),
                vec![Nodelete as i32],
                false,
                vec!["+d=5@9.9v1"],
            ),
            (
                "puts and deletions are filtered out",
                ("", "\0"),
                vec![Nodelete as i32, Noput as i32],
                true,
                vec![],
            ),
            (
                "unknown filters are ignored",
                ("a", ""),
                vec![7, -1],
                false,
                vec!["+a=1@9.9v1"],
            ),
            (
                "prev_kv is from before the revision",
                ("e", ""),
                vec![],
                true,
                vec!["+e=7@7.9v3 was 6@7", "+e=8@7.9v3 was 6@7"],
            ),
        ];
        let set = set();
        for (case, (key, range_end), filters, with_prev_kv, want) in cases {
            let keys = WatchedKeys::parse(key.as_bytes(), range_end.as_bytes()).unwrap();
            let got: Vec<_> = events(&set, &keys, EventFilter::new(&filters, with_prev_kv)).collect();
            assert_eq!(got.iter().map(format_event).collect::<Vec<_>>(), want, "{case}");
        }
    }
}
