//! Compares random histories with a naive model, with reopening and crashes at random points.
//!
//! A crash may lose only unacknowledged writes. The state afterwards must be the result of some prefix of the
//! calls that includes the last acknowledged one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::support::{Storage, entry_of, pos, read_all, records, vote, write_snapshot};
use proptest::prelude::*;
use quorate_store::{Entry, LogState, Store, WriteCallback};
use quorate_types::Position;

#[derive(Debug, Clone)]
enum Step {
    /// Append `count` entries, optionally in a new term.
    Append {
        count: u64,
        new_term: bool,
    },
    /// Truncate up to `back` uncommitted entries from the end.
    Truncate {
        back: u64,
    },
    Vote {
        committed: bool,
    },
    /// Commit all but the last `back` entries.
    Commit {
        back: u64,
    },
    /// Take a snapshot, and purge up to the commit position.
    Purge,
    /// Install a leader's snapshot that ends `beyond` entries after the log.
    Install {
        beyond: u64,
        older_term: bool,
    },
    WaitUntilDurable,
    Reopen,
    Crash {
        in_flight: bool,
    },
}

fn steps(with_crashes: bool) -> impl Strategy<Value = Vec<Step>> {
    let crashes = if with_crashes { 3 } else { 0 };
    let step = prop_oneof![
        8 => (1..8_u64, any::<bool>()).prop_map(|(count, new_term)| Step::Append { count, new_term }),
        2 => (1..9_u64).prop_map(|back| Step::Truncate { back }),
        2 => any::<bool>().prop_map(|committed| Step::Vote { committed }),
        3 => (0..5_u64).prop_map(|back| Step::Commit { back }),
        1 => Just(Step::Purge),
        1 => (1..9_u64, any::<bool>()).prop_map(|(beyond, older_term)| Step::Install { beyond, older_term }),
        2 => Just(Step::WaitUntilDurable),
        1 => Just(Step::Reopen),
        crashes => any::<bool>().prop_map(|in_flight| Step::Crash { in_flight }),
    ];
    prop::collection::vec(step, 1..40)
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    state: LogState,
    entries: Vec<Entry>,
}

impl Model {
    fn truncate_after(&mut self, keep: Option<Position>) {
        let kept = |entry: &Entry| Some(entry.position.index) <= keep.map(|keep| keep.index);
        self.entries.retain(kept);
        self.state.last = keep;
    }

    fn purge_upto(&mut self, upto: Position) {
        if self.state.last < Some(upto) || self.state.last.map(|last| last.index) < Some(upto.index) {
            self.entries.clear();
            self.state.last = Some(upto);
        }
        self.entries.retain(|entry| entry.position.index > upto.index);
        self.state.purged = Some(upto);
    }

    /// The position `back` entries before the end, but not before the committed or purged position.
    fn before_end(&self, back: u64) -> Option<Position> {
        let earliest = self.state.committed.max(self.state.purged);
        let keep = self.entries.len().saturating_sub(usize::try_from(back).unwrap());
        let position = keep.checked_sub(1).map(|last| self.entries[last].position);
        position.or(self.state.purged).max(earliest)
    }
}

/// One run: the store, the model after every call, and how many calls were acknowledged.
struct Run {
    storage: Storage,
    store: Arc<dyn Store>,
    history: Vec<Model>,
    acknowledged: Arc<AtomicUsize>,
    term: u64,
}

impl Run {
    async fn start(storage: Storage) -> Self {
        let store = storage.open().await;
        Self {
            storage,
            store,
            history: vec![Model::default()],
            acknowledged: Arc::default(),
            term: 1,
        }
    }

    fn model(&self) -> Model {
        self.history.last().unwrap().clone()
    }

    /// Makes a call, and records the model after it. Its callback must run in call order.
    fn call(&mut self, model: Model, call: impl FnOnce(&dyn Store, WriteCallback)) {
        self.history.push(model);
        let (number, acknowledged) = (self.history.len() - 1, Arc::clone(&self.acknowledged));
        let done: WriteCallback = Box::new(move |result| {
            result.unwrap();
            assert_eq!(acknowledged.swap(number, Ordering::SeqCst), number - 1);
        });
        call(self.store.as_ref(), done);
    }

    fn restart(&mut self, found: Model) {
        self.history = vec![found];
        self.acknowledged = Arc::default();
    }

    async fn wait_until_durable(&self) {
        while self.acknowledged.load(Ordering::SeqCst) + 1 < self.history.len() {
            tokio::time::sleep(std::time::Duration::from_micros(100)).await;
        }
    }

    fn snapshot(&self) -> Option<Position> {
        self.store.snapshot().and_then(|snapshot| snapshot.id.last)
    }

    async fn read_state(&self) -> Model {
        Model {
            state: self.store.log_state(),
            entries: read_all(&self.store).await,
        }
    }

