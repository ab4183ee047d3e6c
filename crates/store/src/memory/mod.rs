//! A store on a simulated disk, for simulations and tests.
//!
//! Writes become durable in call order, after a delay on tokio's clock that is drawn from
//! [`quorate_host::entropy`]. With a paused clock, a run therefore depends only on its seed. Memory use is
//! not bounded.

mod damage;
mod disk;
mod handle;
mod snapshots;
mod store;
mod volume;

pub use damage::MemoryDamage;
pub use disk::MemoryDisk;
pub use handle::MemoryLatency;
pub use store::MemoryStore;
pub(crate) use volume::MemoryVolume;
