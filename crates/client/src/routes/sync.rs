//! Keeps a table up to date from one replica after another, by the rules of pool_routes.proto.

use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::pool_routes_client::PoolRoutesClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::table::{Changes, Table};
use crate::call::{AttemptResult, Failure, Router, Target};
use crate::deadline::lenient_timeout;
use crate::error::{Error, Outcome};
use crate::status_text::describe_status;
use crate::topology::{Topology, wait_until_closed};
use crate::transport::Transport;

/// The limit doubles after each silence, because the cause may be a slow link or a busy cluster.
const SILENCE_MIN: Duration = Duration::from_secs(3);
const SILENCE_MAX: Duration = Duration::from_secs(24);
/// A wrong password costs the replica a hash.
const REJECTED_PAUSE: Duration = Duration::from_secs(3);

/// Runs until the table is dropped, the client is closed, or the first snapshot is rejected.
pub(super) async fn run(topology: Arc<Topology>, pool: String, table: watch::Sender<Table>) {
    let mut views = topology.watch_view();
    let request = v1::WatchRoutesRequest {
        pool,
        position: Vec::new(),
    };
    let mut subscription = Subscription {
        request,
        table: &table,
        silence: SILENCE_MIN,
    };
    tokio::select! {
        biased;
        () = table.closed() => {}
        () = wait_until_closed(&mut views) => {}
        () = subscription.follow(Router::new(&topology, Target::Any).safe_to_resend()) => {}
    }
}

struct Subscription<'a> {
    request: v1::WatchRoutesRequest,
    table: &'a watch::Sender<Table>,
    silence: Duration,
}

impl Subscription<'_> {
    async fn follow(&mut self, mut router: Router) {
        while let Some(route) = router.next_route().await {
            let began = Instant::now();
            let status = match router
                .run_attempt(&route, Box::pin(self.read(route.transport.clone())))
                .await
            {
                AttemptResult::Completed(Err(status)) => status,
                _ => Status::unavailable("the connection was lost"),
            };
            if began.elapsed() > Duration::from_secs(1) {
                router.reset_backoff();
            }
            router.on_failure(&route);
            let (is_rejected, error) = match Failure::classify(&status) {
                Failure::Final(error) | Failure::Protocol(error) => (true, error),
                _ => {
                    let why = format!("{}: {}", route.address, describe_status(&status));
                    (
                        false,
                        Error::Unavailable {
                            outcome: Outcome::NotExecuted,
                            why,
                        },
                    )
                }
            };
            self.table
                .send_modify(|table| table.error = Some(error.duplicate()));
            if is_rejected {
                if self.request.position.is_empty() {
                    return;
                }
                tracing::warn!(pool = self.request.pool, %error, "cannot update the routes");
                sleep(REJECTED_PAUSE).await;
            }
        }
    }

    async fn read(&mut self, transport: Transport) -> Result<Infallible, Status> {
        let (mut client, request) = (PoolRoutesClient::new(transport), self.request.clone());
        let mut stream = self
            .unless_silent(client.watch_routes(request))
            .await?
            .into_inner();
        let mut changes = Changes::default();
        while let Some(mut response) = self.unless_silent(stream.message()).await? {
            let (position, current) = (take(&mut response.position), response.current);
            changes.add(response);
            if !position.is_empty() {
                (self.request.position, self.silence) = (position, SILENCE_MIN);
                self.table
                    .send_modify(|table| table.apply(take(&mut changes), current));
            }
        }
        Err(Status::unavailable("the stream ended"))
    }

    async fn unless_silent<T>(
        &mut self,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        lenient_timeout(self.silence, response).await.unwrap_or_else(|| {
            self.silence = SILENCE_MAX.min(self.silence * 2);
            Err(Status::unavailable("no response"))
        })
    }
}
