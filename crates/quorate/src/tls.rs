//! Decides which ports use which TLS files.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_etcd::Scheme;
use quorate_host::{Listener, Network};
use quorate_replica::{MemberConfig, Replica};
use quorate_store::OpenError;
use quorate_tls::{
    CertificateRules, ClientPortSettings, ClientPortTls, FileKind, ReplicaFiles, ReplicaTls, SecretPortTls,
    SecretTls, Secrets, TlsError,
};
use tokio::task::JoinSet;

#[derive(Clone, Default)]
pub(crate) struct TlsSettings {
    pub(crate) replica: Option<ReplicaFiles>,
    /// A certificate and key that replace those of `replica` for dialling.
    pub(crate) dial_identity: Option<(PathBuf, PathBuf)>,
    /// If true, the files in `replica` apply only to the replicas' connections, not to the client port.
    pub(crate) is_for_peers_only: bool,
    /// Takes precedence over `replica` on the client port.
    pub(crate) clients: Option<ClientPortSettings>,
    /// Without `replica`, the replicas' connections use generated certificates.
    pub(crate) peer_auto: bool,
    pub(crate) peer_rules: CertificateRules,
    pub(crate) client_rules: CertificateRules,
}

pub(crate) struct LoadedTls {
    replica: Option<ReplicaTls>,
    /// Replaces generated certificates between replicas. It changes no URL's scheme.
    secret: Option<SecretTls>,
    is_for_peers_only: bool,
    clients: Option<ClientPortTls>,
    /// For the clients' addresses that have no files.
    secret_port: Option<SecretPortTls>,
    authenticates_peers: bool,
}

/// The parts that derive from the secrets.
pub(crate) struct DerivedTls {
    /// `None` if the replicas use certificates with each other, or nothing.
    pub(crate) peers: Option<SecretTls>,
    clients: Option<SecretPortTls>,
}

impl DerivedTls {
    pub(crate) fn replace(&self, secrets: &Secrets) -> Result<(), TlsError> {
        self.peers.iter().try_for_each(|tls| tls.replace(secrets))?;
        self.clients.iter().try_for_each(|tls| tls.replace(secrets))
    }
}

impl TlsSettings {
    pub(crate) fn requires_client_certificates(&self) -> bool {
        match (&self.clients, &self.replica) {
            (Some(settings), _) => settings.has_client_ca(),
            (None, Some(files)) => !self.is_for_peers_only && files.client_ca.is_some(),
            (None, None) => false,
        }
    }

    /// Replicas use `secrets` with each other unless they have files.
    pub(crate) fn load(
        &self,
        member: &MemberConfig,
        secrets: Option<&Secrets>,
    ) -> Result<LoadedTls, TlsError> {
        if !self.peer_rules.is_empty() && self.replica.is_none() {
            return Err(rules_need(FileKind::Ca));
        }
        if !self.client_rules.is_empty() && !self.requires_client_certificates() {
            return Err(rules_need(FileKind::ClientCa));
        }
        let is_for_peers_only = self.is_for_peers_only || self.clients.is_some() || self.replica.is_none();
        let mut addresses = vec![member.peer_address.as_str(), member.liveness_address.as_str()];
        if !is_for_peers_only {
            addresses.push(&member.client_address);
        }
        let none = CertificateRules::default();
        let client_rules = if is_for_peers_only {
            &none
        } else {
            &self.client_rules
        };
        let replica = match &self.replica {
            Some(files) => {
                let load = |identity| {
                    let addresses = addresses.iter().copied();
                    ReplicaTls::load_with_dial_identity(
                        files,
                        identity,
                        addresses,
                        &self.peer_rules,
                        client_rules,
                    )
                };
                Some(match load(self.dial_identity.as_ref()) {
                    // Releases up to 0.4 ignore the separate certificate, and their configurations must keep working.
                    Err(error) if self.dial_identity.is_some() => {
                        tracing::warn!(%error, "trying to dial other members with the peer certificate instead");
                        load(None).map_err(|_| error)?
                    }
                    loaded => loaded?,
                })
            }
            None => self.peer_auto.then(ReplicaTls::unauthenticated).transpose()?,
        };
        let clients = self
            .clients
            .as_ref()
            .map(|settings| ClientPortTls::load_with_rules(settings, &self.client_rules));
        let secret = secrets.filter(|_| self.replica.is_none()).map(SecretTls::new);
        Ok(LoadedTls {
            replica,
            secret: secret.transpose()?,
            is_for_peers_only,
            clients: clients.transpose()?,
            secret_port: None,
            authenticates_peers: self.replica.is_some() || secrets.is_some(),
        })
    }
}

