//! Runs the [account](super::account) against a model of a volume, with seeded random workloads.

use std::ops::RangeInclusive;

use quorate_store::StoreStats;
use quorate_store::limits::{disk_margin, disk_reserve};

use super::account::{DiskAccount, DiskVerdict, Reclaim};

const MIB: u64 = 1 << 20;
const SEEDS: u64 = 200;
/// The model moves in steps of 20 ms.
const STEPS_PER_MEASUREMENT: u64 = 10;
const STEPS: u64 = 3_000;
/// What the guide demands beside two snapshots, including the reserve.
const SMALLEST_EXTRA_BYTES: u64 = 64 * MIB;

struct Random(u64);

impl Random {
    fn between(&mut self, range: RangeInclusive<u64>) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        range.start() + (self.0 >> 24) % (range.end() - range.start() + 1)
    }

    /// Each power of two is equally likely.
    fn magnitude(&mut self, exponents: RangeInclusive<u64>) -> u64 {
        let low = 1 << self.between(exponents);
        self.between(low..=2 * low)
    }
}

#[derive(Debug, Clone, Copy)]
struct Snapshot {
    bytes: u64,
    written: u64,
    /// The log that it replaces.
    covered: u64,
    /// The steps from its end to the purge.
    purge_delay: u64,
}

/// One replica, whose reserve counts as a part of the free space: the store releases and refills it as needed.
#[derive(Debug, Default)]
struct Model {
    volume: u64,
    other_files: u64,
    log: u64,
    snapshot: u64,
    /// An old snapshot that a peer still reads.
    deleted: u64,
    running: Option<Snapshot>,
    data: u64,
    /// What the writes since the last compaction add to a snapshot, and the amount at which clients compact.
    history: u64,
    history_max: u64,
    write_bytes: u64,
    writes_per_step: u64,
    snapshot_bytes_per_step: u64,
    verdict: DiskVerdict,
    log_allowance: u64,
    accepted: u64,
    rejected: u64,
    snapshots: u64,
    least_available: u64,
}

impl Model {
    /// Has the smallest volume that the guide allows.
    fn new(random: &mut Random) -> Self {
        let data = random.magnitude(16..=31);
        let history_max = random.between(0..=data / 2);
        Self {
            volume: 2 * (data + history_max) + SMALLEST_EXTRA_BYTES,
            snapshot: data,
            data,
            history_max,
            write_bytes: random.magnitude(10..=19),
            writes_per_step: random.magnitude(0..=6),
            snapshot_bytes_per_step: random.magnitude(19..=23).max(data / 200),
            least_available: u64::MAX,
            ..Self::default()
        }
    }

    fn available(&self) -> u64 {
        let written = self.running.map_or(0, |running| running.written);
        let used = self.other_files + self.log + self.snapshot + self.deleted + written;
        self.volume.checked_sub(used).expect("the volume is overfull")
    }

    fn measure(&mut self) {
        let reserve_bytes = disk_reserve(self.volume).min(self.available());
        let account = DiskAccount {
            store: StoreStats {
                volume_bytes: self.volume,
                free_bytes: self.available() - reserve_bytes,
                reserve_bytes,
                log_allocated_bytes: self.log,
                snapshot_bytes: self.snapshot,
                unfinished_snapshot_bytes: self.running.map_or(0, |running| running.written),
                deleted_snapshot_bytes: self.deleted,
                ..StoreStats::default()
            },
            next_snapshot: self.data + self.history,
            running_snapshot: self.running.map_or(0, |running| running.bytes),
        };
        let reclaim = self.running.map_or(Reclaim::Possible, |_| Reclaim::Running);
        let plan = account.plan(self.verdict, reclaim);
        (self.verdict, self.log_allowance) = (plan.verdict, plan.log_allowance);
        if plan.ends_transfers {
            self.deleted = 0;
        }
        if plan.reclaims {
            self.snapshots += 1;
            self.running = Some(Snapshot {
                bytes: account.next_snapshot,
                written: 0,
                covered: self.log,
                purge_delay: self.snapshots % 30,
            });
        }
    }

    /// Each write replaces a value, or else adds one. Either way, a snapshot then holds two more copies.
    fn write(&mut self, adds_data: bool) {
        for _ in 0..self.writes_per_step {
            if self.verdict.is_short {
                self.rejected += 1;
            } else if self.log_allowance > 0 {
                self.log_allowance = self.log_allowance.saturating_sub(self.write_bytes);
                self.log += self.write_bytes;
                self.accepted += 1;
                self.data += if adds_data { self.write_bytes } else { 0 };
                self.history += if adds_data {
                    self.write_bytes
                } else {
                    2 * self.write_bytes
                };
                if self.history > self.history_max {
                    self.history = 0;
                }
            }
        }
    }

