//! `quorate etcd`, and the binary under the name `etcd`: runs one replica with etcd's flags, variables and file.

mod bounds;
mod cluster;
mod file;
mod given;
mod help;
mod member;
mod name;
mod table;
#[cfg(test)]
mod tests;
mod tls;

use std::ffi::OsString;
use std::path::Path;

use crate::exit::Failure;
use crate::input::environment::Environment;
use crate::output::write;
use crate::serve;
pub(crate) use cluster::restored_cluster;
use given::{CommandLine, VARIABLE_PREFIX};
use member::Member;

const AFTER_HELP: &str = "\
The binary does the same when it is called `etcd`. `quorate etcd --help` lists what each flag means here.

Example:
  quorate etcd --data-dir data --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://10.0.0.1:2379";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP, disable_help_flag = true)]
pub(crate) struct Arguments {
    /// etcd's flags
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    flags: Vec<OsString>,
}

impl Arguments {
    /// The process's arguments, if it was started under the name `etcd`.
    pub(crate) fn of_process() -> Option<Self> {
        let mut arguments = std::env::args_os();
        let is_etcd = Path::new(&arguments.next()?).file_name()? == "etcd";
        is_etcd.then(|| Self {
            flags: arguments.collect(),
        })
    }
}

pub(crate) fn run(arguments: &Arguments, environment: &Environment) -> Result<(), Failure> {
    let flags = match given::command_line(&arguments.flags).map_err(Failure::Usage)? {
        CommandLine::Help => return write(&help::help()),
        CommandLine::Version => return write(&help::version()),
        CommandLine::Start(flags) => flags,
    };
    let variables = Environment::with_prefix(VARIABLE_PREFIX, std::env::vars_os());
    let member = Member::read(flags, &variables, environment).map_err(Failure::Usage)?;
    let builder = member.builder();
    builder.check().map_err(|error| serve::failure(&error))?;
    serve::start_logging(&member.settings)?;
    for warning in &member.warnings {
        tracing::warn!("{warning}");
    }
    serve::run_replica(builder, None)
}
