//! The configuration of a replica: flags, `QUORATE_*` variables and `quorate.toml`, or the same from [`etcd`].
//!
//! Each source yields [`RawSettings`], which are merged by precedence and parsed into [`Settings`]. Common
//! spellings of a value are accepted, and an ambiguous one is an error. Every error is one line for the user.

pub mod address;
mod compaction;
pub mod environment;
pub mod etcd;
mod leader_priority;
pub mod log_filter;
mod raw;
mod replicas;
mod secret;
mod settings;
mod table;
mod tls_options;
mod toml_file;
pub mod value;

pub use raw::RawSettings;
pub use replicas::parse_replicas;
pub use secret::SecretSource;
pub use settings::Settings;
pub use table::{SETTINGS, Setting};
pub use tls_options::TlsOptions;
pub use toml_file::SAMPLE_TOML;
