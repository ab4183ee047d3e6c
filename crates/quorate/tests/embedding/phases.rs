//! The phases of a call, in the line for a slow request, and as a program with an OpenTelemetry layer sees them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use quorate::TestCoordinator;
use tokio::sync::SetOnce;
use tonic::Request;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::layer::SubscriberExt;

use crate::cluster::{NUMBERS, WAIT, write};
use crate::echo;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

#[derive(Debug, Clone, Default)]
struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Exported {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

/// While there is only one subscriber, tracing turns a line off for good if another test's thread reaches it first.
fn subscribe(subscriber: impl tracing::Subscriber + Send + Sync + 'static) -> impl Sized {
    let second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    (second, tracing::subscriber::set_default(subscriber))
}

/// `TestCoordinator` runs on the test's thread, so that thread's subscriber sees all its spans.
#[tokio::test(start_paused = true)]
async fn the_phases_are_spans_in_the_callers_trace() {
    let exported = Exported::default();
    let provider = SdkTracerProvider::builder()
        .with_simple_exporter(exported.clone())
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let _subscribed = subscribe(tracing_subscriber::registry().with(layer));
    let service = echo::service(async |call, text| {
        call.transact(|tx| {
            tx.put(NUMBERS, &text, &1);
            Ok(String::new())
        })
        .await
    });
    let coordinator = TestCoordinator::start(|builder| {
        builder.leader_service(service).trace_parent(|span, headers| {
            span.set_parent(TraceContextPropagator::new().extract(headers))
                .unwrap();
        })
    });
    let coordinator = coordinator.await.unwrap();

    let mut request = Request::new("key".to_owned());
    let traceparent = format!("00-{TRACE}-{CALLER}-01").parse().unwrap();
    request.metadata_mut().insert("traceparent", traceparent);
    echo::call(coordinator.client().leader_channel(), request)
        .await
        .unwrap();

    let in_trace = || {
        let mut spans = exported.0.lock().unwrap().clone();
        spans.retain(|span| span.span_context.trace_id().to_string() == TRACE);
        spans
    };
    let call = WAIT.until("the call's span ends", async || {
        in_trace().into_iter().find(|span| span.name == "request")
    });
    let call = call.await;
    assert_eq!(call.parent_span_id.to_string(), CALLER);
    let phases = in_trace()
        .into_iter()
        .filter(|span| span.parent_span_id == call.span_context.span_id());
    let names = Vec::from_iter(phases.map(|span| span.name));
    for phase in ["admission", "handler", "queue", "closure", "commit", "views"] {
        assert!(names.contains(&phase.into()), "{phase} is not among {names:?}");
    }
}

#[tokio::test]
async fn a_slow_request_names_its_subject_and_the_phase_that_took_its_time() {
    const DELAY: Duration = Duration::from_millis(400);
    let log = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().json().flatten_event(true);
    let _subscribed = subscribe(lines.with_writer(Arc::new(log.reopen().unwrap())).finish());
    let is_queued = Arc::new(SetOnce::new());
    let on_queued = Arc::clone(&is_queued);
    let service = echo::service(move |call, cause| {
        let on_queued = Arc::clone(&on_queued);
        async move {
            call.set_subject(&format!("{cause}\n"));
            match &*cause {
                "handler" => tokio::time::sleep(DELAY).await,
                "queue" => on_queued.set(()).unwrap(),
                _ => {}
            }
            call.transact(|_| {
                if cause == "closure" {
                    std::thread::sleep(DELAY);
                }
                Ok(String::new())
            })
            .await
        }
    });
    let coordinator = TestCoordinator::start(|builder| builder.leader_service(service))
        .await
        .unwrap();
    let call = async |cause: &str| {
        echo::call(coordinator.client().leader_channel(), cause.to_owned())
            .await
            .unwrap()
    };
    call("handler").await;
    call("closure").await;

    // Another thread holds the turn from before the call until well after it has reached the queue.
    let (leader, runtime) = (coordinator.leader().clone(), tokio::runtime::Handle::current());
    let has_turn = Arc::new(SetOnce::new());
    let on_turn = Arc::clone(&has_turn);
    let holder = tokio::task::spawn_blocking(move || {
        runtime.block_on(write(&leader, |_| {
            let _ = on_turn.set(());
            while !is_queued.initialized() {
                std::thread::yield_now();
            }
            std::thread::sleep(DELAY);
        }))
    });
    has_turn.wait().await;
    call("queue").await;
    holder.await.unwrap().unwrap();

    let log = std::fs::read_to_string(log.path()).unwrap();
    let lines = Vec::from_iter(
        log.lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()),
    );
    for cause in ["handler", "closure", "queue"] {
        let line = lines
            .iter()
            .find(|line| line["subject"] == format!("{cause}\\n"))
            .expect(&log);
        assert!(
            line[format!("{cause}_ms")].as_u64() >= Some(DELAY.as_millis() as u64 / 2),
            "{line}"
        );
        assert_eq!(line["queued_behind"] == "program", cause == "queue", "{line}");
    }
}
