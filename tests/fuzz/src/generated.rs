//! Fuzz targets that run generated commands on the state machine.
//!
//! Every four bytes of input seed one command, which the strategies of the machine's property tests generate.
//! libFuzzer can therefore mutate one command and keep the others.

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::generate::{encode_log, random_log, random_step};
use crate::generate_kv::{kv_command, kv_lease_command};
use crate::naive;
use crate::naive_catalog::catalog_command;

const SEED_BYTES: usize = 4;
const COMMANDS_MAX: usize = 100;

fn generate_values<S: Strategy>(data: &[u8], strategy: &S) -> Vec<S::Value> {
    let values = data.chunks(SEED_BYTES).take(COMMANDS_MAX).filter_map(|chunk| {
        let mut seed = [0; 32];
        seed[..chunk.len()].copy_from_slice(chunk);
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
        let mut runner = TestRunner::new_with_rng(Config::default(), rng);
        strategy.new_tree(&mut runner).ok().map(|tree| tree.current())
    });
    values.collect()
}

/// Checks that any log leads to a consistent state that survives a snapshot.
pub fn consistency(data: &[u8]) {
    let (first, rest) = data.split_at(data.len().min(SEED_BYTES));
    let mut log = generate_values(first, &random_log()).concat();
    log.extend(generate_values(rest, &random_step()));
    let mut input = Vec::new();
    for entry in encode_log(&log) {
        let length = u16::try_from(entry.len()).expect("random commands are small");
        input.extend_from_slice(&length.to_le_bytes());
        input.extend_from_slice(&entry);
    }
    crate::decoders::entry(&input);
}

/// Checks etcd transactions against a naive model.
pub fn keys(data: &[u8]) {
    let command = prop_oneof![4 => kv_command(), 1 => kv_lease_command()];
    naive::check_kv(&generate_values(data, &command)).unwrap_or_else(|why| panic!("{why}"));
}

/// Checks the catalog against a naive model.
pub fn catalog(data: &[u8]) {
    naive::check_catalog(&generate_values(data, &catalog_command())).unwrap_or_else(|why| panic!("{why}"));
}
