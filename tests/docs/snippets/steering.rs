//! Runs the code of docs/build/steering.md.

use quorate::{Builder, TestCoordinator};
use quorate_client::{PoolWorker, Worker};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response};

use crate::proto::ticker_client::TickerClient;
use crate::proto::ticker_server::{Ticker, TickerServer};
use crate::proto::{CreateRequest, CreateResponse, TickRequest, TickResponse};

include!(concat!(env!("OUT_DIR"), "/steering.rs"));

const FEED: &str = "orders/";
/// Each item's payload is the position at which it stays.
const ITEMS: [(&str, u8); 2] = [("orders/eu", 7), ("orders/us", 5)];
/// The time that a flush takes, and a handler's stop.
const SLOW: Duration = Duration::from_secs(8);

struct Sink(u64);

impl Sink {
    async fn copy(&mut self, _token: u64) -> Result<u64, HandlerError> {
        sleep(Duration::from_millis(1)).await;
        Ok(self.0)
    }

    async fn flush(&mut self) -> Result<(), HandlerError> {
        sleep(SLOW).await;
        Ok(())
    }
}

/// The page has no service, so the tutorial's carries its calls: `Tick` flushes, and `Create` pauses.
struct Service;

#[tonic::async_trait]
impl Ticker for Service {
    async fn create(&self, request: Request<CreateRequest>) -> Result<Response<CreateResponse>, Status> {
        pause(&Call::of(&request)?, FEED).await?;
        Ok(Response::new(CreateResponse {}))
    }

    async fn tick(&self, request: Request<TickRequest>) -> Result<Response<TickResponse>, Status> {
        let count = flush(&Call::of(&request)?, FEED).await?;
        Ok(Response::new(TickResponse { count }))
    }
}

fn configure(builder: Builder) -> Builder {
    builder
        .leader_service(TickerServer::new(Service))
        .leader_task(|leader| keep_checkpoint(leader, FEED))
}

async fn start() -> Result<(TestCoordinator, PoolWorker), TaskError> {
    let coordinator = TestCoordinator::start(configure).await?;
    let create = coordinator.leader().transact(|tx| {
        for (key, position) in ITEMS {
            tx.put_item(POOL, key, &[position], 1);
        }
        tx.insert(FEEDS, FEED, &ITEMS.map(|(key, _)| key.to_owned()).into())
    });
    create.await?;
    let worker = Worker::pool(coordinator.client(), POOL, "worker").start(|item| {
        let (guard, sink) = (item.guard(), Sink(item.payload[0].into()));
        tokio::spawn(async move {
            guard.cancelled().await;
            sleep(SLOW).await;
        });
        replicate(item, sink)
    });
    let worker = worker.await?;
    sleep(Duration::from_secs(5)).await;
    Ok((coordinator, worker))
}

fn service(coordinator: &TestCoordinator) -> TickerClient<quorate_client::LeaderChannel> {
    let client = coordinator.client().with_deadline(Duration::from_secs(60));
    TickerClient::new(client.leader_channel().with_request_ids())
}

#[tokio::test(start_paused = true)]
async fn the_checkpoint_is_the_lowest_position() -> Result<(), TaskError> {
    let (coordinator, _worker) = start().await?;
    let checkpoint = coordinator.store().get(CHECKPOINTS, FEED).await?;
    assert_eq!(checkpoint.map(|row| row.value), Some(5));

    let mut reports = coordinator.leader().reports(POOL, FEED)?;
    reports.insert("orders/new".to_owned(), None);
    assert_eq!(lowest(&reports, |progress| progress.position), None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_barrier_waits_for_every_flush_across_a_restart() -> Result<(), TaskError> {
    let (coordinator, _worker) = start().await?;
    let (mut service, began) = (service(&coordinator), Instant::now());
    let flushed = tokio::spawn(async move { service.tick(TickRequest::default()).await });
    sleep(SLOW / 4).await;
    let value = |coordinator: &TestCoordinator| -> Result<u64, TaskError> {
        let item = coordinator.store().read_local()?.pool_item(POOL, ITEMS[0].0);
        Ok(u64::decode(&*item.ok_or("there is no item")?.value)?)
    };
    let barrier = value(&coordinator)?;

    let coordinator = coordinator.restart(configure).await?;
    assert_eq!(flushed.await??.into_inner().count, barrier);
    assert_eq!(value(&coordinator)?, barrier);
    assert!(began.elapsed() >= SLOW);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_pause_waits_for_every_handler_across_a_restart() -> Result<(), TaskError> {
    let (coordinator, _worker) = start().await?;
    let (mut service, began) = (service(&coordinator), Instant::now());
    let paused = tokio::spawn(async move { service.create(CreateRequest::default()).await });
    sleep(SLOW / 4).await;

    let coordinator = coordinator.restart(configure).await?;
    paused.await??;
    assert!(began.elapsed() >= SLOW);
    assert_eq!(
        coordinator.store().read().await?.pool_items(POOL, FEED).count(),
        0
    );
    Ok(())
}
