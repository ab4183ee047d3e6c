//! Counts gRPC and JSON gateway calls by method and status code, and times the unary ones. Each call gets its record here.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Bytes, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use prost_reflect::DescriptorPool;
use quorate_host::BoxFuture;
use quorate_host::request::enter;
use quorate_types::Histogram;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::descriptors;
use crate::forwarding_permits::ForwardingPermits;
use crate::requests::{MethodTraits, RequestLog, RequestRecord};

/// The `grpc_code` label of each status code, as etcd spells it.
pub(super) const GRPC_CODE_LABELS: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) started: u64,
    /// Indexed by status code.
    pub(super) handled: [u64; GRPC_CODE_LABELS.len()],
    /// Empty for a method that streams, or waits for a lock.
    pub(super) latency: Histogram,
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
}

pub(super) struct Method {
    pub(super) service: String,
    pub(super) name: String,
    pub(super) kind: &'static str,
    /// `None` for the methods of a service without descriptors.
    traits: Option<Arc<MethodTraits>>,
    totals: Mutex<Totals>,
}

impl Method {
    pub(super) fn is_timed(&self) -> bool {
        self.kind == "unary" && self.traits.as_ref().is_some_and(|traits| traits.can_be_slow)
    }

    pub(super) fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock()
    }
}

/// The gRPC services, with a count of their calls. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MeteredRoutes {
    routes: Routes,
    pub(crate) log: Arc<RequestLog>,
    /// Keyed by path, or by `/SERVICE` for a program's methods without descriptors. Other paths are not counted,
    /// so a client cannot add series.
    methods: Arc<HashMap<String, Arc<Method>>>,
    /// Each call that this replica forwards holds one. The replica that serves the call counts it by its method.
    pub(crate) forwarding_permits: ForwardingPermits,
}

impl MeteredRoutes {
    pub(crate) fn new(
        routes: Routes,
        log: Arc<RequestLog>,
        program_services: &[&str],
        program_descriptors: &[&[u8]],
    ) -> Self {
        let mut methods = HashMap::new();
        for service in program_services {
            let undescribed = Method {
                service: (*service).to_owned(),
                name: "unknown".to_owned(),
                kind: "unknown",
                traits: None,
                totals: Mutex::default(),
            };
            methods.insert(format!("/{service}"), Arc::new(undescribed));
        }
        let pools: Vec<_> = program_descriptors
            .iter()
            .flat_map(|set| DescriptorPool::decode(*set))
            .collect();
        for service in pools
            .iter()
            .chain([descriptors::pool()])
            .flat_map(DescriptorPool::services)
        {
            for method in service.methods() {
                let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                    (false, false) => "unary",
                    (false, true) => "server_stream",
                    (true, false) => "client_stream",
                    (true, true) => "bidi_stream",
                };
                let metered = Method {
                    service: service.full_name().to_owned(),
                    name: method.name().to_owned(),
                    kind,
                    traits: Some(Arc::new(MethodTraits::of(&method))),
                    totals: Mutex::default(),
                };
                methods.insert(descriptors::grpc_path(&method), Arc::new(metered));
            }
        }
        let methods = Arc::new(methods);
        Self {
            routes,
            log,
            methods,
            forwarding_permits: ForwardingPermits::default(),
        }
    }

    /// Routes that fail every call with this status, and count and log it like these.
    pub(crate) fn failing_with(&self, status: impl Fn() -> Status + Clone + Send + Sync + 'static) -> Self {
        let fail = move || std::future::ready(status().into_http::<axum::body::Body>());
        Self {
            routes: axum::Router::new().fallback(fail).into(),
            ..self.clone()
        }
    }

    pub(crate) fn has_method(&self, path: &str) -> bool {
        self.methods.contains_key(path)
    }

    pub(super) fn methods(&self) -> impl Iterator<Item = &Arc<Method>> {
        self.methods.values()
    }

    /// The durations of each method's finished unary calls, except for calls that are meant to wait.
    pub(crate) fn request_times(&self) -> impl Iterator<Item = Histogram> {
        self.methods().map(|method| method.totals().latency)
    }

    pub(crate) fn call<B>(&self, request: Request<B>) -> BoxFuture<'static, Response<Body>>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<tower::BoxError>,
    {
        let routes = self.routes.clone();
        let path = request.uri().path();
        let of_service = || self.methods.get(path.rsplit_once('/')?.0);
        let Some(method) = self.methods.get(path).or_else(of_service) else {
            return Box::pin(async move {
                let Ok(response) = routes.oneshot(request).await;
                response
            });
        };
        let traits = method
            .traits
            .clone()
            .unwrap_or_else(|| Arc::new(MethodTraits::undescribed(path)));
        let record = RequestRecord::new(Arc::clone(&self.log), traits, &request);
        let mut call = Call::start(method, Arc::clone(&record));
        let method = Arc::clone(method);
        let count = move |frame: Frame<Bytes>| {
            method.totals().received_bytes += data_bytes(&frame);
            if let Some(data) = frame.data_ref() {
                record.on_received(data);
            }
            frame
        };
        let request = request.map(|body| Body::new(body.map_frame(count)));
        Box::pin(async move {
            let mut serving = pin!(routes.oneshot(request));
            let Ok(response) = poll_fn(|cx| enter(call.record.clone(), || serving.as_mut().poll(cx))).await;
            // A response with the status in its headers has no body.
            if call.record_status(response.headers()) {
                return response;
            }
            call.record.on_headers(response.headers());
            response.map(|body| Body::new(MeteredBody { body, call }))
        })
    }
}

fn data_bytes(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}

/// A call in flight. It is counted when it is dropped: as cancelled, unless it got a status.
struct Call {
    method: Arc<Method>,
    record: Arc<RequestRecord>,
    code: Code,
}

impl Call {
    fn start(method: &Arc<Method>, record: Arc<RequestRecord>) -> Self {
        method.totals().started += 1;
        Self {
            method: Arc::clone(method),
            record,
            code: Code::Cancelled,
        }
    }

    /// Records the gRPC status in `headers`. Returns false if there is none.
    fn record_status(&mut self, headers: &HeaderMap) -> bool {
        let Some(code) = headers.get(Status::GRPC_STATUS) else {
            return false;
        };
        self.code = Code::from_bytes(code.as_bytes());
        if self.code != Code::Ok {
            self.record.on_error(headers);
        }
        true
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let took = self.record.arrival.elapsed();
        self.record.on_end(took, self.code);
        let mut totals = self.method.totals();
        totals.handled[self.code as usize] += 1;
        if self.method.is_timed() {
            totals.latency.record(took);
        }
    }
}

struct MeteredBody {
    body: Body,
    call: Call,
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let next = ready!(enter(self.call.record.clone(), || Pin::new(&mut self.body)
            .poll_frame(cx)));
        match &next {
            Some(Ok(frame)) => match frame.trailers_ref() {
                Some(trailers) => _ = self.call.record_status(trailers),
                None => {
                    self.call.method.totals().sent_bytes += data_bytes(frame);
                    self.call.record.on_sent(data_bytes(frame));
                }
            },
            Some(Err(status)) => self.call.code = status.code(),
            None => {}
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
