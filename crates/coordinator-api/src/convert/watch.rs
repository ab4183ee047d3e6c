//! Validates watch requests, and converts changes of the coordinator's state to watch events.

use std::collections::BTreeSet;

use quorate_api::v1;
use quorate_coordinator::{Resource, ResourceChange, ResourceKind};
use quorate_machine::StateImage;
use quorate_state::ChangeSet;
use quorate_types::Revision;

use super::proto::{IntoProto, ProtoEnum, proto_enums};
use super::{Malformed, check_count};

proto_enums! {
    ResourceKind <=> v1::ResourceKind {
        Database, Collection, Partition, Alias, Session, ShardLeadership, Load, Index,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchStart {
    /// Sends the current state first, and then the later changes.
    InitialState,
    NextChange,
    /// Starts with the changes of this revision.
    At(Revision),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WatchOptions {
    pub(crate) start: WatchStart,
    /// The kinds to watch. Never empty.
    pub(crate) kinds: BTreeSet<ResourceKind>,
    /// The request's `tell_revision`: send a message on reaching this revision, even if there are no events.
    pub(crate) notify_at: Option<Revision>,
}

pub(crate) fn watch_options(request: &v1::WatchRequest) -> Result<WatchOptions, Malformed> {
    let start = match (request.with_state, request.from_revision) {
        (true, 0) => WatchStart::InitialState,
        (true, _) => {
            return Err(Malformed::new(
                "with_state",
                "cannot be combined with from_revision; choose one",
            ));
        }
        (false, 0) => WatchStart::NextChange,
        (false, from) => WatchStart::At(Revision(from)),
    };
    check_count("kinds", request.kinds.len(), ResourceKind::ALL.len())?;
    let mut kinds = BTreeSet::new();
    for (index, number) in request.kinds.iter().enumerate() {
        kinds.insert(ResourceKind::required(&format!("kinds[{index}]"), *number)?);
    }
    if kinds.is_empty() {
        kinds.extend(ResourceKind::ALL);
    }
    let notify_at = (request.tell_revision != 0).then_some(Revision(request.tell_revision));
    Ok(WatchOptions {
        start,
        kinds,
        notify_at,
    })
}

/// The events of a change set that the watch selects. A stored record has internal fields besides the
/// resource that clients see, so a change to only those fields yields no event.
pub(crate) fn events<'a>(
    set: &'a ChangeSet,
    options: &'a WatchOptions,
) -> impl Iterator<Item = v1::Event> + use<'a> {
    set.changes.iter().filter_map(|change| {
        let kind = change.kind().filter(|kind| options.kinds.contains(kind))?;
        let (before, after) = (change.resource_before(), change.resource_after());
        (before != after).then(|| v1::Event {
            kind: kind.into_proto(),
            revision: set.revision.0,
            after: after.map(resource),
            before: before.map(resource),
        })
    })
}

/// An event of a watch's initial state, for an object that exists in `image`.
pub(crate) fn initial_event(object: Resource, image: &StateImage) -> v1::Event {
    v1::Event {
        kind: object.kind().into_proto(),
        revision: image.revision().0,
        after: Some(resource(object)),
        before: None,
    }
}

fn resource(resource: Resource) -> v1::Resource {
    use v1::resource::Kind;
    let kind = match resource {
        Resource::Database(database) => Kind::Database(database.into_proto()),
        Resource::Collection(collection) => Kind::Collection(collection.into_proto()),
        Resource::Partition(partition) => Kind::Partition(partition.into_proto()),
        Resource::Alias(alias) => Kind::Alias(alias.into_proto()),
        Resource::Session(session) => Kind::Session(session.into_proto()),
        Resource::ShardLeadership(leadership) => Kind::ShardLeadership(leadership.into_proto()),
        Resource::Load(load) => Kind::Load(load.into_proto()),
        Resource::Index(index) => Kind::Index(index.into_proto()),
    };
    v1::Resource { kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{CreateDatabase, DropDatabase};
    use quorate_machine::{Command, Machine};
    use quorate_types::Index;

    use super::*;

    #[test]
    fn start_and_kinds_are_validated() {
        let request = |from_revision, with_state, kinds: &[i32]| v1::WatchRequest {
            from_revision,
            with_state,
            kinds: kinds.to_vec(),
            ..Default::default()
        };
        let all = ResourceKind::ALL.to_vec();
        let cases: Vec<(v1::WatchRequest, Result<(WatchStart, Vec<ResourceKind>), &str>)> = vec![
            (request(0, false, &[]), Ok((WatchStart::NextChange, all.clone()))),
            (
                request(7, false, &[]),
                Ok((WatchStart::At(Revision(7)), all.clone())),
            ),
            (request(0, true, &[]), Ok((WatchStart::InitialState, all))),
            (
                request(0, true, &[5, 2, 2]),
                Ok((
                    WatchStart::InitialState,
                    vec![ResourceKind::Collection, ResourceKind::Session],
                )),
            ),
            (request(7, true, &[]), Err("with_state")),
            (request(0, false, &[1, 0]), Err("kinds[1]")),
            (request(0, false, &[1, 2, 9]), Err("kinds[2]")),
            (request(0, false, &[-1]), Err("kinds[0]")),
            (request(0, false, &[1; 9]), Err("kinds")),
        ];
        for (request, want) in cases {
            let got =
                watch_options(&request).map(|options| (options.start, options.kinds.into_iter().collect()));
            assert_eq!(
                got.map_err(|m| m.field),
                want.map_err(str::to_owned),
                "{request:?}"
            );
        }
    }

    #[test]
    fn only_resource_changes_become_events_with_before_and_after() {
        let mut machine = Machine::genesis();
        let name = "books".to_owned();
        let commands = [
            Command::from(CreateDatabase {
                name: name.clone(),
                ..Default::default()
            }),
            Command::from(DropDatabase { name }),
        ];
        let mut has_before_and_after = Vec::new();
        for (index, command) in commands.iter().enumerate() {
            let applied = machine
                .apply(Index(index as u64), &command.encode(1, None))
                .expect("applied");
            let set = applied.change_set.expect("a change");
            let all = watch_options(&v1::WatchRequest::default()).expect("well-formed");
            let got: Vec<v1::Event> = events(&set, &all).collect();
            assert_eq!(
                got.len(),
                1,
                "the database yields an event, but its name index does not"
            );
            assert_eq!(
                (got[0].revision, got[0].kind()),
                (set.revision.0, v1::ResourceKind::Database)
            );
            has_before_and_after.push((got[0].before.is_some(), got[0].after.is_some()));

            let others = v1::WatchRequest {
                kinds: vec![v1::ResourceKind::Collection.into()],
                ..Default::default()
            };
            let others = watch_options(&others).expect("well-formed");
            assert_eq!(events(&set, &others).count(), 0);
        }
        assert_eq!(has_before_and_after, [(false, true), (true, false)]);

        let image = machine.image();
        let states: Vec<v1::Event> = image
            .resources(ResourceKind::Database)
            .map(|(_, resource)| initial_event(resource, &image))
            .collect();
        assert_eq!(states.len(), 1);
        assert_eq!(
            (states[0].revision, states[0].before.is_none()),
            (image.revision().0, true)
        );
    }
}
