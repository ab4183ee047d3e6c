//! What must hold in the end. The checks know the true faults, and use none of the planner's rules.

use std::collections::{BTreeMap, BTreeSet};

use quorate_coordinator::{CollectionId, QueryReplica, WorkItemId, WorkKind, WorkState};

use super::world::World;
use crate::{PlannerState, explain};

fn explanation(world: &World, work: WorkItemId) -> String {
    let explained = explain(&world.cluster.image(), world.cluster.now(), &[work]);
    format!("{work}: {}", explained[0].sentences.join(" "))
}

/// Whether there are enough healthy workers for an item, and for the other replicas in its resource group.
fn could_be_held(world: &World, work: WorkItemId) -> bool {
    let image = world.cluster.image();
    let healthy = world.nodes.iter().filter(|(_, node)| node.fault.is_none());
    let workers = healthy
        .filter_map(|(name, _)| world.worker(name))
        .filter(|worker| worker.accepts(work.kind()));
    if work.kind().is_exclusive() {
        return workers.count() > 0;
    }
    let replicas = image
        .load(work.collection())
        .map_or_else(Vec::new, |load| load.replicas);
    let Some(replica) = replicas.iter().find(|replica| replica.id.0 == work.scope()) else {
        return true;
    };
    let group = &replica.resource_group;
    let nodes: Vec<_> = workers
        .filter(|worker| image.resource_group_of(worker.id).as_ref() == Some(group))
        .collect();
    // A replica of another group keeps a node until it has somewhere to go.
    let needs_node = |replica: &&QueryReplica| {
        replica.resource_group == *group
            || nodes
                .iter()
                .any(|node| image.replica_served_by(node.id, work.collection()) == Some(replica.id))
    };
    nodes.len() >= replicas.iter().filter(needs_node).count()
}

/// All sound work that could be is built or served, and has left the draining workers.
pub(super) fn all_is_held(world: &World) -> Result<(), String> {
    let image = world.cluster.image();
    if image.jobs().next().is_some() {
        return Err("a job is running".to_owned());
    }
    for (work, state) in world.items() {
        let mut workers = [state.holder, state.next, state.former].into_iter().flatten();
        let is_draining = workers.any(|id| image.worker(id).is_some_and(|worker| worker.draining));
        if (is_draining || !world.is_served(work))
            && world.defect(work).is_none()
            && could_be_held(world, work)
        {
            return Err(format!("{work} is not held"));
        }
    }
    Ok(())
}

pub(super) fn assert_no_false_verdict(world: &World) {
    let image = world.cluster.image();
    for item in image.set_aside_work() {
        assert!(
            world.defect(item.work).is_some(),
            "sound work is set aside: {item:?}\n{}",
            world.describe()
        );
    }
    for (_, faults) in image
        .worker_faults(world.cluster.now())
        .filter(|(_, faults)| faults.sick)
    {
        assert!(
            world.nodes[&faults.name].fault.is_some(),
            "a healthy worker is blamed: {faults:?}\n{}",
            world.describe()
        );
    }
}

