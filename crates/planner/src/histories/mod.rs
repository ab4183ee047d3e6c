//! Runs the planner and the state machine through seeded random histories of faults.
//!
//! `QUORATE_HISTORIES=0..1000` selects the seeds. The default is the first ten.

mod build_trials;
mod checks;
mod deadlines;
mod repaired;
mod retries;
mod scenarios;
mod world;

use std::ops::Range;

use quorate_coordinator::{Fault, QueryCommand, TransferNode, WorkCommand, WorkItemId, WorkKind};

use crate::PlannerState;
use crate::fixture::TestCluster;
use world::{Node, World};

const COLLECTIONS: [&str; 2] = ["a", "b"];
const ZONES: [&str; 3] = ["x", "y", "z"];
const GROUPS: [&str; 2] = ["", "other"];
const DAY_MS: u64 = 86_400_000;

struct History {
    world: World,
    random: u64,
    zones: usize,
    /// Whether each worker is either healthy or broken for life, so that every verdict can be checked.
    has_fixed_faults: bool,
    /// Whether every replica gets a node in the end, so that the comparison with a fresh placement skips nothing.
    ends_with_enough_nodes: bool,
}

impl History {
    /// SplitMix64.
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    fn pick<T: Clone>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())].clone()
    }

    fn new(seed: u64) -> Self {
        let mut history = Self {
            world: World::new(TestCluster::new()),
            random: seed,
            zones: 1 + seed as usize % ZONES.len(),
            has_fixed_faults: seed.is_multiple_of(2),
            ends_with_enough_nodes: seed % 4 < 2,
        };
        let name = "other".to_owned();
        history
            .world
            .cluster
            .apply(&QueryCommand::CreateResourceGroup { name }.into());
        for kind in "diqqq".chars() {
            history.join(kind, None);
        }
        for name in COLLECTIONS {
            let shards = history.pick(&[1, 2, 3]);
            let collection = history.world.cluster.create_collection(name, shards);
            history.world.collections.push(collection);
            history.load(name);
        }
        history.world.cluster.create_index();
        history.world.within(60, checks::all_is_held);
        for _ in 0..8 {
            history.flush(None);
        }
        history
    }

    fn join(&mut self, kind: char, fault: Option<Fault>) -> String {
        let reports_progress = self.pick(&[false, true]);
        // Longer than the deadline of any load. The first workers must be quick, to set the history up.
        let may_be_slow = reports_progress && fault.is_none() && !self.world.collections.is_empty();
        let node = Node {
            reports_progress,
            zone: self.pick(&ZONES[..self.zones]),
            fault,
            hangs_in_release: self.pick(&[false, true]),
            item_ms: self.pick(&[0, 0, if may_be_slow { 45_000 } else { 0 }, 500, 7_000]),
            restart_ms: self.pick(&[0, 3_000]),
            ..Node::default()
        };
        let name = format!("{kind}{}", self.world.cluster.worker_ids.len());
        self.world.join(&name, node);
        name
    }

    fn load(&mut self, collection: &str) {
        let groups: Vec<_> = (0..=self.below(3))
            .map(|_| self.pick(&["", "", "", "other"]))
            .collect();
        self.world.cluster.load(collection, groups.len() as u32, &groups);
    }

    fn flush(&mut self, defect: Option<Fault>) {
        let collection = self.pick(&self.world.collections.clone());
        if self
            .world
            .is_served(WorkItemId::DataChannel { collection, shard: 0 })
        {
            let segment = self.world.cluster.flush(collection, 5_000);
            self.world
                .bad_segments
                .extend(defect.map(|defect| (segment, defect)));
        }
    }

    fn event(&mut self) {
        let name = self.pick(&self.world.names());
        let (fault, kind) = (self.pick(Fault::ALL), self.pick(&['d', 'i', 'q', 'q']));
        let is_live = self.world.worker(&name).is_some();
        match self.below(if self.has_fixed_faults { 14 } else { 20 }) {
            0..=2 => drop(self.join(kind, None)),
            3 | 4 => drop(self.join(kind, Some(fault))),
            5 if self.world.nodes.len() > 3 => self.world.remove(&name),
            6 if is_live => self.world.cluster.drain(&name),
            7 => {
                let collection = self.pick(&COLLECTIONS);
                self.load(collection);
            }
            8 if is_live && name.starts_with('q') => {
                let resource_group = self.pick(&GROUPS).to_owned();
                self.world.cluster.apply(
                    &QueryCommand::TransferNode(TransferNode {
                        node: name,
                        resource_group,
                    })
                    .into(),
                );
            }
            9 => self.world.cluster.state = PlannerState::default(),
            10 => self.world.wall_ms = self.world.wall_ms - DAY_MS + self.pick(&[0, 2 * DAY_MS]),
            11 if self.below(2) == 0 => self.flush(Some(fault)),
            14 => self.world.node(&name).fault = Some(fault),
            15 => self.world.node(&name).fault = None,
            16 => self.world.outage = self.world.outage.xor(Some(fault)),
            17 => self.world.crash(&name),
            18 => {
                self.world.node(&name).zone = self.pick(&ZONES);
                self.world.restart(&name);
            }
            19 => {
                for other in self.world.names() {
                    if self.world.nodes[&other].zone == self.world.nodes[&name].zone {
                        self.world.kill(&other, 20_000);
                    }
                }
            }
            _ => self.flush(None),
        }
    }

    fn run(mut self) {
        let watch = if self.has_fixed_faults {
            checks::assert_no_false_verdict
        } else {
            |_: &World| ()
        };
        for _ in 0..20 {
            self.event();
            let seconds = self.pick(&[0, 1, 1, 3, 10, 40]);
            self.world.run(seconds, watch);
        }
        // Sick workers and bad work remain, and must not hold up the rest.
        let world = &mut self.world;
        world.outage = None;
        world.within(1_800, |world| {
            watch(world);
            checks::all_is_held(world)
        });
        world.cluster.image().audit().expect("the state is consistent");

        world.nodes.values_mut().for_each(|node| node.fault = None);
        world.bad_segments.clear();
        world
            .cluster
            .apply(&WorkCommand::Retry { collection: None }.into());
        checks::settle(world);
        for name in world.names() {
            if world.worker(&name).is_some_and(|worker| worker.draining) {
                world.restart(&name);
            }
        }
        if self.ends_with_enough_nodes {
            self.add_missing_query_nodes();
        }
        checks::settle(&mut self.world);
        checks::assert_as_good_as_fresh(&mut self.world, self.ends_with_enough_nodes);
    }

    fn add_missing_query_nodes(&mut self) {
        for load in self.world.cluster.image().loads_after(0.into()) {
            let groups = || load.replicas.iter().map(|replica| &replica.resource_group);
            for group in groups() {
                let image = self.world.cluster.image();
                let nodes = image.workers().filter(|worker| {
                    worker.accepts(WorkKind::QuerySegment)
                        && image.resource_group_of(worker.id).as_ref() == Some(group)
                });
                if nodes.count() < groups().filter(|other| *other == group).count() {
                    let (node, resource_group) = (self.join('q', None), group.clone());
                    let transfer = QueryCommand::TransferNode(TransferNode { node, resource_group });
                    self.world.cluster.apply(&transfer.into());
                }
            }
        }
    }
}

