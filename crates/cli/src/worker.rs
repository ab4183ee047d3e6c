//! `quorate worker`: simulated workers in a process of their own, to look at, to load a cluster with, and to kill.
//!
//! Promises: they follow the protocol as real ones do; the first signal empties them and ends their sessions, the second ends
//! the process at once. Left out on purpose: starting a fenced one again, which is up to whoever runs the process: another one of
//! its name may have taken its place.

mod line;

use std::time::Duration;

use clap::value_parser;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use quorate_client::{Client, Worker, WorkerState, v1};
use quorate_workers::{Habits, Name};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::connect::Connection;
use crate::exit::Failure;
use crate::input::value::millis;
use crate::serve::raise_open_files_limit;
use crate::signals::Signals;
use line::Line;

/// Lines that wait to be printed; whoever reads slower misses some.
const LINES: usize = 16_384;
const SPEED_MAX: f64 = 1e6;
/// Sessions that are being opened at once.
const OPENED_AT_ONCE: usize = 64;

/// Arguments of `quorate worker`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: quorate worker --kind query --count 4 --seeds 10.0.0.1:2379 --speed 10")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Kind of worker
    #[arg(long, value_enum)]
    kind: Kind,
    /// Number of workers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=100_000))]
    count: u32,
    /// Number of connections to each replica, shared by the workers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=100_000))]
    connections: u32,
    /// Prefix of the worker names [default: the kind]; an existing worker with the same kind and name is
    /// replaced
    #[arg(long, value_name = "PREFIX")]
    name: Option<String>,
    /// Number in the first worker's name
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_000_000))]
    first: u32,
    /// Zone of all workers [default: spread over zone-1, zone-2, zone-3]
    #[arg(long)]
    zone: Option<String>,
    /// Resource group of the workers
    #[arg(long, value_name = "NAME", default_value = "")]
    resource_group: String,
    /// Speed factor; 1 simulates a small server, 0 never finishes any work
    #[arg(long, value_name = "TIMES", default_value_t = 1.0, value_parser = speed)]
    speed: f64,
    /// Fraction of assignments that fail, 0 to 1
    #[arg(long, value_name = "PART", default_value_t = 0.0, value_parser = part)]
    failure_rate: f64,
    /// Memory available for segments on each worker
    #[arg(long, value_name = "MB", default_value_t = 16_384, value_parser = value_parser!(u64).range(1..=1 << 40))]
    memory_mb: u64,
    /// Number of indexes that each index node builds concurrently
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u64).range(1..=1_000))]
    slots: u64,
    /// Session TTL: milliseconds, or a duration such as 10s
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = |text: &str| millis(text, 0..=u64::MAX))]
    ttl_ms: u64,
    /// Timeout for draining the workers at shutdown: milliseconds, or a duration such as 30s
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = |text: &str| millis(text, 0..=86_400_000))]
    drain_ms: u64,
    /// Print only worker state changes, not assignments
    #[arg(long)]
    quiet: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Kind {
    Proxy,
    Query,
    Data,
    Index,
}

impl From<Kind> for v1::WorkerKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Proxy => Self::Proxy,
            Kind::Query => Self::QueryNode,
            Kind::Data => Self::DataNode,
            Kind::Index => Self::IndexNode,
        }
    }
}

fn number(text: &str, max: f64) -> Option<f64> {
    text.parse().ok().filter(|number| (0.0..=max).contains(number))
}

fn speed(text: &str) -> Result<f64, String> {
    number(text, SPEED_MAX).ok_or_else(|| "expected a number from 0 to 1000000".to_owned())
}

fn part(text: &str) -> Result<f64, String> {
    number(text, 1.0).ok_or_else(|| "expected a number from 0 to 1".to_owned())
}