fn rules_need(ca: FileKind) -> TlsError {
    TlsError::NotPem {
        file: ca,
        path: "(not set)".into(),
        why: "is required for a revocation list or allowed names".to_owned(),
        wanted: "the certificates of the CA",
    }
}

impl LoadedTls {
    pub(crate) fn authenticates_peers(&self) -> bool {
        self.authenticates_peers
    }

    /// Lets the clients of any address use TLS. `replicas` are those of the list.
    pub(crate) fn offering_to_clients(
        self,
        secrets: Option<&Secrets>,
        replicas: &[MemberConfig],
    ) -> Result<Self, TlsError> {
        let addresses = replicas.iter().map(|replica| replica.client_address.as_str());
        let secret_port = secrets.map(|secrets| SecretPortTls::new(secrets, addresses));
        Ok(Self {
            secret_port: secret_port.transpose()?,
            ..self
        })
    }

    pub(crate) fn of_secret(&self) -> DerivedTls {
        DerivedTls {
            peers: self.secret.clone(),
            clients: self.secret_port.clone(),
        }
    }

    /// Call this with the store open, so that only the owner of the data directory writes to it.
    pub(crate) fn save_generated(&self) -> Result<(), OpenError> {
        let saved = self
            .clients
            .as_ref()
            .map_or(Ok(()), ClientPortTls::save_generated);
        saved.map_err(|(path, cause)| OpenError::Io {
            doing: "writing",
            path,
            cause,
        })
    }

    pub(crate) fn peer_network(&self, transport: Arc<dyn Network>) -> Arc<dyn Network> {
        match (&self.secret, &self.replica) {
            (Some(tls), _) => tls.peer_network(transport),
            (None, Some(tls)) => tls.peer_network(transport),
            (None, None) => transport,
        }
    }

    pub(crate) fn client_listener(&self, listener: Listener) -> Listener {
        match (&self.clients, &self.replica) {
            (Some(tls), _) => tls.client_listener(listener),
            (None, Some(tls)) if !self.is_for_peers_only => tls.client_listener(listener),
            _ => self.listener_without_files(listener),
        }
    }

    pub(crate) fn listener_without_files(&self, listener: Listener) -> Listener {
        match &self.secret_port {
            Some(tls) => tls.client_listener(listener),
            None => listener,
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

    pub(crate) fn report_expiries(&self, replica: &Replica) {
        let (peers, clients) = (self.replica.clone(), self.clients.clone());
        let expiries = move || {
            let of_peers = peers.iter().flat_map(ReplicaTls::expiries);
            of_peers
                .chain(clients.iter().flat_map(ClientPortTls::expiries))
                .collect()
        };
        replica.report_certificates(Box::new(expiries));
    }

    pub(crate) fn spawn_reloaders(self, tasks: &mut JoinSet<()>) {
        if let Some(tls) = self.replica {
            if !self.authenticates_peers {
                tracing::warn!(
                    "with generated certificates, anyone who can reach the peer port can act as a replica"
                );
            }
            tasks.spawn(tls.reload_forever());
        }
        if let Some(tls) = self.clients {
            tasks.spawn(tls.reload_forever());
        }
    }
}
