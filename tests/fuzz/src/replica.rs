//! Fuzz targets that send arbitrary messages to a complete in-memory replica.
//!
//! Each input gets a new replica and a paused clock that skips to the next timer, so runs are reproducible.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use http::uri::PathAndQuery;
use prost_reflect::DescriptorPool;
use quorate::unstable::PipeNetwork;
use quorate::{
    Clock, Coordinator, MemberConfig, MemberName, MemoryDisk, MemoryLatency, MemoryStore, Network,
    format_error_chain, unstable,
};
use quorate_host::{channel_endpoint, connect_lazy, entropy};
use tokio::time::{Instant, timeout};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::input::split_messages;

const CLIENT_ADDRESS: &str = "127.0.0.1:1";
const PEER_ADDRESS: &str = "127.0.0.1:2";
const LIVENESS_ADDRESS: &str = "127.0.0.1:3";
const CALLS_MAX: usize = 8;
/// The maximum number of responses read from one call, because some streams never end.
const RESPONSES_MAX: usize = 4;
/// A call that takes longer is waiting for something that will not happen.
const TIMEOUT: Duration = Duration::from_millis(200);

static PUBLIC_METHODS: LazyLock<Vec<PathAndQuery>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(quorate_api::DESCRIPTORS).expect("descriptors of this build");
    let services: Vec<_> = pool.services().collect();
    let methods = services.iter().flat_map(|service| service.methods());
    let paths = methods.map(|method| format!("/{}/{}", method.parent_service().full_name(), method.name()));
    paths.map(|path| path.parse().expect("a path")).collect()
});

/// Read from the service's definition, so that no method is left out.
static PEER_METHODS: LazyLock<Vec<PathAndQuery>> = LazyLock::new(|| {
    let lines = include_str!("../../../proto/quorate/peer/v1/peer.proto").lines();
    let methods = lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let paths = methods.map(|method| format!("/quorate.peer.v1.Peer/{method}"));
    paths.map(|path| path.parse().expect("a path")).collect()
});

/// Calls the client port, and checks that the replica keeps serving and its state stays consistent.
pub fn request(data: &[u8]) {
    run(data, CLIENT_ADDRESS, &PUBLIC_METHODS);
}

/// Calls the peer port, posing as a member of the cluster. A replica trusts what its peers report about the
/// log, so the only check is that nothing panics.
pub fn peer(data: &[u8]) {
    run(data, PEER_ADDRESS, &PEER_METHODS);
}

fn run(data: &[u8], address: &str, methods: &[PathAndQuery]) {
    entropy::seed(1);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let network: Arc<dyn Network> = Arc::new(PipeNetwork::default());
        let coordinator = start(&network).await;
        coordinator.ready().await.expect("the replica becomes ready");
        let endpoint = channel_endpoint(address, TIMEOUT).expect("an address");
        let channel = connect_lazy(&endpoint, Arc::clone(&network));
        let metadata = metadata(&coordinator);
        for call in split_messages(data).into_iter().take(CALLS_MAX) {
            let Some((method, messages)) = call.split_first() else {
                continue;
            };
            let path = methods[usize::from(*method) % methods.len()].clone();
            send_call(channel.clone(), path, metadata.clone(), split_messages(messages)).await;
        }
        if address == CLIENT_ADDRESS {
            if let Some(fault) = unstable::replica(&coordinator).fault().borrow().as_ref() {
                panic!("a call stopped the replica: {}", format_error_chain(&**fault));
            }
            let state = unstable::replica(&coordinator)
                .read_stale()
                .expect("the replica still serves");
            state.image.audit().expect("the state is consistent");
        }
        coordinator.shutdown().await;
    });
}

async fn start(network: &Arc<dyn Network>) -> Coordinator {
    let store = MemoryStore::open(&MemoryDisk::new(), MemoryLatency::default()).expect("an empty disk");
    let me = MemberConfig {
        name: MemberName::new("a").expect("a name"),
        client_address: CLIENT_ADDRESS.to_owned(),
        peer_address: PEER_ADDRESS.to_owned(),
        liveness_address: LIVENESS_ADDRESS.to_owned(),
    };
    let started = Coordinator::builder()
        .name("a")
        .replicas([me])
        .bind("127.0.0.1")
        .store(Arc::new(store))
        .network(Arc::clone(network))
        .clock(Arc::new(PausedClock(Instant::now())))
        .drain_timeout(TIMEOUT)
        .start();
    started.await.expect("the replica starts")
}

/// Returns the headers with which a peer identifies itself. The boot and incarnation ids are arbitrary.
fn metadata(coordinator: &Coordinator) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    if let Some((cluster, node)) = unstable::replica(coordinator).identity() {
        let headers = [
            ("quorate-cluster", cluster.to_string()),
            ("quorate-from", "2".to_owned()),
            ("quorate-to", node.to_string()),
            ("quorate-boot", "1".repeat(32)),
            ("quorate-incarnation", "2".repeat(32)),
        ];
        for (name, value) in headers {
            metadata.insert(name, MetadataValue::try_from(value).expect("digits"));
        }
    }
    metadata
}

async fn send_call(channel: Channel, path: PathAndQuery, metadata: MetadataMap, messages: Vec<&[u8]>) {
    let mut client = tonic::client::Grpc::new(channel);
    if client.ready().await.is_err() {
        return;
    }
    let messages: Vec<Bytes> = messages.into_iter().map(Bytes::copy_from_slice).collect();
    let mut request = Request::new(tokio_stream::iter(messages));
    *request.metadata_mut() = metadata;
    let Ok(Ok(responses)) = timeout(TIMEOUT, client.streaming(request, path, RawCodec)).await else {
        return;
    };
    let mut responses = responses.into_inner();
    for _ in 0..RESPONSES_MAX {
        if !matches!(timeout(TIMEOUT, responses.message()).await, Ok(Ok(Some(_)))) {
            return;
        }
    }
}

struct PausedClock(Instant);

impl Clock for PausedClock {
    fn unix_ms(&self) -> u64 {
        1_767_225_600_000 + self.monotonic_ns() / 1_000_000
    }

    fn monotonic_ns(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

#[derive(Debug, Clone, Copy)]
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