    async fn execute(&mut self, step: Step) {
        let mut model = self.model();
        match step {
            Step::Append { count, new_term } => {
                self.term += u64::from(new_term);
                let first = model.state.last.map_or(0, |last| last.index.0 + 1);
                let added: Vec<Entry> = (first..first + count)
                    .map(|index| entry_of(self.term, index, usize::try_from(index * 37 % 400).unwrap()))
                    .collect();
                model.entries.extend(added.clone());
                model.state.last = added.last().map(|entry| entry.position);
                self.call(model, |store, done| store.append(added, done));
            }
            Step::Truncate { back } => {
                let keep = model.before_end(back);
                model.truncate_after(keep);
                // Truncated entries are always replaced in a later term.
                self.term += 1;
                self.call(model, |store, done| store.truncate_after(keep, done));
            }
            Step::Vote { committed } => {
                let vote = vote(self.term, committed);
                if model.state.vote <= Some(vote) {
                    model.state.vote = Some(vote);
                    self.call(model, |store, done| store.save_vote(vote, done));
                }
            }
            Step::Commit { back } => {
                let committed = model.before_end(back);
                self.store.save_committed(committed);
                let current = self.history.last_mut().unwrap();
                current.state.committed = current.state.committed.max(committed);
            }
            Step::Purge => {
                if let Some(upto) = model.state.committed.filter(|c| model.state.purged < Some(*c)) {
                    self.wait_until_durable().await;
                    if self.snapshot() < Some(upto) {
                        write_snapshot(&self.store, Some(upto), &records(2))
                            .await
                            .unwrap();
                    }
                    model.purge_upto(upto);
                    self.call(model, |store, done| store.purge_upto(upto, done));
                }
            }
            Step::Install { beyond, older_term } => {
                // The leader's snapshot covers everything that is committed here or in this store's snapshot.
                let known = model.state.committed.max(model.state.purged).max(self.snapshot());
                let term = if older_term {
                    known.map_or(1, |known| known.term.0)
                } else {
                    self.term
                };
                let end = model
                    .state
                    .last
                    .map(|last| last.index)
                    .max(known.map(|known| known.index));
                let upto = pos(term, end.map_or(0, |end| end.0) + beyond);
                self.wait_until_durable().await;
                write_snapshot(&self.store, Some(upto), &records(3))
                    .await
                    .unwrap();
                model.purge_upto(upto);
                self.term += 1;
                self.call(model, |store, done| store.purge_upto(upto, done));
            }
            Step::WaitUntilDurable => {
                self.wait_until_durable().await;
                assert_eq!(self.read_state().await, self.model());
            }
            Step::Reopen => {
                self.store.close().await;
                assert_eq!(self.acknowledged.load(Ordering::SeqCst) + 1, self.history.len());
                self.store = self.storage.open().await;
                let found = self.read_state().await;
                assert_eq!(found, self.model());
                self.restart(found);
            }
            Step::Crash { in_flight } => self.crash(in_flight).await,
        }
        assert_eq!(self.store.log_state(), self.model().state);
    }

    async fn crash(&mut self, in_flight: bool) {
        let Storage::Memory(disk) = &self.storage else {
            unreachable!("only the simulated disk crashes here");
        };
        match in_flight {
            true => disk.crash_in_flight(),
            false => disk.crash(),
        }
        let acknowledged = self.acknowledged.load(Ordering::SeqCst);
        self.store = self.storage.open().await;
        let found = self.read_state().await;
        // The recovered commit position may be older, so it is compared separately.
        let matches_found = |model: &Model| {
            let committed = found.state.committed;
            let state = LogState {
                committed,
                ..model.state
            };
            state == found.state && model.entries == found.entries && committed <= model.state.committed
        };
        let prefix = self.history[acknowledged..].iter().position(matches_found);
        assert!(
            prefix.is_some(),
            "found {found:?} after {acknowledged} of {:#?}",
            self.history
        );
        assert!(in_flight || prefix == Some(0), "unacknowledged writes survived");
        self.restart(found);
    }
}

fn run(storage: Storage, steps: Vec<Step>, paused: bool) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(paused)
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut run = Run::start(storage).await;
        for step in steps {
            run.execute(step).await;
        }
        run.execute(Step::Reopen).await;
        assert!(run.store.fault().borrow().is_none());
    });
}

/// Runs `cases` cases, unless `PROPTEST_CASES` is set. Failures print their steps and are not saved to files.
fn config(cases: u32) -> ProptestConfig {
    let defaults = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() {
        defaults.cases
    } else {
        cases
    };
    ProptestConfig {
        cases,
        failure_persistence: None,
        ..defaults
    }
}

proptest! {
    #![proptest_config(config(300))]

    #[test]
    fn the_memory_store_keeps_acknowledged_writes(seed: u64, steps in steps(true)) {
        quorate_host::entropy::seed(seed);
        run(Storage::memory(), steps, true);
    }
}

proptest! {
    #![proptest_config(config(40))]

    #[test]
    fn the_disk_store_matches_the_model_across_reopening(steps in steps(false)) {
        run(Storage::disk(), steps, false);
    }
}
