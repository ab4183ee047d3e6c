//! A watcher of all changes, which occasionally disconnects and resumes from its last revision at any
//! replica.

use std::time::Duration;

use quorate_client::{Client, OnCompaction, WatchItem, v1};
use quorate_host::entropy;
use tokio::time::{sleep, timeout};

use super::{CALL_TIMEOUT, ClientContext, between_ms, now, one_line};
use crate::invariants::change_of;
use crate::phases;

/// In a healthy cluster, a watcher receives a change within this time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

struct Watcher<'a> {
    name: &'a str,
    context: &'a ClientContext,
    client: Client,
    /// The watcher has received every event up to this revision.
    known: u64,
}

pub(super) async fn run(name: &str, context: &ClientContext) {
    let client = match context.client(CALL_TIMEOUT) {
        Ok(client) => client,
        Err(error) => return context.violation(format!("{name}: {}", one_line(&error))),
    };
    let mut watcher = Watcher {
        name,
        context,
        client,
        known: 0,
    };
    while now() < phases::load_until() {
        let duration = between_ms(200, 4_000).min(phases::load_until().saturating_sub(now()));
        watcher.watch_for(duration).await;
        if entropy::random_u64().is_multiple_of(2) {
            sleep(between_ms(1, 500)).await;
        }
    }
    let latest = context.oracle.invariants(|all| all.watched.known());
    watcher.watch_for(DELIVERY_TIMEOUT).await;
    let known = watcher.known;
    if known < latest {
        context.violation(format!(
            "{name} did not receive revision {latest} in time; it is at {known}"
        ));
    }
    watcher.client.close().await;
}

impl Watcher<'_> {
    async fn watch_for(&mut self, duration: Duration) {
        let _ = timeout(duration, self.listen()).await;
        self.context
            .note(&format!("{} disconnects at revision {}", self.name, self.known));
    }

    /// Receives events, and returns only after a violation.
    async fn listen(&mut self) {
        let request = v1::WatchRequest {
            from_revision: self.known + 1,
            ..Default::default()
        };
        let mut watch = self.client.watch(request, OnCompaction::End);
        loop {
            let known = self.known;
            let (revision, events) = match watch.next().await {
                Some(Ok(WatchItem::Events { revision, events })) => (revision, events),
                Some(Ok(WatchItem::Synced { revision })) => (revision.max(known), Vec::new()),
                other => {
                    let what = format!("{} at revision {known}: {other:?}", self.name);
                    return self.context.violation(what);
                }
            };
            let events = events.iter().map(change_of).collect();
            self.context
                .oracle
                .invariants(|all| all.watched.received(known, revision, events));
            self.known = revision;
        }
    }
}
