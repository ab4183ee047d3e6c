//! Watchers of one key, which is written at a fixed rate.
//!
//! The puts are an open loop, equally fast for etcd and Quorate. Each value carries the time at which its
//! put was sent, and an event's latency runs from then until the watcher receives it. Events that are still
//! missing long after the last put count as a failure.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_bench::BenchError;
use quorate_bench::parts::{OpenLoop, WriteTarget, now_ns};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::closed_loop::{join_clients, measure_window};
use super::keys::VALUE_BYTES;
use crate::figures::{Measurement, Results, Sample};
use crate::system::System;

const KEY: &[u8] = b"bench/watched";
/// The target rate of events for all watchers together. With few watchers, `PUTS_PER_SECOND_MAX` lowers it.
const EVENTS_PER_SECOND: usize = 50_000;
const PUTS_PER_SECOND_MAX: usize = 100;
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_QUEUE_CAPACITY: usize = 16;

fn puts_per_second(watchers: usize) -> usize {
    (EVENTS_PER_SECOND / watchers.max(1)).clamp(1, PUTS_PER_SECOND_MAX)
}

/// Divides the watchers evenly among the streams, and omits streams that get none.
fn watchers_per_stream(watchers: usize, streams: usize) -> Vec<usize> {
    let share = |stream| watchers / streams + usize::from(stream < watchers % streams);
    (0..streams).map(share).filter(|share| *share > 0).collect()
}

pub(super) async fn measure(
    system: &System,
    channels: &[Channel],
    watchers: usize,
    duration: Duration,
) -> Result<Measurement, BenchError> {
    let mut opening = JoinSet::new();
    for (channel, share) in channels.iter().zip(watchers_per_stream(watchers, channels.len())) {
        opening.spawn(timeout(OPEN_TIMEOUT, open(channel.clone(), share)));
    }
    // The number of acknowledged puts, published once the load has stopped.
    let (puts, put_count) = watch::channel(None);
    let mut tasks = JoinSet::new();
    while let Some(joined) = opening.join_next().await {
        let opened = joined?;
        let opened = opened.map_err(|_| BenchError::Etcd("watches are not created".to_owned()))?;
        let stream = opened.map_err(BenchError::etcd("watch"))?;
        tasks.spawn(stream.receive_events(put_count.clone()));
    }
    let period = Duration::from_secs(1) / u32::try_from(puts_per_second(watchers)).unwrap_or(1);
    let load = OpenLoop::start(Arc::new(Puts(KvClient::new(channels[0].clone()))), period)?;
    let window = measure_window(system, duration).await;
    let records = load.finish().await?;
    puts.send_replace(Some(records.acked().count() as u64));
    let mut results = join_clients(tasks, "events are missing").await;
    for (_, why) in records.failed() {
        results.fail(why);
    }
    Ok(Measurement { window, results })
}

/// Sends puts whose value starts with the current time.
struct Puts(KvClient<Channel>);

impl WriteTarget for Puts {
    fn write(&self, sequence: u64) -> BoxFuture<'static, Result<u64, String>> {
        let mut client = self.0.clone();
        async move {
            let mut value = vec![b'v'; VALUE_BYTES];
            value[..8].copy_from_slice(&now_ns().to_be_bytes());
            let request = PutRequest {
                key: Bytes::from_static(KEY),
                value: value.into(),
                ..Default::default()
            };
            let put = client.put(request).await;
            put.map(|_| sequence)
                .map_err(|status| status.message().to_owned())
        }
        .boxed()
    }
}

