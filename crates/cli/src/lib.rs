//! The `quorate` command: runs a replica or a local cluster, and inspects, changes and benchmarks clusters.
//!
//! Standard output carries only a command's result. Everything else goes to standard error, where an error is
//! one line. This is a library only so that tests can reach it; nothing here is a stable interface.

mod about;
mod balance;
mod bench;
mod clients;
mod config;
mod connect;
mod dev;
mod etcd;
mod fence;
mod flag_rules;
mod fork;
mod help;
mod kubernetes;
mod leader;
mod leader_priorities;
mod member;
mod member_selector;
mod output;
mod pool;
mod pool_drain;
mod pool_explain;
mod pool_hints;
mod pool_items;
mod pool_move;
mod pool_policy;
mod proxy;
mod recover;
#[cfg(test)]
mod reference;
mod role;
mod run;
mod secret;
mod serve;
mod sessions;
mod snapshot;
mod status;
mod table;
mod table_rows;
mod usage;
mod vector;
mod write_result;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use quorate_config::environment::Environment;
use quorate_process::{exit, inherited, log_queue, signals};
use rustix::fs::Mode;

use crate::exit::Failure;
use crate::log_queue::NonBlockingLog;
use crate::vector::{
    catalog, channel, index, load, loaded, placement, resource_group, segment, simulated_workers, watch,
    workers,
};

const AFTER_HELP: &str = "\
Getting started:
  quorate serve    Run one replica that serves the etcd API on 127.0.0.1:2379
  quorate dev      Run a local cluster of three, and try a failover

Exit codes:
  0  Success
  1  The operation failed or was rejected
  2  Invalid usage or configuration
  3  The cluster did not respond before the deadline
  4  A fault stopped the replica (serve)";

/// Quorate is a Raft coordinator cluster: it keeps metadata, assigns work to workers, and replaces
/// a dead leader in milliseconds. It also serves etcd's API, for Milvus and other etcd users.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, after_help = AFTER_HELP, max_term_width = 100, verbatim_doc_comment)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "only one value is ever created")]
enum Command {
    /// Run a local cluster with simulated workers and load, to try out failures
    Dev(dev::Arguments),
    /// Run one replica
    Serve(serve::Arguments),
    /// Run one replica with etcd's flags, environment variables or configuration file
    Etcd(etcd::Arguments),
    /// Run a sidecar proxy for the etcd API that hides replica failures from its clients
    Proxy(proxy::Arguments),
    /// Show the programs that a proxy fences, and whether each has a standby
    Fence(fence::Arguments),
    /// Print a sample configuration file for `serve`, or check one
    Config(config::Arguments),
    /// Create the secret that closes a cluster on a network, or print its logins or CA
    Secret(secret::Arguments),
    /// Show the state of every replica
    Status(status::Status),
    /// List the busiest clients of all replicas
    Clients(clients::Arguments),
    /// Show the leader, or transfer leadership
    Leader(leader::Arguments),
    /// List, promote, remove and replace members
    Member(member::Arguments),
    /// Show the tables, their rows and the data version of a program that embeds Quorate
    Table(table::Arguments),
    /// Show or transfer the active host of each active/standby service (see `run`)
    Role(role::Arguments),
    /// Run a program or hold a virtual IP address on at most one of several hosts
    Run(run::Arguments),
    /// Create, change and show databases, collections, partitions and aliases
    Catalog(catalog::Catalog),
    /// Load a collection or some of its partitions for searching
    Load(load::Load),
    /// Unload a collection or some of its partitions from the query nodes
    Release(load::Release),
    /// Show loaded collections, their progress, and the query nodes that serve them
    Loaded(loaded::Arguments),
    /// Manage groups of query nodes
    ResourceGroup(resource_group::Arguments),
    /// Manage pools of your own work items, and their workers
    Pool(pool::Arguments),
    /// Pause and resume rebalancing across workers
    Balance(balance::Arguments),
    /// Show, flush and drop segments
    Segment(segment::Arguments),
    /// Show insert channels and the workers that consume them
    Channel(channel::Arguments),
    /// Create, change, drop and show indexes
    Index(index::Arguments),
    /// Show the sessions of the vector database's workers
    Sessions(sessions::Arguments),
    /// Simulate workers, to try out a cluster that has no real ones
    Worker(simulated_workers::Arguments),
    /// Show the vector database's workers and their assignments, or drain one
    Workers(workers::Arguments),
    /// Explain where channels, segments and index tasks are placed, or why they wait
    Explain(placement::Explain),
    /// Move a channel, a segment or an index task to another worker
    Move(placement::Move),
    /// Stream changes as they happen
    Watch(watch::Arguments),
    /// Save, inspect and restore backups, or export them for etcd
    Snapshot(snapshot::Arguments),
    /// Rebuild a cluster from one surviving replica after a permanent loss of quorum
    Recover(recover::Arguments),
    /// Turn copied data directories into a new, independent cluster
    Fork(fork::Arguments),
    /// Scale, update, restore and recover a StatefulSet; used by the Helm chart
    Kubernetes(kubernetes::Arguments),
    /// Benchmark failover, timestamps, sessions and workers
    Bench(bench::Arguments),
    /// Print the version and the commit
    Version(about::Version),
    /// Print a shell completion script
    Completions(about::Completions),
    /// Print the man page, or write all man pages to a directory
    Man(about::Man),
}

fn command(environment: &Environment) -> clap::Command {
    flag_rules::normalize_flags(help::with_grouped_commands(CommandLine::command()), environment)
}

