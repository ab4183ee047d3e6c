//! The HTTP probe for load balancers: 200 if this host holds the elected role and is healthy, else 503, for
//! any method and path.

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::clock::BootTime;

/// The connection limit, which protects the file descriptors. Further connections wait in the backlog.
const CONNECTIONS_MAX: usize = 128;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Dropping the probe closes its port.
#[derive(Debug)]
pub(super) struct HttpProbe {
    active_until: watch::Sender<Option<BootTime>>,
    _server: JoinSet<()>,
}

impl HttpProbe {
    pub(super) async fn start(address: Option<SocketAddr>) -> io::Result<Self> {
        let (active_until, receiver) = watch::channel(None);
        let mut server = JoinSet::new();
        if let Some(address) = address {
            let listener = TcpListener::bind(address).await?;
            let address = listener.local_addr()?;
            tracing::info!(%address, "serving the probe");
            server.spawn(serve(listener, receiver));
        }
        Ok(Self {
            active_until,
            _server: server,
        })
    }

    /// Reports 200 until `time`. Each request checks the time, so a supervisor that was paused does not
    /// report a role that it has lost.
    pub(super) fn set_active_until(&self, time: Option<BootTime>) {
        self.active_until.send_replace(time);
    }
}

async fn serve(listener: TcpListener, active_until: watch::Receiver<Option<BootTime>>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, _)) => drop(connections.spawn(respond(socket, active_until.clone()))),
                Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn respond(socket: TcpStream, active_until: watch::Receiver<Option<BootTime>>) {
    let service = service_fn(move |_| {
        let (status, body) = match *active_until.borrow() {
            Some(time) if !time.has_passed() => (StatusCode::OK, "active\n"),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "standby\n"),
        };
        let mut response = Response::new(body.to_owned());
        *response.status_mut() = status;
        ready(Ok::<_, Infallible>(response))
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .serve_connection(TokioIo::new(socket), service);
    // A client that disconnects or stalls affects only itself.
    let _ = timeout(CONNECTION_TIMEOUT, connection).await;
}