/// The seed and the message of each history that fails.
fn failures(seeds: Range<u64>) -> impl Iterator<Item = (u64, String)> {
    seeds.filter_map(|seed| {
        let panic = std::panic::catch_unwind(|| History::new(seed).run()).err()?;
        eprintln!("that was seed {seed}");
        Some((seed, panic.downcast_ref::<String>().cloned().unwrap_or_default()))
    })
}

#[test]
fn random_histories_end_well() {
    let seeds = std::env::var_os("QUORATE_HISTORIES").map_or(0..10, |text| {
        let (first, end) = text
            .to_str()
            .and_then(|text| text.split_once(".."))
            .expect("a range of seeds");
        first.parse().expect("a seed")..end.parse().expect("a seed")
    });
    assert!(!seeds.is_empty(), "QUORATE_HISTORIES selects no seed");
    let failed: Vec<_> = failures(seeds).map(|(seed, _)| seed).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn histories_that_once_failed_end_well() {
    for seed in [
        50, 66, 112, 160, 203, 280, 363, 404, 432, 713, 755, 826, 934, 1114, 1243, 1522, 1679, 1948, 35587,
        35648, 35650, 501048,
    ] {
        History::new(seed).run();
    }
}

quorate_types::if_bugs_are_planted! {
    #[test]
    fn bugs_in_blame_placement_and_time_would_be_noticed() {
        use quorate_types::sabotage::{Bug, with_bug};
        for (bug, symptom) in [
            (Bug::WorkBlamedForWorker, "sound work is set aside"),
            (Bug::ZonesStayMixed, "zones are mixed"),
            (Bug::LogTimeFollowsWallClock, "it will be retried in"),
        ] {
            let is_found = with_bug(bug, || failures(0..300).any(|(_, message)| message.contains(symptom)));
            assert!(is_found, "{bug:?}");
        }
    }
}
