//! Random numbers. They come from the operating system, unless [`seed`] was called on the current thread.
//!
//! A simulation runs a whole cluster on one thread and seeds that thread; nothing else ever calls [`seed`].

use std::cell::RefCell;
use std::convert::Infallible;

use rand::rngs::{StdRng, ThreadRng};
use rand::{Rng, SeedableRng, TryRng};

thread_local! {
    static SEEDED: RefCell<Option<StdRng>> = const { RefCell::new(None) };
}

/// Makes this thread's random numbers deterministic from now on.
pub fn seed(seed: u64) {
    SEEDED.with(|source| *source.borrow_mut() = Some(StdRng::seed_from_u64(seed)));
}

/// 64 random bits.
#[must_use]
pub fn random_u64() -> u64 {
    rng().next_u64()
}

/// 128 random bits, which is enough for a unique id.
#[must_use]
pub fn random_u128() -> u128 {
    let mut rng = rng();
    (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64())
}

/// A fraction in `[0, 1)`, for jitter.
#[must_use]
pub fn random_fraction() -> f64 {
    // An `f64` represents integers of up to 53 bits exactly.
    #[expect(clippy::cast_precision_loss, reason = "the 53 bits fit")]
    let numerator = (random_u64() >> 11) as f64;
    numerator / (1_u64 << 53) as f64
}

/// A random index below `len`, which should be small. Returns 0 if `len` is 0.
#[must_use]
pub fn random_index(len: usize) -> usize {
    usize::try_from(random_u64() % len.max(1) as u64).unwrap_or(0)
}

/// A generator on this thread's source of randomness.
#[must_use]
pub fn rng() -> Entropy {
    SEEDED.with(|source| match source.borrow_mut().as_mut() {
        Some(seeded) => Entropy::Seeded(Box::new(StdRng::seed_from_u64(seeded.next_u64()))),
        None => Entropy::System(rand::rng()),
    })
}

/// The random number generator that [`rng`] returns.
#[derive(Debug)]
pub enum Entropy {
    /// The operating system's randomness, expanded by a generator of this thread.
    System(ThreadRng),
    /// Determined by the thread's seed and by the number of earlier calls to [`rng`].
    Seeded(Box<StdRng>),
}

impl TryRng for Entropy {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(match self {
            Self::System(rng) => rng.next_u32(),
            Self::Seeded(rng) => rng.next_u32(),
        })
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(match self {
            Self::System(rng) => rng.next_u64(),
            Self::Seeded(rng) => rng.next_u64(),
        })
    }

    fn try_fill_bytes(&mut self, destination: &mut [u8]) -> Result<(), Infallible> {
        match self {
            Self::System(rng) => rng.fill_bytes(destination),
            Self::Seeded(rng) => rng.fill_bytes(destination),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_numbers_repeat_only_with_the_same_seed() {
        let run = |value| {
            std::thread::spawn(move || {
                seed(value);
                (random_u128(), random_u64(), random_fraction())
            })
            .join()
            .expect("the thread does not panic")
        };
        assert_eq!(run(7), run(7));
        assert_ne!(run(7), run(8));
        assert_ne!(random_u128(), random_u128());
    }
}