/// Runs until a signal, or until all workers were fenced.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    raise_open_files_limit();
    let connections = arguments.connections.min(arguments.count) as usize;
    let mut clients: Vec<Client> = Vec::new();
    let output = arguments.connection.output();
    let (lines, mut said) = mpsc::channel(LINES);
    let ends = watch::Sender::new(false);
    let mut workers = JoinSet::new();
    let crew = arguments.crew();
    let starting = stream::iter(crew.into_iter().enumerate())
        .map(|(place, name)| {
            // A client dials as soon as there is one, so each comes with its first worker: all at once would be a herd.
            let client = match clients.get(place % connections) {
                Some(client) => Ok(client.clone()),
                None => arguments
                    .connection
                    .client()
                    .inspect(|client| clients.push(client.clone())),
            };
            let (arguments, lines) = (&arguments, &lines);
            async move { arguments.start(&client?, name, lines).await }
        })
        .buffer_unordered(OPENED_AT_ONCE);
    let mut starting = Box::pin(starting);
    let print = |line: Line| output.result(&line, || line.text());
    let mut is_over = loop {
        tokio::select! {
            started = starting.next() => match started {
                Some(started) => {
                    let (worker, name) = started?;
                    let within = Duration::from_millis(arguments.drain_ms);
                    workers.spawn(live(worker, name, lines.clone(), ends.subscribe(), within));
                }
                None => break false,
            },
            Some(line) = said.recv() => print(line)?,
            () = signals.next() => break true,
        }
    };
    drop(starting);
    while !is_over {
        tokio::select! {
            Some(line) = said.recv() => print(line)?,
            ended = workers.join_next() => if ended.is_none() {
                while let Ok(line) = said.try_recv() {
                    print(line)?;
                }
                return Err(Failure::Failed(
                    "all workers were fenced: their sessions expired or were taken over".to_owned(),
                ));
            },
            () = signals.next() => is_over = true,
        }
    }
    ends.send_replace(true);
    loop {
        tokio::select! {
            biased;
            Some(line) = said.recv() => print(line)?,
            ended = workers.join_next() => if ended.is_none() {
                break;
            },
            () = signals.next() => return Ok(()),
        }
    }
    while let Ok(line) = said.try_recv() {
        print(line)?;
    }
    join_all(clients.into_iter().map(Client::close)).await;
    Ok(())
}

impl Arguments {
    fn crew(&self) -> Vec<Name> {
        let names = (self.first..).take(self.count as usize).map(|number| {
            let mut name = Name::usual(self.kind.into(), number as usize);
            if let Some(prefix) = &self.name {
                name.prefix.clone_from(prefix);
            }
            name
        });
        names.collect()
    }

    async fn start(
        &self,
        client: &Client,
        name: Name,
        lines: &mpsc::Sender<Line>,
    ) -> Result<(Worker, Name), Failure> {
        let habits = Habits {
            speed: self.speed,
            failure_rate: self.failure_rate,
            memory_bytes: self.memory_mb << 20,
        };
        let (of, told) = (name.clone(), lines.clone().downgrade());
        let quiet = self.quiet;
        let hear = move |(deed, work): quorate_workers::News<'_>| {
            if let Some(told) = told.upgrade().filter(|_| !quiet) {
                // Whoever reads slowly misses some.
                let _ = told.try_send(Line::of_work(&of, deed, work));
            }
        };
        let worker = quorate_workers::start(client, &name, habits, hear, |worker| {
            let worker = match &self.zone {
                Some(zone) => worker.zone(zone),
                None => worker,
            };
            worker
                .resource_group(&self.resource_group)
                .capacity("slots", self.slots)
                .ttl(Duration::from_millis(self.ttl_ms))
        });
        Ok((worker.await?, name))
    }
}

/// Says how a worker stands until it is over; empties it when the end comes.
async fn live(
    worker: Worker,
    name: Name,
    lines: mpsc::Sender<Line>,
    mut ends: watch::Receiver<bool>,
    within: Duration,
) {
    let mut states = worker.state();
    let epoch = worker.session().epoch().0;
    loop {
        let state = *states.borrow_and_update();
        let event = match state {
            WorkerState::Connecting => "connecting",
            WorkerState::Ready => "ready",
            WorkerState::Jeopardy { .. } => "in jeopardy",
            WorkerState::Draining => "draining",
            WorkerState::Fenced => "fenced",
            WorkerState::Closed => "closed",
        };
        // Nobody prints any more when the process ends.
        let _ = lines.send(Line::of(&name, event).under(epoch)).await;
        if state.is_over() {
            return;
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() {
                return;
            },
            _ = ends.wait_for(|ends| *ends) => break,
        }
    }
    let line = match worker.drain(within).await {
        Ok(left) => Line::of(&name, "ended").leaving(left),
        Err(_) => Line::of(&name, "left without a word: nobody leads"),
    };
    let _ = lines.send(line).await;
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
        let words = std::iter::once("worker").chain(line.split_whitespace());
        match Program::try_parse_from(words) {
            Ok(program) => Ok(program.arguments),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn workers_have_names_of_their_own() {
        let names = |line| -> Vec<String> {
            let arguments = parse(line).expect(line);
            arguments.crew().iter().map(Name::to_string).collect()
        };
        assert_eq!(names("--kind data --count 2"), ["data-1", "data-2"]);
        assert_eq!(names("--kind query --name q --first 7"), ["q-7"]);
    }

    #[test]
    fn wrong_flags_say_what_is_right() {
        let cases = [
            ("", "--kind"),
            ("--kind cook", "proxy, query, data, index"),
            ("--kind data --count 0", "0 is not in 1..=100000"),
            ("--kind data --speed fast", "a number from 0 to 1000000"),
            ("--kind data --speed NaN", "a number from 0 to 1000000"),
            ("--kind data --failure-rate 2", "a number from 0 to 1"),
        ];
        for (line, want) in cases {
            let error = parse(line).expect_err(line);
            assert!(error.contains(want), "{line}: {error}");
        }
    }
}
