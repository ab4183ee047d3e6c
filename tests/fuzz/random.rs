//! A smoke test that runs every fuzz target on a few random inputs.

use quorate_fuzz::TARGETS;
use rand::{RngExt, SeedableRng};

const INPUTS_PER_TARGET: usize = 20;

#[test]
fn every_target_takes_random_bytes() {
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    for (name, target) in TARGETS {
        println!("{name}");
        for _ in 0..INPUTS_PER_TARGET {
            let length = random.random_range(0..600);
            let mut bytes: Vec<u8> = (0..length).map(|_| random.random()).collect();
            // Targets split their input at two-byte length prefixes. Zero some bytes to get short lengths.
            for high in bytes.iter_mut().skip(1).step_by(40) {
                *high = 0;
            }
            target(&bytes);
        }
    }
}
