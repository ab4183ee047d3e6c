//! Every fuzz target runs on some random input.

use quorate_fuzz::TARGETS;
use rand::{RngExt, SeedableRng};

/// The number of random inputs for each target, enough to show that it still runs.
const INPUTS_PER_TARGET: usize = 20;

#[test]
fn every_target_takes_random_bytes() {
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    for (name, target) in TARGETS {
        println!("{name}");
        for _ in 0..INPUTS_PER_TARGET {
            let length = random.random_range(0..600);
            let mut bytes: Vec<u8> = (0..length).map(|_| random.random()).collect();
            // Zero some high bytes of length prefixes, so that the input splits into several pieces.
            for high in bytes.iter_mut().skip(1).step_by(40) {
                *high = 0;
            }
            target(&bytes);
        }
    }
}
