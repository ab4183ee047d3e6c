//! Formats the output of `quorate watch` as text or JSON, with one line per event.
//!
//! The JSON is stable between versions. It has the resource before and after each change, while the
//! text only names the resource.

use quorate_client::WatchItem;
use quorate_client::v1::{self, resource};
use serde::Serialize;

use crate::exit::Failure;
use crate::output::enum_name;
use crate::output::json_line;
use crate::output::text::escape_control_chars;
use crate::sessions::SessionView;
use crate::vector::catalog::view;
use crate::vector::index::view::Index;
use crate::vector::loaded::{Load, ShardLeadershipView};

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[allow(
    clippy::large_enum_variant,
    reason = "made, printed and dropped one at a time"
)]
enum Line {
    /// A change, or a resource of the initial state.
    Event {
        revision: u64,
        /// `created`, `altered`, `dropped`, or `present` for the initial state.
        change: &'static str,
        kind: String,
        /// `null` for `created` and `present`.
        before: Option<ResourceView>,
        /// `null` for `dropped`.
        after: Option<ResourceView>,
    },
    /// The initial state is complete. Later events are changes.
    Synced { revision: u64 },
    /// The consumer of the output must discard its state. The full current state follows.
    Reset {},
    /// The watch ends, because changes before the revision `floor` have been compacted.
    Compacted { floor: u64 },
}

/// A resource of any kind. The event's `kind` field tells them apart.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum ResourceView {
    Database(view::Database),
    Collection(Box<view::Collection>),
    Partition(view::Partition),
    Alias(view::Alias),
    Session(SessionView),
    ShardLeadership(ShardLeadershipView),
    Load(Load),
    Index(Box<Index>),
    /// A kind that this version does not know.
    Unknown {},
}

/// Turns items into lines, and counts events.
#[derive(Debug)]
pub(super) struct Formatter {
    json: bool,
    is_initial_state: bool,
    events_left: Option<u64>,
}

impl Formatter {
    pub(super) fn new(json: bool, with_state: bool, limit: Option<u64>) -> Self {
        Self {
            json,
            is_initial_state: with_state,
            events_left: limit,
        }
    }

    pub(super) fn is_limit_reached(&self) -> bool {
        self.events_left == Some(0)
    }

    pub(super) fn format_item(&mut self, item: &WatchItem) -> Result<String, Failure> {
        match item {
            WatchItem::Events { events, .. } => {
                let mut lines = String::new();
                for event in events {
                    if self.is_limit_reached() {
                        break;
                    }
                    self.events_left = self.events_left.map(|events_left| events_left - 1);
                    lines += &self.format_event(event)?;
                }
                Ok(lines)
            }
            WatchItem::Synced { revision } => {
                self.is_initial_state = false;
                let revision = *revision;
                self.marker(&Line::Synced { revision }, || format!("{revision:>8}  synced\n"))
            }
            WatchItem::Reset => {
                self.is_initial_state = true;
                self.marker(&Line::Reset {}, || {
                    format!("{:>8}  reset: the current state follows\n", "-")
                })
            }
            WatchItem::Compacted { floor } => {
                let floor = *floor;
                self.marker(&Line::Compacted { floor }, || format!("{floor:>8}  compacted\n"))
            }
        }
    }

    fn marker(&self, line: &Line, text: impl FnOnce() -> String) -> Result<String, Failure> {
        if self.json { json_line(line) } else { Ok(text()) }
    }

    fn format_event(&self, event: &v1::Event) -> Result<String, Failure> {
        let change = match (&event.before, &event.after) {
            (None, _) if self.is_initial_state => "present",
            (None, _) => "created",
            (Some(_), Some(_)) => "altered",
            (Some(_), None) => "dropped",
        };
        let kind = enum_name::resource_kind(event.kind);
        if self.json {
            return json_line(&Line::Event {
                revision: event.revision,
                change,
                kind,
                before: event.before.as_ref().map(ResourceView::of),
                after: event.after.as_ref().map(ResourceView::of),
            });
        }
        let before = event.before.as_ref().map(describe_resource);
        let after = event.after.as_ref().map(describe_resource);
        let subject = match (before, after) {
            (Some(before), Some(after)) if before != after => format!("{before} -> {after}"),
            (before, after) => after.or(before).unwrap_or_default(),
        };
        let revision = event.revision;
        let line = format!("{revision:>8}  {change:<8}  {kind:<10}  {subject}");
        Ok(escape_control_chars(line.trim_end()) + "\n")
    }
}

