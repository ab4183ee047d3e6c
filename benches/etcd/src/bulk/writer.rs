//! A client that periodically puts a small key, and records its longest wait.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_bench::BenchError;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

use crate::system::channel;

const PAUSE_BETWEEN_PUTS: Duration = Duration::from_millis(10);
const PUT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Writer {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<Duration, BenchError>>,
}

impl Writer {
    /// Returns once the writer has written to every member, or has failed.
    pub(super) async fn start(addresses: &[String]) -> Self {
        let ((stop, stopped), (ready, is_ready)) = (oneshot::channel(), oneshot::channel());
        let addresses = addresses.to_vec();
        let thread = spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|cause| BenchError::io("start the writer's runtime", cause))?;
            runtime.block_on(write(&addresses, ready, stopped))
        });
        // If the writer failed, `stop` returns the error.
        let _ = is_ready.await;
        Self { stop, thread }
    }

    /// Waits for the put in flight, and returns the longest wait.
    pub(super) async fn stop(self) -> Result<Duration, BenchError> {
        drop(self.stop);
        self.thread.await?
    }
}

async fn write(
    addresses: &[String],
    ready: oneshot::Sender<()>,
    mut stopped: oneshot::Receiver<()>,
) -> Result<Duration, BenchError> {
    let mut clients = Vec::new();
    for address in addresses {
        let mut client = KvClient::new(channel(address)?);
        put(&mut client).await?;
        clients.push(client);
    }
    let _ = ready.send(());
    let mut longest = Duration::ZERO;
    while stopped.try_recv() == Err(TryRecvError::Empty) {
        for client in &mut clients {
            longest = longest.max(put(client).await?);
            sleep(PAUSE_BETWEEN_PUTS).await;
        }
    }
    Ok(longest)
}

/// The time until a put succeeds. Failed attempts count towards it.
async fn put(client: &mut KvClient<tonic::transport::Channel>) -> Result<Duration, BenchError> {
    let request = PutRequest {
        key: Bytes::from_static(b"small"),
        ..PutRequest::default()
    };
    let began = Instant::now();
    let attempts = async {
        while client.put(request.clone()).await.is_err() {
            sleep(PAUSE_BETWEEN_PUTS).await;
        }
    };
    match timeout(PUT_TIMEOUT, attempts).await {
        Ok(()) => Ok(began.elapsed()),
        Err(_) => Err(BenchError::Etcd(format!("no put succeeded for {PUT_TIMEOUT:?}"))),
    }
}
