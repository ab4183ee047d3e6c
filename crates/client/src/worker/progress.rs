//! Lets a slow handler show that it does not hang.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CURRENT: Progress;
}

/// Reports that a handler of a [`Worker`](crate::Worker) is advancing, which restarts its assignment's deadline.
///
/// ```no_run
/// # async fn load(_: &str) {}
/// # fn example(builder: quorate_client::WorkerBuilder) -> quorate_client::WorkerBuilder {
/// builder.on_assign(|_, _| async {
///     for file in ["ids", "vectors"] {
///         load(file).await;
///         quorate_client::Progress::current().advance();
///     }
///     Ok(())
/// })
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Progress(Arc<AtomicBool>);

impl Progress {
    /// Returns the handle of the calling handler. Get it there, and move it into any task or thread that the handler
    /// starts: anywhere else, this returns a handle that has no effect.
    #[must_use]
    pub fn current() -> Self {
        CURRENT
            .try_with(Self::clone)
            .unwrap_or_else(|_| Self(Arc::default()))
    }

    /// Call this after each piece of work, and never from a timer, which would hide a hang. It only sets a flag,
    /// which the worker sends once a second.
    pub fn advance(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The progress of a worker's running handlers, each named by a key.
#[derive(Default)]
pub(crate) struct ProgressTracker<K>(Mutex<Vec<Tracked<K>>>);

struct Tracked<K> {
    key: K,
    progress: Progress,
    running: Weak<()>,
    is_new: bool,
}

impl<K: Clone> ProgressTracker<K> {
    /// Gives `handler` its [`Progress::current`].
    pub(crate) fn track<F: Future>(&self, key: K, handler: F) -> impl Future<Output = F::Output> + use<K, F> {
        let (progress, running) = (Progress(Arc::default()), Arc::new(()));
        self.lock().push(Tracked {
            key,
            progress: progress.clone(),
            running: Arc::downgrade(&running),
            is_new: true,
        });
        CURRENT.scope(progress, async move {
            let _running = running;
            handler.await
        })
    }

    /// Waits until a handler has advanced, and returns all that have. Those that have begun are included once,
    /// because the cluster assumes that an assignment without any report is queued behind the others.
    pub(crate) async fn next_batch(&self) -> Vec<K> {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let mut handlers = self.lock();
            handlers.retain(|handler| handler.running.strong_count() > 0);
            if handlers
                .iter()
                .any(|handler| handler.progress.0.load(Ordering::Relaxed))
            {
                let advanced = |handler: &mut Tracked<K>| {
                    let is_new = std::mem::take(&mut handler.is_new);
                    (handler.progress.0.swap(false, Ordering::Relaxed) || is_new).then(|| handler.key.clone())
                };
                return handlers.iter_mut().filter_map(advanced).collect();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Tracked<K>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
