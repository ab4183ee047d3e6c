//! An idle standby waits for a long time, with passwords and compactions, and then takes over.
//!
//! The virtual clock jumps a minute at a time. Tokens, request ids, leases and compactions age in full, while the
//! probes and heartbeats in between are skipped. The cluster has one replica, because more
//! would elect a leader at each jump.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use quorate::{AutoCompaction, MemoryLatency};
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest, RangeRequest,
    WatchCreateRequest, WatchRequest,
};
use quorate_api::mvccpb::event::EventType;
use quorate_proxy::{Proxy, Settings};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, advance, sleep};
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};

use super::auth::{enable_auth, login};
use super::candidate::{FENCE_TTL, TTL_S};
use super::memory_network::{Action, MemoryNetwork, PROXY, VirtualClock};
use super::{put, range, receive, with_headers};

const MINUTE: Duration = Duration::from_secs(60);

fn open_stream<T>() -> (UnboundedSender<T>, impl Stream<Item = T>) {
    let (sender, mut queued) = unbounded_channel();
    (sender, stream::poll_fn(move |context| queued.poll_recv(context)))
}

fn watch_prefix(name: &str) -> WatchRequest {
    let create = WatchCreateRequest {
        key: format!("{name}/").into(),
        range_end: format!("{name}0").into(),
        ..WatchCreateRequest::default()
    };
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

/// A fenced program, which logs in once and never reopens a stream.
struct Program {
    _proxy: Proxy,
    channel: Channel,
    token: String,
    lease: i64,
    renewals: UnboundedSender<LeaseKeepAliveRequest>,
    renewed: Streaming<LeaseKeepAliveResponse>,
}

impl Program {
    async fn start(network: &MemoryNetwork, listen: &str) -> Self {
        let settings = Settings {
            listen: listen.to_owned(),
            http: None,
            seeds: vec!["a:2379".to_owned()],
            tls: None,
            has_child_process: true,
            fence_ttl: Some(FENCE_TTL),
            keep_suspended: false,
            standby_for: vec!["session/active".to_owned()],
        };
        let mut proxy = Proxy::start_on(Arc::new(network.inner.clone()), settings)
            .await
            .unwrap();
        proxy.start_fence(|| false);
        let channel = network.channel_to(listen);
        let token = login(channel.clone(), "root").await;
        let (mut leases, headers) = (LeaseClient::new(channel.clone()), [("token", token.as_str())]);
        let granted = leases
            .lease_grant(with_headers(LeaseGrantRequest { id: 0, ttl: TTL_S }, &headers))
            .await;
        let (renewals, requests) = open_stream();
        let renewed = leases.lease_keep_alive(with_headers(requests, &headers)).await;
        Self {
            _proxy: proxy,
            channel,
            token,
            lease: granted.unwrap().into_inner().id,
            renewals,
            renewed: renewed.unwrap().into_inner(),
        }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        with_headers(message, &[("token", &self.token)])
    }

    async fn put(&self, key: &str) {
        let request = self.request(PutRequest {
            lease: self.lease,
            ..put(key)
        });
        KvClient::new(self.channel.clone()).put(request).await.unwrap();
    }

    async fn renew(&mut self) {
        self.renewals
            .send(LeaseKeepAliveRequest { id: self.lease })
            .unwrap();
        assert_eq!(receive(&mut self.renewed).await.ttl, TTL_S);
    }
}

async fn standby_takes_over_after(age: Duration) {
    let (network, began) = (MemoryNetwork::default(), Instant::now());
    let _replicas = network
        .cluster_with(&["a"], 1, MemoryLatency::default(), |builder| {
            builder
                .clock(Arc::new(VirtualClock(began)))
                .auto_compaction(Some(AutoCompaction::Revisions { keep: 10 }))
        })
        .await;
    enable_auth(network.channel_to("a:2379")).await;
    let mut active = Program::start(&network, "127.0.0.1:3001").await;
    active.put("session/active").await;
    let mut standby = Program::start(&network, PROXY).await;
    standby.put("session/standby").await;
    let (watches, requests) = open_stream();
    watches.send(watch_prefix("session")).unwrap();
    let events = WatchClient::new(standby.channel.clone())
        .watch(standby.request(requests))
        .await;
    let mut events = events.unwrap().into_inner();
    assert!(receive(&mut events).await.created);

    while began.elapsed() < age {
        active.put("timestamp").await;
        active.renew().await;
        standby.renew().await;
        sleep(Duration::from_millis(5)).await;
        advance(MINUTE).await;
    }
    assert_eq!(
        network.metric("resumed_streams").await,
        0,
        "the streams must be old"
    );
    let old = active.request(RangeRequest {
        revision: 5,
        ..range("timestamp")
    });
    let compacted = KvClient::new(active.channel.clone()).range(old).await;
    assert_eq!(compacted.unwrap_err().code(), Code::OutOfRange);

    drop(active);
    let failed_at = Instant::now();
    assert_eq!(receive(&mut events).await.events[0].r#type(), EventType::Delete);
    assert!(failed_at.elapsed() < 2 * FENCE_TTL, "{:?}", failed_at.elapsed());
    watches.send(watch_prefix("nodes")).unwrap();
    let added = receive(&mut events).await;
    assert!(added.created && !added.canceled, "{added:?}");

    // The watches must resume on a new connection, long after their first revision was compacted.
    let last = network.last_connection();
    network.set_fault(move |packet| {
        if packet.connection <= last {
            Action::Reset
        } else {
            Action::Pass
        }
    });
    for key in ["session/active", "nodes/1"] {
        standby.put(key).await;
        assert_eq!(receive(&mut events).await.events[0].kv.as_ref().unwrap().key, key);
    }
    standby.renew().await;
    assert!(network.last_connection() > last);
}

#[tokio::test(start_paused = true)]
async fn a_standby_takes_over_after_two_hours() {
    standby_takes_over_after(2 * 60 * MINUTE).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes"]
async fn a_standby_takes_over_after_a_week() {
    standby_takes_over_after(7 * 24 * 60 * MINUTE).await;
}
