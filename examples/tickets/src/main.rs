//! An HTTP service with its own `main`, flags and log, which embeds a Quorate replica. docs/build/http-service.md explains it.

mod api;
mod demo;
mod feed;
mod sales;

use std::time::Duration;

use clap::{Args, Parser};
use quorate::{NonBlockingStderr, ServeArgs, TaskError};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

quorate::use_allocator!();

/// A client that has stopped sending or reading holds up a stop for this long. It is the timeout of a command.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Parser)]
enum Command {
    /// Run one replica
    Serve(Flags),
    /// Start three replicas, buy tickets at each, and kill the leader
    Demo,
}

#[derive(Args)]
struct Flags {
    /// The address of the HTTP API
    #[arg(long, default_value = "127.0.0.1:8080")]
    listen: String,
    /// How long a buyer can repeat an order
    #[arg(long, default_value_t = 600)]
    repeat_seconds: u64,
    #[command(flatten)]
    replica: ServeArgs,
}

#[tokio::main]
async fn main() -> Result<(), TaskError> {
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(NonBlockingStderr::default)
        .init();
    let result = match Command::parse() {
        Command::Serve(flags) => serve(flags).await,
        Command::Demo => demo::run().await,
    };
    NonBlockingStderr::drain();
    result
}

async fn serve(flags: Flags) -> Result<(), TaskError> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let listener = TcpListener::bind(&flags.listen).await?;
    tracing::info!("selling tickets at {}", listener.local_addr()?);

    let builder = flags.replica.builder()?.command(sales::BUY, sales::buy);
    let builder = builder.command_key_retention(Duration::from_secs(flags.repeat_seconds));
    let coordinator = builder.start().await?;

    let (stop, stopped) = oneshot::channel();
    let server = axum::serve(listener, api::router(coordinator.handle().with_detailed_errors()));
    let server = server.with_graceful_shutdown(async { _ = stopped.await });
    let server = tokio::spawn(server.into_future());
    tokio::select! {
        _ = sigterm.recv() => {}
        // The other replicas take over once this process has ended.
        fault = coordinator.fault() => return Err(fault.into()),
    }
    // This ends the feeds, for which the server would wait for ever.
    coordinator.begin_shutdown();
    _ = stop.send(());
    if timeout(STOP_TIMEOUT, server).await.is_err() {
        tracing::warn!("stopping although some requests have not ended");
    }
    coordinator.shutdown().await;
    Ok(())
}
