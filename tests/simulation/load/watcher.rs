//! Watches all changes, and occasionally disconnects and resumes from its last revision at any replica.

use std::time::Duration;

use quorate_client::{Client, OnCompaction, WatchItem, v1};
use quorate_host::entropy;
use tokio::time::{sleep, timeout};

use super::{CALL_TIMEOUT, ClientContext, error_line, now, random_ms};
use crate::invariants::summarize_event;
use crate::phases;

/// In a healthy cluster, a watcher receives a change within this time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

struct Watcher<'a> {
    name: &'a str,
    context: &'a ClientContext,
    client: Client,
    /// The watcher has received every event up to this revision.
    seen_revision: u64,
}

pub(super) async fn run(name: &str, context: &ClientContext) {
    let client = match context.client(CALL_TIMEOUT) {
        Ok(client) => client,
        Err(error) => return context.violation(format!("{name}: {}", error_line(&error))),
    };
    let mut watcher = Watcher {
        name,
        context,
        client,
        seen_revision: 0,
    };
    while now() < phases::load_end() {
        let duration = random_ms(200, 4_000).min(phases::load_end().saturating_sub(now()));
        watcher.watch_for(duration).await;
        if entropy::random_u64().is_multiple_of(2) {
            sleep(random_ms(1, 500)).await;
        }
    }
    let latest = context
        .oracle
        .invariants(|checks| checks.watched.known_revision());
    watcher.watch_for(DELIVERY_TIMEOUT).await;
    let seen_revision = watcher.seen_revision;
    if seen_revision < latest {
        context.violation(format!(
            "{name} did not receive revision {latest} in time; it is at {seen_revision}"
        ));
    }
    watcher.client.close().await;
}

impl Watcher<'_> {
    async fn watch_for(&mut self, duration: Duration) {
        let _ = timeout(duration, self.listen()).await;
        self.context.trace(&format!(
            "{} disconnects at revision {}",
            self.name, self.seen_revision
        ));
    }

    /// Receives events, and returns only after a violation.
    async fn listen(&mut self) {
        let request = v1::WatchRequest {
            from_revision: self.seen_revision + 1,
            ..Default::default()
        };
        let mut watch = self.client.watch(request, OnCompaction::End);
        loop {
            let seen_revision = self.seen_revision;
            let (revision, events) = match watch.next().await {
                Some(Ok(WatchItem::Events { revision, events })) => (revision, events),
                Some(Ok(WatchItem::Synced { revision })) => (revision.max(seen_revision), Vec::new()),
                other => {
                    let what = format!("{} at revision {seen_revision}: {other:?}", self.name);
                    return self.context.violation(what);
                }
            };
            let events = events.iter().map(summarize_event).collect();
            self.context
                .oracle
                .invariants(|checks| checks.watched.received(seen_revision, revision, events));
            self.seen_revision = revision;
        }
    }
}
