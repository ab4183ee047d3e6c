//! `quorate worker`: runs simulated workers in their own process, for demos, load tests and crash tests.
//!
//! They follow the same protocol as real workers. The first signal drains them and closes their sessions, and
//! the second exits at once. A worker is fenced when the cluster ends its session. It is not restarted,
//! because another worker with its name may have replaced it.

mod line;

use std::time::Duration;

use clap::value_parser;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use quorate_client::{Client, Worker, WorkerState, v1};
use quorate_config::value::millis;
use quorate_workers::{SimulationConfig, WorkerName};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::write_or_stop;
use crate::serve::raise_open_files_limit;
use crate::signals::Signals;
use line::EventLine;

/// When the output queue is full, lines about assignments are dropped.
const QUEUED_LINES_MAX: usize = 16_384;
const SPEED_MAX: f64 = 1e6;
const OPEN_CONCURRENCY: usize = 64;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example: quorate worker --kind query --count 4 --seeds 10.0.0.1:2379 --speed 10")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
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
    #[arg(long, value_name = "PART", default_value_t = 0.0, value_parser = fraction)]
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

fn fraction(text: &str) -> Result<f64, String> {
    number(text, 1.0).ok_or_else(|| "expected a number from 0 to 1".to_owned())
}

/// Runs until a signal, or until all workers have been fenced.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    raise_open_files_limit();
    let connections = arguments.connections.min(arguments.count) as usize;
    let mut clients: Vec<Client> = Vec::new();
    let output = arguments.connection.output();
    let (lines, mut line_receiver) = mpsc::channel(QUEUED_LINES_MAX);
    let shutdown = watch::Sender::new(false);
    let mut workers = JoinSet::new();
    let names = arguments.names();
    let starting = stream::iter(names.into_iter().enumerate())
        .map(|(index, name)| {
            // A client connects as soon as it is created. Create each with its first worker, so that they do
            // not all connect at once.
            let client = match clients.get(index % connections) {
                Some(client) => Ok(client.clone()),
                None => arguments
                    .connection
                    .client()
                    .inspect(|client| clients.push(client.clone())),
            };
            let (arguments, lines) = (&arguments, &lines);
            async move { arguments.start(&client?, name, lines).await }
        })
        .buffer_unordered(OPEN_CONCURRENCY);
    let mut starting = Box::pin(starting);
    let print = |line: EventLine| write_or_stop(&output.render(&line, || line.text())?);
    let mut is_stopping = loop {
        tokio::select! {
            started = starting.next() => match started {
                Some(started) => {
                    let (worker, name) = started?;
                    let drain_timeout = Duration::from_millis(arguments.drain_ms);
                    workers.spawn(monitor(worker, name, lines.clone(), shutdown.subscribe(), drain_timeout));
                }
                None => break false,
            },
            Some(line) = line_receiver.recv() => print(line)?,
            _ = signals.next() => break true,
        }
    };
    drop(starting);
    while !is_stopping {
        tokio::select! {
            Some(line) = line_receiver.recv() => print(line)?,
            ended = workers.join_next() => if ended.is_none() {
                while let Ok(line) = line_receiver.try_recv() {
                    print(line)?;
                }
                return Err(Failure::Failed(
                    "all workers were fenced: their sessions expired or were taken over".to_owned(),
                ));
            },
            _ = signals.next() => is_stopping = true,
        }
    }
    shutdown.send_replace(true);
    loop {
        tokio::select! {
            biased;
            Some(line) = line_receiver.recv() => print(line)?,
            ended = workers.join_next() => if ended.is_none() {
                break;
            },
            _ = signals.next() => return Ok(()),
        }
    }
    while let Ok(line) = line_receiver.try_recv() {
        print(line)?;
    }
    join_all(clients.into_iter().map(Client::close)).await;
    Ok(())
}

impl Arguments {
    fn names(&self) -> Vec<WorkerName> {
        let names = (self.first..).take(self.count as usize).map(|number| {
            let mut name = WorkerName::with_default_prefix(self.kind.into(), number as usize);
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
        name: WorkerName,
        lines: &mpsc::Sender<EventLine>,
    ) -> Result<(Worker, WorkerName), Failure> {
        let simulation = SimulationConfig {
            speed: self.speed,
            failure_rate: self.failure_rate,
            memory_bytes: self.memory_mb << 20,
        };
        let (worker_name, sender) = (name.clone(), lines.clone().downgrade());
        let quiet = self.quiet;
        let on_event = move |(activity, assignment): quorate_workers::Event<'_>| {
            if let Some(sender) = sender.upgrade().filter(|_| !quiet) {
                // Drop the line if the queue is full.
                let _ = sender.try_send(EventLine::of_assignment(&worker_name, activity, assignment));
            }
        };
        let worker = quorate_workers::start(client, &name, simulation, on_event, |worker| {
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

/// Reports a worker's state changes until its session ends. At shutdown, drains the worker.
async fn monitor(
    worker: Worker,
    name: WorkerName,
    lines: mpsc::Sender<EventLine>,
    mut shutdown: watch::Receiver<bool>,
    drain_timeout: Duration,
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
        // Sending fails only while the process exits.
        let _ = lines.send(EventLine::new(&name, event).with_epoch(epoch)).await;
        if state.is_over() {
            return;
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() {
                return;
            },
            _ = shutdown.wait_for(|shutdown| *shutdown) => break,
        }
    }
    let line = match worker.drain(drain_timeout).await {
        Ok(remaining) => EventLine::new(&name, "ended").with_assignments_left(remaining),
        Err(_) => EventLine::new(&name, "ended without draining"),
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
    fn worker_names_follow_the_flags() {
        let names = |line| -> Vec<String> {
            let arguments = parse(line).expect(line);
            arguments.names().iter().map(WorkerName::to_string).collect()
        };
        assert_eq!(names("--kind data --count 2"), ["data-1", "data-2"]);
        assert_eq!(names("--kind query --name q --first 7"), ["q-7"]);
    }

    #[test]
    fn invalid_flags_get_a_helpful_error() {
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
