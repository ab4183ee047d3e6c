//! Tests that a watcher derives the same shard leaders from events as a direct read returns.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::{Epoch, Revision};

use super::harness::{Scenario, nodes};
use super::*;
use crate::command::CloseSession;
use crate::object_id::{QueryReplicaId, WorkerId};
use crate::resource::{Resource, ResourceChange, ResourceKind};
use crate::state::CoordinatorState;
use crate::vector::query::load::Load;
use crate::work::command::{WorkCommand, WorkMove};
use crate::work::item::WorkKind;
use crate::work::leadership::ShardLeadership;

type ShardKey = (u32, QueryReplicaId);

/// A client that reads the state at one revision, and then applies the events after it.
struct Watcher {
    next_revision: Revision,
    leaderships: BTreeMap<(ShardKey, WorkerId), ShardLeadership>,
    live_epochs: BTreeSet<Epoch>,
    load: Option<Load>,
}

impl Watcher {
    fn new(image: &CoordinatorState) -> Self {
        let mut watcher = Self {
            next_revision: image.revision().next(),
            leaderships: BTreeMap::new(),
            live_epochs: BTreeSet::new(),
            load: None,
        };
        for kind in ResourceKind::ALL {
            let all = image.resources(kind);
            all.for_each(|(_, resource)| watcher.apply_event(None, Some(resource)));
        }
        watcher
    }

    fn catch_up(&mut self, image: &CoordinatorState) {
        for change_set in image
            .history(self.next_revision)
            .expect("the history is retained")
        {
            for change in change_set.changes.iter().filter(|change| change.kind().is_some()) {
                self.apply_event(change.resource_before(), change.resource_after());
            }
        }
        self.next_revision = image.revision().next();
    }

    fn apply_event(&mut self, before: Option<Resource>, after: Option<Resource>) {
        let key_of =
            |leadership: &ShardLeadership| ((leadership.shard, leadership.replica), leadership.worker);
        match before {
            Some(Resource::ShardLeadership(leadership)) => {
                remove_existing(&mut self.leaderships, &key_of(&leadership))
            }
            Some(Resource::Session(session)) => assert!(self.live_epochs.remove(&session.epoch)),
            Some(Resource::Load(_)) => self.load = None,
            _ => {}
        }
        match after {
            Some(Resource::ShardLeadership(leadership)) => {
                assert_was_absent(self.leaderships.insert(key_of(&leadership), leadership))
            }
            Some(Resource::Session(session)) => assert!(self.live_epochs.insert(session.epoch)),
            Some(Resource::Load(load)) => self.load = Some(load),
            _ => {}
        }
    }

    /// The live leaders of loaded replicas. While a shard moves, its new leader overrides the old one.
    fn leaders(&self) -> BTreeMap<ShardKey, WorkerId> {
        let is_loaded = |replica| {
            self.load
                .as_ref()
                .is_some_and(|load| load.replica(replica).is_some())
        };
        let mut live: Vec<_> = self.leaderships.values().collect();
        live.retain(|leadership| {
            self.live_epochs.contains(&leadership.epoch) && is_loaded(leadership.replica)
        });
        live.sort_by_key(|leadership| !leadership.is_leaving);
        let leaders = live
            .iter()
            .map(|leadership| ((leadership.shard, leadership.replica), leadership.worker));
        leaders.collect()
    }
}

fn remove_existing(all: &mut BTreeMap<(ShardKey, WorkerId), ShardLeadership>, key: &(ShardKey, WorkerId)) {
    assert!(all.remove(key).is_some(), "deleted an unknown leadership");
}

fn assert_was_absent(before: Option<ShardLeadership>) {
    assert_eq!(before, None, "created a leadership that already exists");
}

fn close(scenario: &mut Scenario, name: &str) {
    let session = nodes(&scenario.image())
        .into_iter()
        .find(|node| node.worker.name == name);
    let session = session.expect("the node has a session");
    let (session, epoch) = (session.id, session.epoch);
    scenario.run(&Command::CloseSession(CloseSession { session, epoch }));
}

/// Moves all shards that one node leads to another, which must not serve another replica.
fn move_away(scenario: &mut Scenario, from: &str, to: &str) {
    let image = scenario.image();
    let id = |name: &str| {
        let node = nodes(&image).into_iter().find(|node| node.worker.name == name);
        node.and_then(|node| node.work_as)
            .expect("the node has a worker id")
    };
    let (from, to) = (id(from), id(to));
    let leadership = image.assignments_of_kind(from, WorkKind::QueryChannel, None);
    let moves: Vec<_> = leadership
        .map(|assignment| WorkMove {
            work: assignment.work,
            from: Some(from),
            to,
        })
        .collect();
    assert!(!moves.is_empty());
    scenario.run(&Command::Work(WorkCommand::Assign { moves }));
}

/// Reclaims the assignments of departed nodes, and assigns them to live ones.
fn take_over(scenario: &mut Scenario) {
    let gone: Vec<_> = scenario
        .image()
        .workers()
        .filter(|worker| worker.session.is_none())
        .collect();
    for worker in gone {
        scenario.run(&Command::Work(WorkCommand::Reclaim { worker: worker.id }));
    }
    scenario.run_until_idle();
}

#[test]
fn watch_events_and_direct_reads_agree_on_the_shard_leaders() {
    let mut scenario = Scenario::new(&[("q1", ""), ("q2", ""), ("q3", "")]);
    scenario.flush("_default", 5);
    let mut watcher = Watcher::new(&scenario.image());
    // Each step has a label, an action, and the expected number of shard leaders afterwards.
    let steps: [(&str, fn(&mut Scenario), usize); 12] = [
        ("load requested", |scenario| _ = scenario.run(&load(2)), 0),
        ("work assigned", Scenario::assign_all, 0),
        ("q1 confirms", |scenario| scenario.report_all(&["q1"]), 2),
        ("all nodes confirm", |scenario| scenario.report_all(&[]), 4),
        ("q1 restarts", |scenario| _ = scenario.run(&open_session("q1")), 2),
        ("q1 confirms again", |scenario| scenario.report_all(&[]), 4),
        (
            "q1's shards start moving to q3",
            |scenario| move_away(scenario, "q1", "q3"),
            4,
        ),
        (
            "q3 confirms the moved shards",
            |scenario| scenario.report_all(&["q3"]),
            4,
        ),
        (
            "q1 releases the moved shards",
            |scenario| scenario.report_all(&["q1"]),
            4,
        ),
        ("q3 stops", |scenario| close(scenario, "q3"), 2),
        ("other nodes take over", take_over, 4),
        ("load released", |scenario| _ = scenario.run(&release(&[])), 0),
    ];
    for (name, step, want) in steps {
        step(&mut scenario);
        let image = scenario.image();
        watcher.catch_up(&image);
        let load = image.load(scenario.books);
        let seen = load.map_or_else(Vec::new, |load| image.shard_leaders(&load));
        let seen: BTreeMap<_, _> = seen
            .into_iter()
            .map(|leader| ((leader.shard, leader.replica), leader.node.worker_or_session_id()))
            .collect();
        assert_eq!(watcher.leaders(), seen, "{name}");
        assert_eq!(seen.len(), want, "{name}");
        let fresh = Watcher::new(&image);
        assert_eq!(fresh.leaderships, watcher.leaderships, "{name}");
        assert_eq!(
            (fresh.live_epochs, fresh.load),
            (watcher.live_epochs.clone(), watcher.load.clone()),
            "{name}"
        );
    }
}
