//! The workers: proxies, query nodes, data nodes and index nodes, which take work and can be killed.
//!
//! Promises: a worker whose session is fenced begins anew, as a supervisor would have it; so does one that was killed, but late enough
//! that others have its work by then. At the end every session is closed, as long as somebody leads.

use std::time::Duration;

use quorate_client::{Client, Worker, WorkerState, v1};
use quorate_workers::{Habits, Name};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::super::event::{Event, Held, Session, Tone};
use super::super::poll::{Events, tell};

/// Between two attempts to open a session.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// A killed worker is started again after this.
const DEAD_FOR: Duration = Duration::from_secs(8);
/// How long a session may take to open.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long it may take to close.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);
/// Between two looks at what a worker holds.
const LOOK_EVERY: Duration = Duration::from_millis(100);

const KINDS: [v1::WorkerKind; 4] = [
    v1::WorkerKind::Proxy,
    v1::WorkerKind::QueryNode,
    v1::WorkerKind::DataNode,
    v1::WorkerKind::IndexNode,
];

/// The worker in this place.
pub(in super::super) fn name(number: usize) -> Name {
    Name::usual(KINDS[number % KINDS.len()], number / KINDS.len() + 1)
}

/// What is to become of the workers.
#[derive(Debug, Clone, Default)]
pub(in super::super) struct Fate {
    /// All end in order.
    pub(in super::super) ends: bool,
    /// How often each was killed.
    pub(in super::super) kills: Vec<u64>,
}

/// One worker's view of [`Fate`].
struct Own {
    number: usize,
    killed: u64,
    fate: watch::Receiver<Fate>,
}

/// Why a worker does not go on.
enum Stopped {
    Ended,
    Killed,
    /// Its session is over.
    Fenced,
    /// Nobody listens any more.
    Unheard,
}

impl Own {
    /// Waits for the end, or for being killed.
    async fn comes(&mut self) -> Stopped {
        let (number, killed) = (self.number, self.killed);
        let kills = |fate: &Fate| fate.kills.get(number).copied().unwrap_or_default();
        let comes = self.fate.wait_for(|fate| fate.ends || kills(fate) > killed).await;
        let comes = comes.map(|fate| (fate.ends, kills(&fate)));
        match comes {
            Ok((true, _)) => Stopped::Ended,
            Ok((false, kills)) => {
                self.killed = kills;
                Stopped::Killed
            }
            // Whoever could say so is gone, and this task will be, too.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Works until the end, or until nobody listens.
pub(in super::super) async fn run(
    client: Client,
    number: usize,
    events: Events,
    fate: watch::Receiver<Fate>,
) {
    let client = client.with_deadline(PATIENCE);
    let name = name(number);
    let mut own = Own {
        number,
        killed: 0,
        fate,
    };
    loop {
        let starting = quorate_workers::start(
            &client,
            &name,
            Habits::default(),
            |_| {},
            |worker| worker.resource_group("default"),
        );
        let stopped = tokio::select! {
            started = Box::pin(starting) => match started {
                Ok(worker) => live(worker, &mut own, &events).await,
                Err(error) => {
                    let text = format!("worker {name} cannot open a session: {error}");
                    let heard = tell(&events, Event::Said(Tone::Warn, text)).await;
                    if heard { Stopped::Fenced } else { Stopped::Unheard }
                }
            },
            stopped = own.comes() => stopped,
        };
        let rest = match stopped {
            Stopped::Ended | Stopped::Unheard => return,
            Stopped::Killed => DEAD_FOR,
            Stopped::Fenced => AGAIN_AFTER,
        };
        let session = Session::Connecting;
        let held = Held::default();
        let heard = tell(&events, Event::Worker { number, session }).await
            && tell(&events, Event::Holds { number, held }).await;
        if !heard {
            return;
        }
        tokio::select! {
            () = sleep(rest) => {}
            Stopped::Ended = own.comes() => return,
        }
    }
}

/// Tells how a worker stands and what it holds, until it stops.
async fn live(worker: Worker, own: &mut Own, events: &Events) -> Stopped {
    let number = own.number;
    let epoch = worker.session().epoch().0;
    let mut states = worker.state();
    let mut known = Held::default();
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    states.mark_changed();
    loop {
        let event = tokio::select! {
            changed = states.changed() => {
                let state = if changed.is_ok() { *states.borrow_and_update() } else { WorkerState::Closed };
                let session = match state {
                    WorkerState::Connecting => Session::Connecting,
                    WorkerState::Ready | WorkerState::Draining => Session::Ready { epoch },
                    WorkerState::Jeopardy { .. } => Session::Jeopardy,
                    WorkerState::Fenced | WorkerState::Closed => Session::Fenced,
                };
                Event::Worker { number, session }
            }
            _ = looks.tick() => {
                let held = held(&worker);
                if held == known {
                    continue;
                }
                known = held;
                Event::Holds { number, held }
            }
            stopped = own.comes() => {
                if matches!(stopped, Stopped::Ended) {
                    // Without a leader the session expires by itself.
                    let _ = timeout(CLOSE_WITHIN, worker.close()).await;
                }
                // To the cluster, one that is dropped without a word has crashed.
                return stopped;
            }
        };
        let is_over = matches!(
            event,
            Event::Worker {
                session: Session::Fenced,
                ..
            }
        );
        if !tell(events, event).await {
            return Stopped::Unheard;
        }
        if is_over {
            return Stopped::Fenced;
        }
    }
}

fn held(worker: &Worker) -> Held {
    let mut held = Held::default();
    for assignment in worker.held() {
        match assignment.work.map(|work| work.kind()) {
            Some(v1::WorkKind::DataChannel | v1::WorkKind::QueryChannel) => held.channels += 1,
            Some(v1::WorkKind::QuerySegment) => held.segments += 1,
            Some(v1::WorkKind::IndexTask) => held.tasks += 1,
            Some(v1::WorkKind::Unspecified) | None => {}
        }
    }
    held
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn workers_are_of_all_kinds_and_differ() {
        let names: Vec<String> = (0..6).map(|number| name(number).to_string()).collect();
        assert_eq!(
            names,
            ["proxy-1", "query-1", "data-1", "index-1", "proxy-2", "query-2"]
        );
        let all: BTreeSet<String> = (0..1_000).map(|number| name(number).to_string()).collect();
        assert_eq!(all.len(), 1_000);
    }
}
