//! The flags of `quorate dev`.

use std::path::PathBuf;

use quorate::Profile;
use quorate_config::value;

/// The number of simulated workers is limited, because each keeps a gRPC stream open.
const WORKERS_MAX: u16 = 1_000;

const AFTER_HELP: &str = "\
The replicas are child processes on loopback ports, and stop with this command. On a terminal it shows a live screen.
Otherwise, in the background or with --plain, it prints events as lines and reads commands from standard input:
kill a, kill leader, pause b, resume b, stop c, start c, transfer [b], status, help, quit.";

#[derive(Debug, Clone, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// How many replicas: 1, 3 or 5
    #[arg(long, value_name = "N", default_value = "3", value_parser = replicas)]
    pub(super) replicas: usize,
    /// The port at which clients reach a running replica, or 0 for a random one. By default 2379 if it is free. A cluster
    /// that is resumed from --dir keeps its ports
    #[arg(long, value_name = "PORT")]
    pub(super) port: Option<u16>,
    /// Keep data and logs in this directory, and resume the cluster in it. By default a temporary directory is used
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Election timeouts: lan, zone or region
    #[arg(long, default_value_t = Profile::default(), value_parser = value::profile)]
    pub(super) profile: Profile,
    /// How many simulated workers to run: 0 to 1000
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(0..=i64::from(WORKERS_MAX)))]
    workers: u16,
    /// Run an idle cluster to develop against: no simulated workers, collections or load
    #[arg(long, conflicts_with = "workers")]
    pub(super) empty: bool,
    /// Print lines instead of showing a live screen, even on a terminal
    #[arg(long)]
    pub(super) plain: bool,
    /// Keep the temporary directory on exit
    #[arg(long, conflicts_with = "dir")]
    pub(super) keep: bool,
}

impl Arguments {
    pub(super) fn worker_count(&self) -> usize {
        if self.empty { 0 } else { usize::from(self.workers) }
    }
}

fn replicas(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("a cluster has 1, 3 or 5 replicas".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn parse(line: &str) -> Result<Arguments, String> {
        let words = std::iter::once("dev").chain(line.split_whitespace());
        match Program::try_parse_from(words) {
            Ok(program) => Ok(program.arguments),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn defaults_are_three_replicas_in_a_temporary_directory() {
        let arguments = parse("").expect("no flag is needed");
        assert_eq!((arguments.replicas, arguments.workers), (3, 8));
        assert_eq!(
            (arguments.dir, arguments.plain, arguments.keep),
            (None, false, false)
        );
        assert_eq!(arguments.profile, Profile::Zone);
    }

    #[test]
    fn invalid_flags_get_a_helpful_error() {
        let cases = [
            ("--replicas 2", "a cluster has 1, 3 or 5 replicas"),
            ("--replicas x", "a cluster has 1, 3 or 5 replicas"),
            ("--profile moon", "choose lan, zone or region"),
            ("--workers 1001", "1001 is not in 0..=1000"),
            ("--workers -1", "unexpected argument"),
            ("--keep --dir x", "cannot be used with"),
            ("--empty --workers 2", "cannot be used with"),
            ("--nonsense", "unexpected argument"),
            ("stray", "unexpected argument"),
        ];
        for (line, want) in cases {
            let error = parse(line).expect_err(line);
            assert!(error.contains(want), "{line}: {error}");
        }
    }
}