struct WatchStream {
    watchers: u64,
    /// Keeps the stream open.
    _requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

/// Creates `watchers` watches on one stream. Queues the first request before awaiting the response headers,
/// because etcd sends them only with its first response.
async fn open(channel: Channel, watchers: usize) -> Result<WatchStream, Status> {
    let (requests, request_queue) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
    // Cannot fail, because the channel is empty.
    let _ = requests.try_send(create_request());
    let responses = WatchClient::new(channel)
        .watch(ReceiverStream::new(request_queue))
        .await?;
    let mut responses = responses.into_inner();
    for watcher in 0..watchers {
        if watcher > 0 {
            let sent = requests.send(create_request()).await;
            sent.map_err(|_| Status::unavailable("the stream is gone"))?;
        }
        let response = responses.message().await?;
        if !response.is_some_and(|response| response.created && !response.canceled) {
            return Err(Status::internal("a watch is not created"));
        }
    }
    Ok(WatchStream {
        watchers: watchers as u64,
        _requests: requests,
        responses,
    })
}

fn create_request() -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: Bytes::from_static(KEY),
            ..Default::default()
        })),
    }
}

impl WatchStream {
    /// Records events until every watch has received one for each put.
    async fn receive_events(mut self, mut puts: watch::Receiver<Option<u64>>) -> Results {
        let (mut results, mut seen) = (Results::default(), 0);
        loop {
            let expected = puts.borrow_and_update().map(|puts| puts * self.watchers);
            if expected.is_some_and(|expected| seen >= expected) {
                return results;
            }
            let response = tokio::select! {
                response = self.responses.message() => response,
                Ok(()) = puts.changed(), if expected.is_none() => continue,
            };
            let completed_ns = now_ns();
            match response {
                Ok(Some(response)) if !response.canceled => {
                    seen += response.events.len() as u64;
                    results
                        .samples
                        .extend(response.events.iter().map(|event| sample(event, completed_ns)));
                }
                Ok(_) => {
                    results.fail("a watch or its stream ended");
                    return results;
                }
                Err(status) => {
                    results.fail(format!("{:?}: {}", status.code(), status.message()));
                    return results;
                }
            }
        }
    }
}

fn sample(event: &quorate_api::mvccpb::Event, completed_ns: u64) -> Sample {
    let value = event.kv.as_ref().map(|kv| &kv.value);
    let timestamp = value.and_then(|value| value.first_chunk::<8>());
    let sent_ns = timestamp.map_or(completed_ns, |timestamp| u64::from_be_bytes(*timestamp));
    Sample {
        completed_ns,
        latency_ns: completed_ns.saturating_sub(sent_ns),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn put_rate_falls_as_watchers_grow() {
        for (watchers, want) in [(1, 100), (100, 100), (1_000, 50), (10_000, 5), (90_000, 1)] {
            assert_eq!(puts_per_second(watchers), want, "{watchers}");
        }
    }

    #[test]
    fn watchers_are_divided_among_streams() {
        let cases: &[(usize, usize, &[usize])] = &[(1, 3, &[1]), (7, 3, &[3, 2, 2]), (9, 3, &[3, 3, 3])];
        for (watchers, streams, want) in cases {
            assert_eq!(watchers_per_stream(*watchers, *streams), *want, "{watchers}");
        }
    }

    #[test]
    fn event_latency_is_measured_from_its_put() {
        let event = |value: &[u8]| quorate_api::mvccpb::Event {
            kv: Some(quorate_api::mvccpb::KeyValue {
                value: Bytes::copy_from_slice(value),
                ..Default::default()
            }),
            ..Default::default()
        };
        let cases = [
            (
                "sent before it was received",
                event(&[0, 0, 0, 0, 0, 0, 0, 7, 9]),
                3,
            ),
            ("sent after it was received", event(&[0, 0, 0, 0, 0, 0, 0, 11]), 0),
            ("no timestamp", event(b"v"), 0),
            ("no key-value", quorate_api::mvccpb::Event::default(), 0),
        ];
        for (name, event, latency_ns) in cases {
            assert_eq!(
                sample(&event, 10),
                Sample {
                    completed_ns: 10,
                    latency_ns
                },
                "{name}"
            );
        }
    }
}