/// Runs until nothing has moved for longer than any retry delay, and checks that no move is still promised.
pub(super) fn settle(world: &mut World) {
    let (mut moves, mut moved_at) = (world.moves, world.elapsed_ms);
    world.within(1_800, |world| {
        let (image, now) = (world.cluster.image(), world.cluster.now());
        // The time does not count while an item, or a worker that follows a crashed one, has yet to last.
        let proof_ms = image.departed_workers(now).map(|faults| faults.proof_ms).max();
        let mut starts = image
            .workers()
            .filter_map(|worker| worker.progress?.first_success_at);
        let is_on_trial = |work, item: &WorkState| {
            let run = item
                .retry
                .and(item.holder)
                .and_then(|id| image.assignment(id, work));
            run.is_some_and(|run| now.0 < run.ready_at.0 + 90_000)
        };
        let is_waiting = (image.next_review_at().is_some()
            && world.items().iter().any(|(work, item)| is_on_trial(*work, item)))
            || starts.any(|at| now.0 < at.0 + proof_ms.unwrap_or(0))
            || image
                .worker_faults(now)
                .any(|(_, faults)| faults.retry_at() > now || image.proven_at(&faults).is_some())
            || image
                .workers()
                .any(|worker| worker.progress.is_some_and(|progress| progress.pending > 0));
        if std::mem::replace(&mut moves, world.moves) != world.moves || is_waiting {
            moved_at = world.elapsed_ms;
        }
        if world.elapsed_ms < moved_at + 70_000 {
            return Err("moves do not stop".to_owned());
        }
        all_is_held(world)
    });
    for (work, state) in world.items() {
        let text = explanation(world, work);
        let is_reviewed = world.cluster.image().next_review_at().is_some();
        assert!(
            !world.is_served(work) || state.failing_since.is_none() || is_reviewed,
            "a lasting run counts as failing for ever: {text}"
        );
        let promises = ["will move", "would get it", "will be re", "is moving"];
        assert!(
            !promises.iter().any(|promise| text.contains(promise)),
            "a false promise: {text}\n{}",
            world.describe()
        );
    }
    world.cluster.state = PlannerState::default();
    world.run(5, |world| {
        assert_eq!(
            world.moves,
            moves,
            "a new leader moves work\n{}",
            world.describe()
        )
    });
}

/// Measures of a placement. Less is better.
#[derive(Debug, Default)]
struct Flaws {
    unserved: usize,
    in_wrong_group: usize,
    /// The groups that serve a replica for which there are too few nodes.
    short_groups: BTreeSet<String>,
    /// The pairs of a zone and a collection in which the zone serves several replicas, although there are enough.
    shared_zones: usize,
    shared_data_nodes: usize,
    /// The number of items on the fullest worker of each kind and group. All segments weigh the same.
    fullest: BTreeMap<(WorkKind, String), usize>,
    /// The nodes of each query replica, by group, collection and replica.
    nodes: BTreeMap<(String, CollectionId, u64), BTreeSet<String>>,
    /// The number of items of each kind in each replica.
    items: BTreeMap<(WorkKind, u64), usize>,
}

impl Flaws {
    /// The load that some node must have, however the items are placed within their replicas.
    ///
    /// The nodes are divided for each collection alone, so in any placement, fresh or not, small replicas of
    /// different collections may share their nodes. A replica that is smaller than all of its collection in the
    /// `fresh` placement is no such excuse.
    fn forced_load(&self, fresh: &Self, (kind, group): &(WorkKind, String)) -> usize {
        let mut replicas: Vec<_> = self.nodes.iter().collect();
        replicas.retain(|(key, nodes)| {
            key.0 == *group
                && fresh.nodes.iter().any(|(other, theirs)| {
                    (&other.0, other.1) == (group, key.1) && theirs.len() <= nodes.len()
                })
        });
        let load = |chosen: usize| {
            let chosen = replicas
                .iter()
                .enumerate()
                .filter(|(index, _)| chosen >> index & 1 == 1);
            let items: usize = chosen
                .clone()
                .filter_map(|(_, (key, _))| self.items.get(&(*kind, key.2)))
                .sum();
            let nodes: BTreeSet<_> = chosen.flat_map(|(_, (_, nodes))| *nodes).collect();
            items.div_ceil(nodes.len())
        };
        (1..1 << replicas.len()).map(load).max().unwrap_or(0)
    }
}

