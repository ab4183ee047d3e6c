//! Two addresses of a local cluster that outlive any replica: one for clients, and one for the console.
//!
//! Each connection is forwarded to a running replica, and closed when that replica exits or is paused. A
//! Kubernetes Service does the same for a real cluster.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::Client;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::error::LocalError;
use crate::process::{Process, ProcessState};

/// How long a connection waits for a replica that listens, for example while the cluster starts.
const DIAL_TIMEOUT: Duration = Duration::from_secs(7);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Forwards connections to a cluster's replicas until it is dropped.
#[derive(Debug)]
pub struct Balancer {
    client_address: String,
    console_address: String,
    _tasks: JoinSet<()>,
}

impl Balancer {
    /// Listens for clients on `port` of 127.0.0.1, or on a random port for `None`. Like the replicas, the
    /// balancer of a resumed cluster keeps the ports that it had.
    pub async fn start(cluster: &Cluster, port: Option<u16>) -> Result<Self, LocalError> {
        let path = cluster.directory().join("balancer-ports");
        let saved = std::fs::read_to_string(&path).unwrap_or_default();
        let mut saved = saved.split_whitespace().filter_map(|port| port.parse().ok());
        // In a directory of release 0.4.0 or earlier, the first replica has the requested port.
        let is_free = |port: &u16| {
            cluster
                .processes()
                .iter()
                .all(|process| process.ports.client != *port)
        };
        let (clients, client_port) = listen(saved.next(), port.filter(is_free)).await?;
        let (console, console_port) = listen(saved.next(), None).await?;
        let written = std::fs::write(&path, format!("{client_port} {console_port}\n"));
        written.map_err(|cause| LocalError::File { path, cause })?;

        let (client, mut tasks) = (cluster.client()?, JoinSet::new());
        tasks.spawn(Backends::of(cluster, &client, Process::client_address).serve(clients));
        tasks.spawn(Backends::of(cluster, &client, Process::http_address).serve(console));
        Ok(Self {
            client_address: format!("127.0.0.1:{client_port}"),
            console_address: format!("127.0.0.1:{console_port}"),
            _tasks: tasks,
        })
    }

    /// The address of the gRPC APIs.
    #[must_use]
    pub fn client_address(&self) -> &str {
        &self.client_address
    }

    /// The address of the console.
    #[must_use]
    pub fn console_address(&self) -> &str {
        &self.console_address
    }
}

/// A saved port that another program has taken meanwhile is given up, since no replica depends on it.
async fn listen(saved: Option<u16>, requested: Option<u16>) -> Result<(TcpListener, u16), LocalError> {
    if let Some(port) = saved
        && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await
    {
        return Ok((listener, port));
    }
    let port = requested.unwrap_or(0);
    let failed = |cause| LocalError::Listen { port, cause };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .await
        .map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound.port()))
}

struct Backend {
    address: String,
    client_address: String,
    state: watch::Receiver<ProcessState>,
}

struct Backends {
    all: Vec<Backend>,
    client: Client,
}

impl Backends {
    fn of(cluster: &Cluster, client: &Client, address: fn(&Process) -> String) -> Arc<Self> {
        let all = cluster.processes().iter().map(|process| Backend {
            address: address(process),
            client_address: process.client_address(),
            state: process.state_changes(),
        });
        Arc::new(Self {
            all: all.collect(),
            client: client.clone(),
        })
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(connections.spawn(Arc::clone(&self).forward(stream))),
                // The process may be out of file descriptors.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
            while connections.try_join_next().is_some() {}
        }
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream) {
        let Ok((mut replica, mut state)) = timeout(DIAL_TIMEOUT, self.dial()).await else {
            return;
        };
        let _ = (client.set_nodelay(true), replica.set_nodelay(true));
        tokio::select! {
            _ = copy_bidirectional(&mut client, &mut replica) => {}
            // The kernel closes the connections of a replica that exits, after their last bytes.
            _ = state.wait_for(|state| *state == ProcessState::Paused) => {}
        }
    }

    /// Prefers the leader: a replica that another program has frozen still accepts connections, but stops leading.
    async fn dial(&self) -> (TcpStream, watch::Receiver<ProcessState>) {
        loop {
            let leader = self.client.leader().borrow().clone().map(|leader| leader.address);
            let mut backends: Vec<_> = self.all.iter().collect();
            backends.retain(|backend| *backend.state.borrow() == ProcessState::Running);
            backends.sort_by_key(|backend| Some(&backend.client_address) != leader.as_ref());
            for backend in backends {
                if let Ok(stream) = TcpStream::connect(&backend.address).await {
                    return (stream, backend.state.clone());
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