impl ResourceView {
    fn of(resource: &v1::Resource) -> Self {
        match &resource.kind {
            Some(resource::Kind::Database(database)) => Self::Database(view::Database::of(database)),
            Some(resource::Kind::Collection(collection)) => {
                Self::Collection(Box::new(view::Collection::of(collection)))
            }
            Some(resource::Kind::Partition(partition)) => Self::Partition(view::Partition::of(partition)),
            Some(resource::Kind::Alias(alias)) => Self::Alias(view::Alias::of(alias)),
            Some(resource::Kind::Session(session)) => Self::Session(SessionView::of(session)),
            Some(resource::Kind::ShardLeadership(leadership)) => {
                Self::ShardLeadership(ShardLeadershipView::of(leadership))
            }
            Some(resource::Kind::Load(load)) => Self::Load(Load::of(load)),
            Some(resource::Kind::Index(index)) => Self::Index(Box::new(Index::of(index))),
            None => Self::Unknown {},
        }
    }
}

fn describe_resource(resource: &v1::Resource) -> String {
    match &resource.kind {
        Some(resource::Kind::Database(database)) => format!("{} (id {})", database.name, database.id),
        Some(resource::Kind::Collection(collection)) => format!(
            "{} (id {}, database {})",
            collection.name, collection.id, collection.database_id
        ),
        Some(resource::Kind::Partition(partition)) => format!(
            "{} (id {}, collection {})",
            partition.name, partition.id, partition.collection_id
        ),
        Some(resource::Kind::Alias(alias)) => format!(
            "{} (of collection {} in database {})",
            alias.name, alias.collection_id, alias.database_id
        ),
        Some(resource::Kind::Session(session)) => {
            let worker = session.worker.clone().unwrap_or_default();
            format!(
                "{} {} (session {}, epoch {})",
                enum_name::worker_kind(worker.kind),
                worker.name,
                session.session_id,
                session.epoch
            )
        }
        Some(resource::Kind::ShardLeadership(leadership)) => format!(
            "shard {} of collection {} in replica {}, by worker {} in epoch {}{}",
            leadership.shard,
            leadership.collection_id,
            leadership.replica_id,
            leadership.worker_id,
            leadership.epoch,
            if leadership.leaving { ", leaving" } else { "" }
        ),
        Some(resource::Kind::Load(load)) => {
            let replicas = load.replicas.iter().map(|replica| replica.replica_id.to_string());
            let replicas: Vec<_> = replicas.collect();
            format!(
                "collection {} in replicas {}",
                load.collection_id,
                replicas.join(", ")
            )
        }
        Some(resource::Kind::Index(index)) => format!(
            "{} (id {}, collection {})",
            index.name, index.id, index.collection_id
        ),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alias(name: &str) -> v1::Resource {
        let alias = v1::Alias {
            name: name.to_owned(),
            database_id: 1,
            collection_id: 446,
            collection_name: "books".to_owned(),
        };
        v1::Resource {
            kind: Some(resource::Kind::Alias(alias)),
        }
    }

    fn event(before: Option<v1::Resource>, after: Option<v1::Resource>) -> v1::Event {
        v1::Event {
            kind: v1::ResourceKind::Alias.into(),
            revision: 7,
            before,
            after,
        }
    }

    fn events(events: Vec<v1::Event>) -> WatchItem {
        WatchItem::Events { revision: 9, events }
    }

    #[test]
    fn items_as_text() {
        let mut formatter = Formatter::new(false, true, None);
        let cases = [
            (
                events(vec![event(None, Some(alias("a")))]),
                "       7  present   alias       a (of collection 446 in database 1)\n",
            ),
            (WatchItem::Synced { revision: 9 }, "       9  synced\n"),
            (events(vec![]), ""),
            (
                events(vec![event(None, Some(alias("b"))), event(Some(alias("b")), None)]),
                "       7  created   alias       b (of collection 446 in database 1)\n       \
                 7  dropped   alias       b (of collection 446 in database 1)\n",
            ),
            (
                events(vec![event(Some(alias("b")), Some(alias("\u{1b}c\n")))]),
                "       7  altered   alias       b (of collection 446 in database 1) -> \
                 \\u{1b}c\\n (of collection 446 in database 1)\n",
            ),
            (
                events(vec![event(Some(alias("b")), Some(alias("b")))]),
                "       7  altered   alias       b (of collection 446 in database 1)\n",
            ),
            (WatchItem::Reset, "       -  reset: the current state follows\n"),
            (
                events(vec![v1::Event {
                    kind: 99,
                    after: Some(v1::Resource { kind: None }),
                    ..Default::default()
                }]),
                "       0  present   unknown(99)\n",
            ),
            (
                WatchItem::Compacted {
                    floor: 12_345_678_901,
                },
                "12345678901  compacted\n",
            ),
        ];
        for (item, want) in cases {
            assert_eq!(formatter.format_item(&item).unwrap(), want);
        }
    }

    #[test]
    fn items_as_json() {
        let mut formatter = Formatter::new(true, false, None);
        let a = r#"{"name":"a","database_id":1,"collection_id":446,"collection":"books"}"#;
        let cases = [
            (
                WatchItem::Synced { revision: 9 },
                r#"{"type":"synced","revision":9}"#.to_owned(),
            ),
            (
                events(vec![event(None, Some(alias("a")))]),
                format!(
                    r#"{{"type":"event","revision":7,"change":"created","kind":"alias","before":null,"after":{a}}}"#
                ),
            ),
            (
                events(vec![event(Some(alias("a")), None)]),
                format!(
                    r#"{{"type":"event","revision":7,"change":"dropped","kind":"alias","before":{a},"after":null}}"#
                ),
            ),
            (WatchItem::Reset, r#"{"type":"reset"}"#.to_owned()),
            (
                WatchItem::Compacted { floor: 3 },
                r#"{"type":"compacted","floor":3}"#.to_owned(),
            ),
        ];
        for (item, want) in cases {
            assert_eq!(formatter.format_item(&item).unwrap(), want + "\n");
        }
        let kinds = [
            (
                Some(resource::Kind::Database(v1::Database::default())),
                "\"database_id\":0",
            ),
            (
                Some(resource::Kind::Collection(v1::Collection::default())),
                "\"schema\":{\"fields\":[]",
            ),
            (
                Some(resource::Kind::Partition(v1::Partition::default())),
                "\"partition_id\":0",
            ),
            (
                Some(resource::Kind::Session(v1::Session::default())),
                "\"session_id\":0",
            ),
            (
                Some(resource::Kind::ShardLeadership(v1::ShardLeadership::default())),
                "\"shard\":0",
            ),
            (
                Some(resource::Kind::Load(v1::Load::default())),
                "\"partition_ids\":[]",
            ),
            (
                Some(resource::Kind::Index(v1::IndexInfo::default())),
                "\"index_id\":0",
            ),
            (None, "\"after\":{}"),
        ];
        for (kind, want) in kinds {
            let after = Some(v1::Resource { kind });
            let line = formatter.format_item(&events(vec![event(None, after)])).unwrap();
            assert!(line.contains(want), "{line}");
        }
    }

    #[test]
    fn output_stops_at_the_limit() {
        let mut formatter = Formatter::new(false, false, Some(2));
        assert!(!formatter.is_limit_reached());
        let three = vec![event(None, Some(alias("a"))); 3];
        assert_eq!(formatter.format_item(&events(three)).unwrap().lines().count(), 2);
        assert!(formatter.is_limit_reached());
    }
}