fn flaws(world: &World) -> Flaws {
    let (image, mut flaws) = (world.cluster.image(), Flaws::default());
    let group_of = |name: &str| {
        image
            .resource_group_of(world.cluster.worker_ids[name])
            .unwrap_or_default()
    };
    let mut replicas_in_zone: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let (mut counts, mut data_nodes) = (BTreeMap::new(), BTreeSet::new());
    for (work, _) in world.items() {
        let Some(name) = world.cluster.holder(work).filter(|_| world.is_served(work)) else {
            flaws.unserved += 1;
            continue;
        };
        let (collection, replica, _) = work.parts();
        let group = group_of(name);
        let count = counts.entry((work.kind(), name)).or_insert(0);
        *count += usize::from(could_be_held(world, work));
        let fullest = flaws.fullest.entry((work.kind(), group.clone())).or_default();
        *fullest = (*fullest).max(*count);
        if work.kind() == WorkKind::DataChannel {
            flaws.shared_data_nodes += usize::from(!data_nodes.insert((collection, name)));
        } else if could_be_held(world, work) {
            flaws
                .nodes
                .entry((group.clone(), collection, replica))
                .or_default()
                .insert(name.to_owned());
            *flaws.items.entry((work.kind(), replica)).or_default() += 1;
            let mut replicas = image.load(collection).expect("it is loaded").replicas;
            replicas.retain(|replica| replica.resource_group == group);
            flaws.in_wrong_group += usize::from(!replicas.iter().any(|known| known.id.0 == replica));
            let peers = world
                .nodes
                .iter()
                .filter(|(peer, _)| peer.starts_with('q') && group_of(peer) == group);
            let zones: Vec<_> = peers.map(|(_, node)| node.zone).collect();
            let distinct: BTreeSet<_> = zones.iter().collect();
            // A replica in a very small zone borrows nodes, and may or may not use them.
            let largest = distinct
                .iter()
                .map(|zone| zones.iter().filter(|other| other == zone).count())
                .max();
            if distinct.len() >= replicas.len() && largest < Some(5) {
                replicas_in_zone
                    .entry((collection, group, world.nodes[name].zone))
                    .or_default()
                    .insert(replica);
            }
        } else {
            flaws.short_groups.insert(group);
        }
    }
    flaws.shared_zones = replicas_in_zone
        .values()
        .filter(|replicas| replicas.len() > 1)
        .count();
    flaws
}

/// Takes all work from the workers, places it again, and compares the two placements.
pub(super) fn assert_as_good_as_fresh(world: &mut World, has_enough_nodes: bool) {
    let is_served = |(work, _): &(WorkItemId, _)| work.kind().is_exclusive() || world.is_served(*work);
    assert!(
        !has_enough_nodes || world.items().iter().all(is_served),
        "{}",
        world.describe()
    );
    let (old, before) = (flaws(world), world.describe());
    for name in world.names() {
        world.kill(&name, 1_000);
        world.node(&name).item_ms = 0;
    }
    settle(world);
    let fresh = flaws(world);
    let details = format!("{old:?}\n{fresh:?}\n{before}\n{}", world.describe());
    assert!(old.unserved <= fresh.unserved, "less is served: {details}");
    assert_eq!(old.in_wrong_group, 0, "{details}");
    assert!(!has_enough_nodes || old.short_groups.is_empty(), "{details}");
    // A replica whose group has too few nodes is still served where it was. A fresh placement does not serve it,
    // and so has less load there.
    let serves_more = old.unserved < fresh.unserved;
    assert!(
        serves_more || old.shared_zones <= fresh.shared_zones,
        "zones are mixed: {details}"
    );
    assert!(
        old.shared_data_nodes <= fresh.shared_data_nodes,
        "channels are crowded: {details}"
    );
    let image = world.cluster.image();
    let divided = image
        .loads_after(0.into())
        .filter(|load| load.replicas.len() > 1)
        .count();
    for (key, most) in &fresh.fullest {
        if serves_more && !key.0.is_exclusive() && old.short_groups.contains(&key.1) {
            continue;
        }
        let most = if divided > 1 {
            old.forced_load(&fresh, key).max(*most)
        } else {
            *most
        };
        assert!(
            old.fullest
                .get(key)
                .is_none_or(|old| *old <= most + 1 + most / 10),
            "the load is uneven: {details}"
        );
    }
}