/// Runs the program.
pub fn main() -> ExitCode {
    // `quorate run` starts this binary again as its watchdog process.
    if let Some(code) = quorate_supervisor::run_if_watchdog() {
        return code;
    }
    inherited::end_on_termination_signals();
    let environment = Environment::new(std::env::vars_os());
    let result = parse(&environment).and_then(|subcommand| run(subcommand, &environment));
    if let Some(log) = NonBlockingLog::if_started() {
        log.exit(result.map(|()| 0));
    }
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.print();
            ExitCode::from(failure.code())
        }
    }
}

fn parse(environment: &Environment) -> Result<Command, Failure> {
    if let Some(arguments) = etcd::Arguments::if_invoked_as_etcd() {
        return Ok(Command::Etcd(arguments));
    }
    let matches = command(environment).try_get_matches();
    let parsed = matches.and_then(|matches| CommandLine::from_arg_matches(&matches));
    parsed
        .map(|line| line.command)
        .map_err(|error| usage::to_failure(&error))
}

/// Checks the text of a configuration file. The error is one line that says what is wrong.
pub fn check_configuration(text: &str) -> Result<(), String> {
    let settings = quorate_config::Settings::from_toml(text)?;
    quorate::Builder::from_settings(&settings)
        .check()
        .map_err(|error| quorate_types::format_error_chain(&error))
}

fn run(subcommand: Command, environment: &Environment) -> Result<(), Failure> {
    // A long-running command must not stop with its log. A replica starts the log when it knows the format.
    if matches!(
        subcommand,
        Command::Proxy(_)
            | Command::Run(_)
            | Command::Kubernetes(_)
            | Command::Worker(_)
            | Command::Watch(_)
            | Command::Dev(_)
            | Command::Bench(_)
    ) {
        NonBlockingLog::start(false)?;
    }
    // `serve`, `etcd` and `config` report every unknown environment variable. Other commands report only
    // likely typos, because they run in scripts that may define their own variables.
    if !matches!(
        subcommand,
        Command::Serve(_) | Command::Etcd(_) | Command::Config(_)
    ) {
        let unknown = environment.unknown();
        for typo in unknown.iter().filter(|unknown| unknown.suggestion.is_some()) {
            output::print_note(&typo.to_string());
        }
    }
    // These commands write data directories. Set the umask, so that only the owner can access the files.
    if matches!(
        subcommand,
        Command::Serve(_)
            | Command::Etcd(_)
            | Command::Snapshot(_)
            | Command::Recover(_)
            | Command::Fork(_)
            | Command::Kubernetes(_)
    ) {
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
    }
    match subcommand {
        Command::Version(arguments) => about::version(&arguments),
        Command::Completions(arguments) => about::completions(&arguments, command(environment)),
        Command::Man(arguments) => about::man(&arguments, command(environment)),
        Command::Dev(arguments) => dev::run(&arguments),
        Command::Serve(arguments) => serve::run(arguments, environment),
        Command::Etcd(arguments) => etcd::run(&arguments),
        Command::Proxy(arguments) => proxy::run(arguments),
        Command::Run(arguments) => run::run(arguments),
        Command::Bench(arguments) => bench::run(arguments),
        Command::Config(arguments) => config::run(arguments, environment),
        Command::Secret(arguments) => secret::run(arguments),
        Command::Status(status) => connect::block_on(status::run(status)),
        Command::Leader(arguments) => connect::block_on(leader::run(arguments)),
        Command::Member(arguments) => connect::block_on(member::run(arguments)),
        Command::Table(arguments) => connect::block_on(table::run(arguments)),
        Command::Fence(arguments) => connect::block_on(fence::run(arguments)),
        Command::Role(arguments) => connect::block_on(role::run(arguments)),
        Command::Catalog(catalog) => connect::block_on(catalog::run(catalog)),
        Command::Load(arguments) => connect::block_on(load::load(arguments)),
        Command::Release(arguments) => connect::block_on(load::release(arguments)),
        Command::Loaded(arguments) => connect::block_on(loaded::run(arguments)),
        Command::ResourceGroup(arguments) => connect::block_on(resource_group::run(arguments)),
        Command::Pool(arguments) => connect::block_on(pool::run(arguments)),
        Command::Balance(arguments) => connect::block_on(balance::run(arguments)),
        Command::Segment(arguments) => connect::block_on(segment::run(arguments)),
        Command::Channel(arguments) => connect::block_on(channel::run(arguments)),
        Command::Index(arguments) => connect::block_on(index::run(arguments)),
        Command::Clients(arguments) => connect::block_on(clients::run(arguments)),
        Command::Sessions(arguments) => connect::block_on(sessions::run(arguments)),
        Command::Worker(arguments) => connect::block_on(simulated_workers::run(arguments)),
        Command::Workers(arguments) => connect::block_on(workers::run(arguments)),
        Command::Explain(arguments) => connect::block_on(placement::explain(arguments)),
        Command::Move(arguments) => connect::block_on(placement::r#move(arguments)),
        Command::Snapshot(arguments) => connect::block_on(snapshot::run(arguments, environment)),
        Command::Recover(arguments) => connect::block_on(recover::run(arguments)),
        Command::Fork(arguments) => connect::block_on(fork::run(arguments)),
        Command::Kubernetes(arguments) => connect::block_on(kubernetes::run(arguments)),
        Command::Watch(arguments) => connect::block_on(watch::run(arguments)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command(&Environment::default()).debug_assert();
    }

    #[test]
    fn the_help_lists_each_command_once_in_lines_that_fit() {
        let mut root = command(&Environment::default());
        let help = root.render_help().to_string();
        for command in root.get_subcommands() {
            let name = command.get_name();
            assert_eq!(
                help.matches(&format!("\n  {name}  ")).count(),
                1,
                "{name}:\n{help}"
            );
        }
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }
}
