//! Finds out whether a pool's worker responds now. A probe is a `STOP` for a run that does not exist.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_api::v1;
use quorate_coordinator::LeaseId;
use quorate_replica::Replica;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// A stream with more probes waiting than this does not respond anyway.
const QUEUED_MAX: usize = 64;
/// The planner repeats its probes, but a slow worker must still be able to respond to one.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends probes on one stream. A probe's sender is dropped if that stream ends first.
pub(super) type Prober = mpsc::Sender<oneshot::Sender<()>>;

pub(super) struct Probes {
    requests: mpsc::Receiver<oneshot::Sender<()>>,
    sent: BTreeMap<u64, oneshot::Sender<()>>,
}

impl Probes {
    pub(super) fn new() -> (Self, Prober) {
        let ((prober, requests), sent) = (mpsc::channel(QUEUED_MAX), BTreeMap::new());
        (Self { requests, sent }, prober)
    }

    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<v1::RunOrder> {
        let waiter = self.requests.recv().await?;
        // A worker repeats its reports when it resumes, also those about the probes of another leader.
        let token = quorate_host::entropy::random_u64();
        self.sent.retain(|_, waiter| !waiter.is_closed());
        self.sent.insert(token, waiter);
        Some(v1::RunOrder {
            action: v1::run_order::Action::Stop.into(),
            token,
            ..Default::default()
        })
    }

    pub(super) fn on_report(&mut self, report: &v1::RunReport) {
        if report.key.is_empty()
            && let Some(waiter) = self.sent.remove(&report.token)
        {
            // The waiter may have given up.
            let _ = waiter.send(());
        }
    }
}

pub(super) async fn probe(session: LeaseId, stream: &Prober) -> Option<LeaseId> {
    let (waiter, response) = oneshot::channel();
    stream.try_send(waiter).ok()?;
    response.await.ok().map(|()| session)
}

/// Sends the planner's probes until the replica stops. `prober` finds the current stream of a session.
pub(super) async fn serve_planner(replica: &Replica, prober: impl Fn(LeaseId) -> Option<Prober>) {
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(responded) = in_flight.next() => {
                if let Ok(Some(session)) = responded && replica.record_worker_response(session).is_err() {
                    return;
                }
            }
            sessions = replica.next_worker_probes() => {
                let Ok(sessions) = sessions else { return };
                for session in sessions {
                    let stream = prober(session);
                    in_flight.push(timeout(RESPONSE_TIMEOUT, async move { probe(session, &stream?).await }));
                }
            }
        }
    }
}