    fn continue_snapshot(&mut self, random: &mut Random) {
        let Some(running) = &mut self.running else {
            return;
        };
        if running.written < running.bytes {
            running.written = running.bytes.min(running.written + self.snapshot_bytes_per_step);
        } else if running.bytes > 0 {
            if random.between(0..=3) == 0 {
                self.deleted += self.snapshot;
            }
            self.snapshot = running.bytes;
            (running.bytes, running.written) = (0, 0);
        } else if running.purge_delay > 0 {
            running.purge_delay -= 1;
        } else {
            self.log -= running.covered;
            self.running = None;
            self.verdict = self.verdict.after_reclaim();
        }
    }

    fn run(&mut self, random: &mut Random, adds_data: bool) {
        for step in 0..STEPS {
            if step % STEPS_PER_MEASUREMENT == 0 {
                self.measure();
            }
            self.write(adds_data);
            self.continue_snapshot(random);
            self.least_available = self.least_available.min(self.available());
        }
    }

    fn rest(&mut self, random: &mut Random) {
        let writes_per_step = std::mem::take(&mut self.writes_per_step);
        self.run(random, false);
        self.writes_per_step = writes_per_step;
    }

    /// Deletes the share of the data that the warning names, and compacts.
    fn follow_advice(&mut self) -> Option<()> {
        let warning = self.verdict.warning()?;
        let percent: u64 = warning
            .split_once("at least ")?
            .1
            .split_once('%')?
            .0
            .parse()
            .ok()?;
        // A snapshot is never empty.
        self.data = ((self.data + self.history) * (100 - percent) / 100).max(1);
        self.history = 0;
        Some(())
    }
}

fn for_each_seed(test: impl Fn(u64, &mut Model, &mut Random)) {
    for seed in 0..SEEDS {
        let mut random = Random(seed);
        test(seed, &mut Model::new(&mut random), &mut random);
    }
}

#[test]
fn constant_data_is_never_rejected_on_the_smallest_volume() {
    for_each_seed(|seed, model, random| {
        for _ in 0..2 {
            let before = model.accepted;
            model.run(random, false);
            assert!(model.accepted > before + 10, "seed {seed}: {model:?}");
        }
        assert_eq!(model.rejected, 0, "seed {seed}: {model:?}");
        let left_for_the_log = disk_margin(model.volume);
        assert!(
            model.least_available >= left_for_the_log,
            "seed {seed}: {model:?}"
        );

        model.rest(random);
        let snapshots = model.snapshots;
        model.rest(random);
        assert_eq!(model.snapshots, snapshots, "seed {seed} never rests: {model:?}");
    });
}

#[test]
fn a_large_volume_delays_no_write() {
    for_each_seed(|seed, model, random| {
        let writes = STEPS * model.writes_per_step;
        model.volume = 4 * writes * model.write_bytes + 10 * model.data + 300 * MIB;
        model.run(random, false);
        assert_eq!(
            (model.accepted, model.snapshots),
            (writes, 0),
            "seed {seed}: {model:?}"
        );
        assert_eq!(model.verdict.warning(), None, "seed {seed}");
    });
}

#[test]
fn growing_data_is_rejected_in_time_and_the_advice_helps() {
    for_each_seed(|seed, model, random| {
        model.write_bytes = model.write_bytes.max(MIB / 2);
        while model.rejected == 0 {
            model.run(random, true);
        }
        model.rest(random);
        let next_snapshot = model.data + model.history;
        assert!(
            2 * next_snapshot + SMALLEST_EXTRA_BYTES > model.volume,
            "seed {seed}: {model:?}"
        );
        assert!(model.follow_advice().is_some(), "seed {seed}: {model:?}");
        model.rest(random);
        assert!(!model.verdict.is_short, "seed {seed}: {model:?}");
    });
}

#[test]
fn a_snapshot_that_cannot_fit_waits_for_room_or_a_deletion() {
    for_each_seed(|seed, model, random| {
        (model.data, model.history_max) = (model.data + 100 * MIB, 0);
        model.volume += 200 * MIB;
        model.snapshot = model.data;
        model.log = random.between(0..=16 * MIB);
        let free = random.between(0..=model.data - 20 * MIB);
        model.other_files = model.available() - disk_reserve(model.volume) - free;
        model.rest(random);
        assert!(
            model.verdict.is_short && model.snapshots == 0,
            "seed {seed}: {model:?}"
        );

        match seed % 2 {
            0 => model.other_files = 0,
            _ => assert!(model.follow_advice().is_some(), "seed {seed}: {model:?}"),
        }
        model.run(random, false);
        assert_eq!(model.rejected, 0, "seed {seed}: {model:?}");
    });
}
