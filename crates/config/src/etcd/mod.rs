//! etcd's flags, `ETCD_*` variables and YAML file, converted to the settings of a replica.

mod clamp;
mod cluster;
mod flags;
mod help;
mod member;
mod name;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod yaml_file;
mod yaml_limits;

pub use cluster::{Cluster, replicas_from_etcdutl_flags};
pub use flags::{CommandLine, Flags, parse_command_line};
pub use help::help;
pub use member::Member;
