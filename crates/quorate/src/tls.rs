//! Decides which ports use which TLS files.

use std::sync::Arc;

use quorate_etcd::Scheme;
use quorate_host::{Listener, Network};
use quorate_replica::MemberConfig;
use quorate_tls::{ClientPortSettings, ClientPortTls, ReplicaFiles, ReplicaTls, TlsError};
use tokio::task::JoinSet;

#[derive(Clone, Default)]
pub(crate) struct TlsSettings {
    pub(crate) replica: Option<ReplicaFiles>,
    /// If true, the files in `replica` apply only to the replicas' connections, not to the client port.
    pub(crate) is_for_peers_only: bool,
    /// Takes precedence over `replica` on the client port.
    pub(crate) clients: Option<ClientPortSettings>,
}

pub(crate) struct LoadedTls {
    replica: Option<ReplicaTls>,
    is_for_peers_only: bool,
    clients: Option<ClientPortTls>,
}

impl TlsSettings {
    pub(crate) fn requires_client_certificates(&self) -> bool {
        match (&self.clients, &self.replica) {
            (Some(settings), _) => settings.has_client_ca(),
            (None, Some(files)) => !self.is_for_peers_only && files.client_ca.is_some(),
            (None, None) => false,
        }
    }

    pub(crate) fn load(&self, member: &MemberConfig) -> Result<LoadedTls, TlsError> {
        let is_for_peers_only = self.is_for_peers_only || self.clients.is_some();
        let mut addresses = vec![member.peer_address.as_str(), member.liveness_address.as_str()];
        if !is_for_peers_only {
            addresses.push(&member.client_address);
        }
        let replica = self.replica.as_ref();
        Ok(LoadedTls {
            replica: replica
                .map(|files| ReplicaTls::load(files, addresses))
                .transpose()?,
            is_for_peers_only,
            clients: self.clients.as_ref().map(ClientPortTls::load).transpose()?,
        })
    }
}

impl LoadedTls {
    pub(crate) fn encrypts_peers(&self) -> bool {
        self.replica.is_some()
    }

    pub(crate) fn peer_network(&self, transport: Arc<dyn Network>) -> Arc<dyn Network> {
        match &self.replica {
            Some(tls) => tls.peer_network(transport),
            None => transport,
        }
    }

    pub(crate) fn client_listener(&self, listener: Listener) -> Listener {
        match (&self.clients, &self.replica) {
            (Some(tls), _) => tls.client_listener(listener),
            (None, Some(tls)) if !self.is_for_peers_only => tls.client_listener(listener),
            _ => listener,
        }
    }

    pub(crate) fn scheme(&self) -> Scheme {
        match (&self.clients, &self.replica) {
            (None, None) => Scheme::Http,
            (Some(_), None) => Scheme::HttpsForClients,
            (None, Some(_)) if self.is_for_peers_only => Scheme::HttpsForPeers,
            (_, Some(_)) => Scheme::Https,
        }
    }

    pub(crate) fn spawn_reloaders(self, tasks: &mut JoinSet<()>) {
        if let Some(tls) = self.replica {
            tasks.spawn(tls.reload_forever());
        }
        if let Some(tls) = self.clients {
            tasks.spawn(tls.reload_forever());
        }
    }
}
