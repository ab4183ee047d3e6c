//! The `PoolRoutes` service. It passes raw bytes, so that a response is encoded once for all routers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use futures_util::stream;
use prost::Message;
use prost::bytes::Bytes;
use quorate_api::v1::error_detail::Kind;
use quorate_api::{BytesCodec, status_with_detail, v1};
use quorate_replica::Unavailable;
use quorate_server::Lifecycle;
use quorate_types::limits::{NAME_BYTES_MAX, REQUEST_BYTES_MAX};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::server::Grpc;
use tonic::{Code, Request, Response, Status};
use tower::service_fn;

use super::handler::{ResponseStream, RpcResult};
use crate::auth::Authorizer;
use crate::context::ServiceContext;
use crate::convert::Malformed;
use crate::permission_check::PermissionCheck;
use crate::routes::feed::{Feed, Feeds, LAG_MAX};
use crate::routes::table::{Cursor, revision_of};
use crate::{deadline, status};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const BEHIND: &str = "this replica is behind the leader, or there is no leader";

struct PoolRoutes {
    context: ServiceContext,
    authorizer: Arc<dyn Authorizer>,
    feeds: Arc<Feeds>,
}

pub(super) fn add(
    router: Router,
    context: ServiceContext,
    authorizer: Arc<dyn Authorizer>,
    lifecycle: &Lifecycle,
) -> Router {
    let feeds = Feeds::new(
        context.replica().clone(),
        lifecycle.tasks.clone(),
        lifecycle.stopping.clone(),
    );
    let service = Arc::new(PoolRoutes {
        context,
        authorizer,
        feeds,
    });
    let serve = move |request: http::Request<Body>| {
        let service = Arc::clone(&service);
        async move {
            let method = service_fn(move |request| Box::pin(Arc::clone(&service).watch(request)));
            let codec = BytesCodec(v1::WatchRoutesRequest::decode);
            let mut grpc = Grpc::new(codec).max_decoding_message_size(REQUEST_BYTES_MAX);
            Ok::<_, Infallible>(grpc.server_streaming(method, request).await)
        }
    };
    router.route_service("/quorate.v1.PoolRoutes/WatchRoutes", service_fn(serve))
}

impl PoolRoutes {
    async fn watch(
        self: Arc<Self>,
        request: Request<v1::WatchRoutesRequest>,
    ) -> RpcResult<ResponseStream<Bytes>> {
        let check = PermissionCheck::of(&request);
        let (metadata, _, request) = request.into_parts();
        let opened = self
            .context
            .shutdown_token()
            .run_until_cancelled(self.open(&metadata, &check, request))
            .await;
        let reader = opened.ok_or_else(|| status::unavailable(Unavailable::Stopped))??;
        let responses = stream::try_unfold(reader, |mut reader| async move {
            let response = reader.next().await?;
            Ok::<_, Status>(Some((response, reader)))
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn open(
        &self,
        metadata: &MetadataMap,
        check: &PermissionCheck,
        request: v1::WatchRoutesRequest,
    ) -> Result<Reader, Status> {
        let (replica, deadline) = (self.context.replica(), deadline::for_call(metadata));
        self.context.wait_for_start(deadline).await?;
        let login = self.authorizer.require_login(metadata, deadline);
        login.await.map_err(status::unauthorized)?;
        let v1::WatchRoutesRequest { pool, position } = request;
        check.require(&pool).await?;
        if !(1..=NAME_BYTES_MAX).contains(&pool.len()) || !pool.bytes().all(|byte| byte.is_ascii_graphic()) {
            let rule = format!("must be 1 to {NAME_BYTES_MAX} visible ASCII characters");
            return Err(status::malformed(Malformed::new("pool", rule)));
        }
        let (cluster, _) = replica.identity().ok_or_else(|| resume_elsewhere(BEHIND))?;
        let known = revision_of(&position, &cluster.to_bytes());
        let revision = match known {
            Some(revision) => revision,
            None if position.is_empty() => {
                replica
                    .read_anywhere(deadline)
                    .await
                    .map_err(status::unavailable)?
                    .revision()
                    .0
            }
            None => {
                return Err(status::malformed(Malformed::new(
                    "position",
                    "is not from this cluster",
                )));
            }
        };
        let (feed, mut changed) = self.feeds.subscribe(&pool).map_err(status::unavailable)?;
        let reached = timeout_at(deadline, feed.wait_for(revision)).await;
        reached.map_err(|_| resume_elsewhere(BEHIND))?;
        changed.mark_changed();
        Ok(Reader {
            feed,
            changed,
            cursor: Cursor::new(known),
            opened_at: Instant::now(),
            ended: self.context.shutdown_token().child_token(),
        })
    }
}

struct Reader {
    feed: Arc<Feed>,
    changed: watch::Receiver<()>,
    cursor: Cursor,
    opened_at: Instant,
    ended: CancellationToken,
}

impl Reader {
    async fn next(&mut self) -> Result<Bytes, Status> {
        if self.cursor.is_complete() {
            let due = timeout(HEARTBEAT_INTERVAL, self.changed.changed());
            self.ended.run_until_cancelled(due).await;
            // Each stream is served for a while, so that routers still get changes if all replicas are slow.
            if !self.feed.is_current() && self.opened_at.elapsed() > LAG_MAX {
                return Err(resume_elsewhere(BEHIND));
            }
        }
        if self.ended.is_cancelled() {
            return Err(resume_elsewhere("this replica is stopping"));
        }
        self.changed.mark_unchanged();
        Ok(self.feed.read(&mut self.cursor))
    }
}

fn resume_elsewhere(why: &str) -> Status {
    status_with_detail(Code::Unavailable, why, Kind::NotLeader(v1::NotLeader::default()))
}
