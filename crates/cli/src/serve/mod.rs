//! `quorate serve`: runs one replica in this process.
//!
//! All settings are checked before any port or file is opened. SIGTERM and SIGINT shut down gracefully, and a
//! second signal exits at once. So does a fatal error, so that the peers notice and fail over.

pub(crate) mod flags;
pub(crate) mod log;
mod notify;
mod process;
mod run;
mod runtimes;

use std::path::{Path, PathBuf};

use quorate::Builder;
use quorate_config::Settings;
use quorate_config::environment::Environment;

use crate::exit::Failure;
use crate::log_queue::NonBlockingLog;
use flags::SettingFlags;
pub(crate) use process::raise_open_files_limit;
pub(crate) use run::to_failure;

const AFTER_HELP: &str = "\
Without arguments, this runs a single replica that serves the etcd API on 127.0.0.1:2379.

Example, on each of three hosts with its own --name:
  quorate serve --name a --replicas a=10.0.0.1,b=10.0.0.2,c=10.0.0.3 --data-dir /var/lib/quorate/data

On SIGTERM the replica transfers leadership, finishes running requests and exits. `quorate config` prints a sample
configuration file.";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// A TOML file with settings; flags and environment variables override it
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,

    /// Exit when the parent process, which must have this id, exits
    #[arg(long, value_name = "PID", hide = true)]
    stop_with_parent: Option<u32>,

    #[command(flatten)]
    flags: SettingFlags,
}

/// Reads the settings, and checks everything that needs neither the ports nor the data directory.
pub(crate) fn read_settings(
    flags: SettingFlags,
    environment: &Environment,
    file: Option<&Path>,
) -> Result<Settings, Failure> {
    let settings = Settings::read(flags.0, environment, file).map_err(Failure::Usage)?;
    Builder::from_settings(&settings)
        .check()
        .map_err(|error| to_failure(&error))?;
    Ok(settings)
}

pub(crate) fn run(arguments: Arguments, environment: &Environment) -> Result<(), Failure> {
    let settings = read_settings(arguments.flags, environment, arguments.config.as_deref())?;
    let log = log::start_non_blocking(&settings.log_filter, settings.log_json)?;
    for unknown in environment.unknown() {
        tracing::warn!("{unknown}");
    }
    if settings.is_standalone {
        let endpoint = &settings.replicas[0].client_address;
        tracing::info!(
            endpoint,
            "no replicas are listed; running a single replica without fault tolerance"
        );
    }
    run_replica(
        Builder::from_settings(&settings),
        arguments.stop_with_parent,
        &log,
    )
}

/// Prepares the process, runs the replica until a signal or a fatal error, and exits.
pub(crate) fn run_replica(builder: Builder, stop_with_parent: Option<u32>, log: &NonBlockingLog) -> ! {
    process::raise_open_files_limit();
    if let Some(Err(failure)) = stop_with_parent.map(process::stop_with_parent) {
        log.exit(Err(failure));
    }
    process::exit_on_panic(log.clone());
    log.exit(run::run(builder).map(|()| 0))
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    fn read(line: &str) -> Result<Settings, Failure> {
        let command = SettingFlags::augment_args(clap::Command::new("serve").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        let flags = SettingFlags::from_arg_matches(&matches).unwrap();
        read_settings(flags, &Environment::default(), None)
    }

    #[test]
    fn a_boolean_flag_needs_no_value() {
        let settings = read("--name a --replicas a=x,b=y --join --require-login").unwrap();
        assert!(settings.join_only && settings.require_login);
    }

    #[test]
    fn builder_rejects_out_of_range_lease_settings() {
        for line in ["", "--bind 0.0.0.0", "--bind ::1 --http 80"] {
            read(line).expect(line);
        }
        for (line, want) in [
            ("--lease-orphan-grace 799ms", "lease.orphan_grace"),
            ("--lease-ttl-max-s 1", "lease.ttl_max_s"),
        ] {
            assert!(
                matches!(read(line), Err(Failure::Usage(why)) if why.contains(want)),
                "{line}"
            );
        }
    }
}
