//! Tasks that request timestamps continuously through several clients, and check that they increase.
//!
//! Each timestamp must be larger than all that any task had received before the request was sent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_client::Client;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::error::KitError;

/// The maximum number of violations that are kept.
const VIOLATIONS_MAX: usize = 10;

/// The running tasks. Dropping this aborts them.
#[derive(Debug)]
pub struct Takers {
    seen: Arc<Mutex<Seen>>,
    /// Held only so that dropping it aborts the tasks.
    _tasks: JoinSet<()>,
}

/// The combined observations of all tasks.
#[derive(Debug, Clone)]
pub struct Seen {
    /// The number of responses so far.
    pub answers: u64,
    /// The longest interval between two responses.
    pub longest_pause: Duration,
    /// Descriptions of timestamps that went backwards, and of failed requests.
    pub violations: Vec<String>,
    /// All timestamps received so far are below this.
    floor: u64,
    last: Instant,
}

impl Takers {
    /// Starts one task for each element of `counts`, which requests that many timestamps at a time. The tasks
    /// use `clients` round-robin.
    #[must_use]
    pub fn start(clients: &[Client], counts: impl IntoIterator<Item = u32>) -> Self {
        let seen = Arc::new(Mutex::new(Seen {
            answers: 0,
            longest_pause: Duration::ZERO,
            violations: Vec::new(),
            floor: 0,
            last: Instant::now(),
        }));
        let mut tasks = JoinSet::new();
        for (client, count) in clients.iter().cycle().zip(counts) {
            tasks.spawn(take(client.clone(), count, Arc::clone(&seen)));
        }
        Self { seen, _tasks: tasks }
    }

    /// Returns the observations so far.
    #[must_use]
    pub fn seen(&self) -> Seen {
        lock(&self.seen).clone()
    }

    /// Waits for `answers` more responses.
    ///
    /// # Errors
    /// [`KitError::Waited`] when they do not come within `patience`.
    pub async fn progress(&self, answers: u64, patience: Duration) -> Result<(), KitError> {
        let wanted = self.seen().answers + answers;
        let waiting = async {
            while self.seen().answers < wanted {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let waiting = timeout(patience, waiting).await;
        waiting.map_err(|_| {
            let seen = format!("{:?}", self.seen());
            KitError::waited(
                format!("{answers} more timestamp responses have arrived"),
                patience,
                seen,
            )
        })
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn take(client: Client, count: u32, seen: Arc<Mutex<Seen>>) {
    let timestamps = client.timestamps();
    loop {
        let floor = lock(&seen).floor;
        let taken = timestamps.take(count).await;
        let mut seen = lock(&seen);
        let violation = match taken {
            Ok(taken) => {
                seen.answers += 1;
                seen.floor = seen.floor.max(taken.end);
                seen.longest_pause = seen.longest_pause.max(seen.last.elapsed());
                seen.last = Instant::now();
                (taken.start < floor).then(|| format!("{taken:?} came after {floor}"))
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(violation) = violation
            && seen.violations.len() < VIOLATIONS_MAX
        {
            seen.violations.push(violation);
        }
    }
}
