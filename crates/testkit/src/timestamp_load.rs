//! Tasks that request timestamps continuously through several clients, and check that they increase.
//!
//! Each timestamp must be larger than all that any task had received before the request was sent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_client::Client;
use tokio::task::JoinSet;
use tokio::time::{self, sleep};

use crate::error::KitError;

const VIOLATIONS_MAX: usize = 10;

/// The running tasks. Dropping this aborts them.
#[derive(Debug)]
pub struct TimestampLoad {
    stats: Arc<Mutex<TimestampStats>>,
    _tasks: JoinSet<()>,
}

/// The combined observations of all tasks.
#[derive(Debug, Clone)]
pub struct TimestampStats {
    /// The number of responses so far.
    pub answers: u64,
    /// The longest interval between two responses.
    pub longest_pause: Duration,
    /// Descriptions of timestamps that went backwards, and of failed requests.
    pub violations: Vec<String>,
    next_min: u64,
    last_response: Instant,
}

impl TimestampLoad {
    /// Starts one task for each element of `counts`, which requests that many timestamps at a time. The tasks
    /// use `clients` round-robin.
    #[must_use]
    pub fn start(clients: &[Client], counts: impl IntoIterator<Item = u32>) -> Self {
        let stats = Arc::new(Mutex::new(TimestampStats {
            answers: 0,
            longest_pause: Duration::ZERO,
            violations: Vec::new(),
            next_min: 0,
            last_response: Instant::now(),
        }));
        let mut tasks = JoinSet::new();
        for (client, count) in clients.iter().cycle().zip(counts) {
            tasks.spawn(request_forever(client.clone(), count, Arc::clone(&stats)));
        }
        Self { stats, _tasks: tasks }
    }

    /// Returns the observations so far.
    #[must_use]
    pub fn stats(&self) -> TimestampStats {
        lock(&self.stats).clone()
    }

    /// Waits for `responses` more responses.
    pub async fn progress(&self, responses: u64, timeout: Duration) -> Result<(), KitError> {
        let wanted = self.stats().answers + responses;
        let waiting = async {
            while self.stats().answers < wanted {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let waiting = time::timeout(timeout, waiting).await;
        waiting.map_err(|_| {
            let stats = format!("{:?}", self.stats());
            KitError::timed_out(
                format!("{responses} more timestamp responses have arrived"),
                timeout,
                stats,
            )
        })
    }
}

fn lock(stats: &Mutex<TimestampStats>) -> MutexGuard<'_, TimestampStats> {
    stats.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn request_forever(client: Client, count: u32, stats: Arc<Mutex<TimestampStats>>) {
    let timestamps = client.timestamps();
    loop {
        let next_min = lock(&stats).next_min;
        let taken = timestamps.take(count).await;
        let mut stats = lock(&stats);
        let violation = match taken {
            Ok(taken) => {
                stats.answers += 1;
                stats.next_min = stats.next_min.max(taken.end);
                stats.longest_pause = stats.longest_pause.max(stats.last_response.elapsed());
                stats.last_response = Instant::now();
                (taken.start < next_min).then(|| format!("{taken:?} was returned after {next_min}"))
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(violation) = violation
            && stats.violations.len() < VIOLATIONS_MAX
        {
            stats.violations.push(violation);
        }
    }
}
