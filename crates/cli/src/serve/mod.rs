//! `quorate serve`: runs one replica in this process.
//!
//! All settings are checked before anything is opened. SIGTERM and SIGINT shut down gracefully, and a second
//! one at once. A fault ends the process immediately, because its peers take over when it is gone.

mod arguments;
mod compaction;
mod file;
pub(crate) mod log;
mod notify;
mod process;
mod replicas;
mod run;
mod runtimes;
mod settings;
pub(crate) mod table;
pub(crate) mod values;

pub(crate) use arguments::Arguments;
pub(crate) use file::{SAMPLE, read_text};
pub(crate) use process::raise_open_files_limit;
pub(crate) use replicas::parse_list;
pub(crate) use run::failure;
pub(crate) use settings::{Settings, TXN_OPS_CEILING};
pub(crate) use values::Values;

use quorate::Builder;

use crate::exit::Failure;
use crate::input::environment::Environment;
use crate::input::flags::SEEDS_VARIABLES;
use crate::input::value::boolean;

/// Checks the text of a configuration file, without flags or environment.
pub(crate) fn check_text(text: &str) -> Result<(), String> {
    let file = file::parse(text, "the file")?;
    Settings::merge(Values::default(), Some(file), "host")?
        .checked()
        .map(drop)
}

/// Checks the variables that a pod gets in addition to its name, its cluster and its TLS files.
pub(crate) fn check_variables(environment: &Environment) -> Result<(), String> {
    if let Some(unknown) = environment.unknown(&variables()).first() {
        let hint = unknown
            .similar
            .as_ref()
            .map(|name| format!("; did you mean {name}?"));
        return Err(format!(
            "{} is not a setting{}",
            unknown.name,
            hint.unwrap_or_default()
        ));
    }
    let mut values = Values::from_environment(environment);
    values.parse("auth-client-cert-user", boolean)?;
    // It would need the TLS files.
    values.remove("auth-client-cert-user");
    Settings::merge(values, None, "host")?.checked().map(drop)
}

/// All environment variables that some command reads.
pub(crate) fn variables() -> Vec<String> {
    let others = SEEDS_VARIABLES
        .into_iter()
        .chain(["QUORATE_CONFIG", "QUORATE_USER", "QUORATE_PASSWORD_FILE"])
        .chain([
            "QUORATE_BACKUP_PREFIX",
            "QUORATE_REPLICA_SETTINGS",
            "QUORATE_FENCE_TTL",
        ])
        .map(str::to_owned);
    table::SETTINGS
        .iter()
        .map(table::Setting::variable)
        .chain(others)
        .collect()
}

/// Runs the replica until a signal or a fault.
pub(crate) fn run(arguments: Arguments, environment: &Environment) -> Result<(), Failure> {
    let settings = Settings::read(arguments.flags, environment, arguments.config.as_deref())?;
    start_logging(&settings)?;
    for unknown in environment.unknown(&variables()) {
        tracing::warn!("{unknown}");
    }
    if settings.is_standalone {
        let endpoint = &settings.replicas[0].client_address;
        tracing::info!(
            endpoint,
            "no replicas are listed; running a single replica without fault tolerance"
        );
    }
    run_replica(settings.builder(), arguments.stop_with_parent)
}

pub(crate) fn start_logging(settings: &Settings) -> Result<(), Failure> {
    log::start(&settings.log, settings.log_json)
}

/// Prepares the process, and runs the replica until a signal or a fault.
pub(crate) fn run_replica(builder: Builder, stop_with_parent: Option<u32>) -> Result<(), Failure> {
    process::raise_open_files_limit();
    if let Some(parent) = stop_with_parent {
        process::stop_with_parent(parent)?;
    }
    process::exit_on_panic();
    run::run(builder)
}
