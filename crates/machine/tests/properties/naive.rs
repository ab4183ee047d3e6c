//! Runs the same commands on the machine and on a simple model, and describes the first difference.

use bytes::Bytes;
use quorate_kv::KvRange;
use quorate_machine::{Command, Machine};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::Index;

use super::naive_catalog::NaiveCatalog;
use super::naive_kv::NaiveKv;

/// A machine at the highest feature level, with its next log index.
struct Harness(Machine, u64);

impl Harness {
    fn new() -> Self {
        let mut harness = Self(Machine::genesis(), 0);
        let level = FEATURE_LEVEL_MAX;
        harness
            .apply(&Command::RaiseFeatureLevel { level })
            .expect("the feature level is supported");
        harness
    }

    fn apply(&mut self, command: &Command) -> quorate_machine::Outcome {
        let applied = self.0.apply(Index(self.1), &command.encode(self.1, None));
        self.1 += 1;
        applied.expect("the entry decodes").outcome
    }
}

/// Compares etcd transactions, compactions and leases, and skips other commands.
pub(crate) fn check_kv(commands: &[Command]) -> Result<(), String> {
    let (mut harness, mut naive) = (Harness::new(), NaiveKv::new());
    for command in commands {
        let Some(want) = naive.run(command) else {
            continue;
        };
        let got = harness.apply(command);
        if got != want {
            return Err(format!("{command:?}: {got:?} instead of {want:?}"));
        }
        let all = KvRange {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            ..KvRange::default()
        };
        let got = harness.0.image().kv_range(&all).map(|found| found.rows);
        if got.as_ref() != Ok(&naive.keys()) {
            return Err(format!(
                "after {command:?}: {got:?} instead of {:?}",
                naive.keys()
            ));
        }
    }
    Ok(())
}

pub(crate) fn check_catalog(commands: &[Command]) -> Result<(), String> {
    let (mut harness, mut naive) = (Harness::new(), NaiveCatalog::new());
    for command in commands {
        let (got, want) = (harness.apply(command), naive.run(command));
        if got.is_ok() != want {
            return Err(format!("{command:?}: {got:?}, but the model's accepted = {want}"));
        }
        let got = NaiveCatalog::from_image(&harness.0.image());
        if got != naive {
            return Err(format!("after {command:?}: {got:?} instead of {naive:?}"));
        }
    }
    Ok(())
}
