//! The `serve` command of the `quorate` binary, and of a program that embeds a replica.

use std::path::{Path, PathBuf};

use quorate_config::Settings;
use quorate_config::environment::Environment;
use quorate_process::exit::Failure;
use quorate_process::flags::SettingFlags;
use quorate_process::log_queue::NonBlockingLog;
use quorate_process::{inherited, log, setup};
use tokio::runtime::Runtime;

use super::run::{run, to_failure};
use crate::config_file::ConfigFileError;
use crate::coordinator::Builder;
use crate::error::StartError;
use crate::threads::is_replica_thread;

/// No etcd client compacts for a program that embeds a replica, so its history would fill the quota.
const PROGRAM_RETENTION: &str = "1m";

type Check = fn(Builder) -> Result<(), StartError>;

/// The flags of `quorate serve`, for clap.
#[derive(Debug, clap::Args)]
#[command(about = None, long_about = None)]
pub struct ServeArgs {
    /// A TOML file with settings; flags and environment variables override it
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Exit when the parent process, which must have this id, exits
    #[arg(long, value_name = "PID", hide = true)]
    stop_with_parent: Option<u32>,
    #[command(flatten)]
    flags: SettingFlags,
}

impl ServeArgs {
    /// Runs a replica as `quorate serve` does, with its variables, log, signals and exit codes. `configure` adds
    /// the program's views, tasks and services. It is called within the tokio runtime that will run them.
    ///
    /// Call this outside any runtime. Unless `auto_compaction_retention` is set, one minute of history is kept.
    pub fn run(self, configure: impl FnOnce(Builder) -> Builder) -> ! {
        inherited::end_on_termination_signals();
        // `configure` may still protect the ports, so only the start decides about them.
        let check = |builder: Builder| builder.open_peer_port(true).open_client_port(true).check();
        let started = self.start_process(&Environment::new(std::env::vars_os()), PROGRAM_RETENTION, check);
        let (settings, log) = started.unwrap_or_else(|failure| exit(&failure));
        if settings.memory_holder == Some(true) {
            setup::start_memory_holder();
        }
        setup::exit_on_panic(log.clone(), || {
            is_replica_thread() || std::thread::current().name() == Some("main")
        });
        run_on(
            Runtime::new(),
            || configure(Builder::from_settings(&settings)),
            &log,
        )
    }

    /// Returns the builder for these flags, the `QUORATE_*` variables and the file of `--config`, for a program that has
    /// its own `main`. As under [`Self::run`], one minute of history is kept, and the limit on open files is raised.
    ///
    /// The program installs its own log, [which must not block](crate::NonBlockingStderr), so `log`, `log_format` and
    /// `memory_holder` have no effect. It also handles signals, and exits after [a fault](crate::Coordinator::fault).
    pub fn builder(self) -> Result<Builder, ConfigFileError> {
        let environment = Environment::new(std::env::vars_os());
        let file = self.config.as_deref();
        let settings = Settings::read_with_retention(self.flags.0, &environment, file, PROGRAM_RETENTION);
        let settings = settings.map_err(ConfigFileError)?;
        log_notices(&environment, &settings);
        if let Some(parent) = self.stop_with_parent {
            setup::stop_with_parent(parent).map_err(|failure| ConfigFileError(failure.to_string()))?;
        }
        setup::raise_open_files_limit();
        Ok(Builder::from_settings(&settings))
    }

    fn start_process(
        self,
        environment: &Environment,
        retention: &str,
        check: Check,
    ) -> Result<(Settings, NonBlockingLog), Failure> {
        let file = self.config.as_deref();
        let settings = checked(
            Settings::read_with_retention(self.flags.0, environment, file, retention),
            check,
        )?;
        let log = log::start_non_blocking(&settings.log_filter, settings.log_json)?;
        log_notices(environment, &settings);
        if let Some(Err(failure)) = self.stop_with_parent.map(setup::stop_with_parent) {
            log.exit(Err(failure));
        }
        Ok((settings, log))
    }
}

fn log_notices(environment: &Environment, settings: &Settings) {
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
}

/// Reads the settings, and checks everything that needs neither the ports nor the data directory.
pub fn read_settings(
    flags: SettingFlags,
    environment: &Environment,
    file: Option<&Path>,
) -> Result<Settings, Failure> {
    checked(Settings::read(flags.0, environment, file), |builder| {
        builder.check()
    })
}

fn checked(settings: Result<Settings, String>, check: Check) -> Result<Settings, Failure> {
    let settings = settings.map_err(Failure::Usage)?;
    check(Builder::from_settings(&settings)).map_err(|error| to_failure(&error))?;
    Ok(settings)
}

/// Runs `quorate serve`. Returns only if it cannot start.
pub fn serve(arguments: ServeArgs, environment: &Environment) -> Result<(), Failure> {
    let (settings, log) = arguments.start_process(environment, "0", |builder| builder.check())?;
    if settings.memory_holder == Some(true) {
        setup::start_memory_holder();
    }
    run_replica(Builder::from_settings(&settings), &log)
}

/// Runs a replica with no code of a user until a signal or a fatal error, and exits.
pub fn run_replica(builder: Builder, log: &NonBlockingLog) -> ! {
    setup::exit_on_panic(log.clone(), || true);
    run_on(
        tokio::runtime::Builder::new_current_thread().enable_all().build(),
        || builder,
        log,
    )
}

fn run_on(runtime: std::io::Result<Runtime>, builder: impl FnOnce() -> Builder, log: &NonBlockingLog) -> ! {
    setup::raise_open_files_limit();
    let result = match &runtime {
        // The log's filter decides about openraft.
        Ok(runtime) => runtime.block_on(async { Box::pin(run(builder().log_raft(true))).await }),
        Err(error) => Err(Failure::Failed(format!("cannot start the runtime: {error}"))),
    };
    log.exit(result.map(|()| 0))
}

pub(super) fn exit(failure: &Failure) -> ! {
    failure.print();
    std::process::exit(failure.code().into())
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
        let settings = read("--name a --replicas a=localhost,b=y --join --require-login").unwrap();
        assert!(settings.join_only && settings.require_login == Some(true));
    }

    #[test]
    fn a_program_compacts_unless_that_is_turned_off() {
        for (retention, compacts) in [("", true), ("0", false)] {
            let environment = Environment::new([("QUORATE_AUTO_COMPACTION_RETENTION", retention)]);
            let settings =
                Settings::read_with_retention(Default::default(), &environment, None, PROGRAM_RETENTION);
            assert_eq!(settings.unwrap().compaction.is_some(), compacts);
        }
    }

    #[test]
    fn builder_rejects_out_of_range_lease_settings() {
        for line in [
            "",
            "--bind 0.0.0.0 --open-peer-port --open-client-port",
            "--bind ::1 --http 80",
        ] {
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
