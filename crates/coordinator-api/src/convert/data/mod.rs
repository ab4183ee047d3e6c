//! The `Data` service: segments and channels.

mod messages;
mod read;
mod write;
