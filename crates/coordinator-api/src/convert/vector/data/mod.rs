//! Converts the requests and responses of the `Data` service, which manages segments and channels.

mod messages;
mod read;
mod write;
