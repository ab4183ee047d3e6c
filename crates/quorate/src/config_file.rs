//! Creates a [`Builder`] from `quorate.toml`.

use std::path::Path;

use quorate_config::environment::Environment;
use quorate_config::{RawSettings, Settings};

use crate::coordinator::{Builder, Coordinator};
use crate::startup::Storage;

/// Why a configuration file, a flag or a variable cannot be used. The message is one line. For an unknown key or an invalid value,
/// it names the key and its line.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct ConfigFileError(pub(crate) String);

impl Builder {
    /// Reads the TOML file of `quorate serve --config`. Builder methods called afterwards override its values.
    ///
    /// - The file must have `replicas` or `peers_dns`, and `data_dir` unless [`Self::data_dir`] sets it. Other keys
    ///   have the defaults of `quorate serve`: the name is the host name, and HTTP is served on port 9091.
    ///   Only the retention has the default of [`Self::auto_compaction`].
    /// - `QUORATE_*` environment variables are not read. A leading `~` in a path is the home directory.
    /// - `log`, `log_format` and `memory_holder` are for the `quorate` binary. They must be valid, but have no
    ///   effect here.
    ///
    /// Fails if the file cannot be read, is not TOML, or has an unknown key or an invalid value.
    /// [`Self::check`] and [`Self::start`] check the rest, such as the number of replicas and the TLS files.
    pub fn from_config_file(path: impl AsRef<Path>) -> Result<Self, ConfigFileError> {
        let settings = Settings::read(
            RawSettings::default(),
            &Environment::default(),
            Some(path.as_ref()),
        );
        Ok(Self::from_settings(&settings.map_err(ConfigFileError)?))
    }

    /// For the `quorate` binary, which merges the file with flags and environment variables. Unstable.
    #[doc(hidden)]
    pub fn from_settings(settings: &Settings) -> Self {
        let mut builder = Coordinator::builder()
            .name(&settings.name)
            .replicas(settings.replicas.clone())
            .joins(settings.join_only) // Join an existing cluster instead of forming one.
            .data_dir(&settings.data_dir)
            .open_peer_port(settings.open_peer_port)
            .open_client_port(settings.open_client_port)
            .client_cert_user(settings.client_cert_user)
            .open_member_list(settings.open_member_list) // Allow `MemberList` without a login.
            .etcd_snapshots(settings.etcd_snapshots)
            .etcd_version(settings.etcd_version)
            .auth_token_ttl(settings.token_ttl)
            .profile(settings.profile)
            .leader_silence_min(settings.leader_silence_min)
            .leader_priority(settings.leader_priority)
            .snapshot(settings.snapshot)
            .session_grace(settings.session_grace)
            .auto_compaction(settings.compaction)
            .kv_quota_bytes(settings.kv_quota_bytes)
            .txn_ops_max(settings.txn_ops_max)
            .max_request_bytes(settings.request_bytes_max)
            .watch_progress_notify_interval(settings.watch_progress_interval)
            .grpc_keepalive(settings.keepalive_interval, settings.keepalive_timeout)
            .slow_request_threshold(settings.slow_request_threshold)
            .audit_writes(settings.audit_writes)
            .leases(settings.leases)
            .drain_timeout(settings.drain_timeout);
        builder.0.has_chosen_compaction = settings.has_chosen_compaction;
        builder
            .0
            .leader_priority_names
            .clone_from(&settings.leader_priority_names);
        builder.0.requirements.login = settings.require_login;
        builder.0.requirements.permissions = settings.require_permissions;
        builder.0.secret.clone_from(&settings.secret);
        if settings.lacks_data_dir {
            builder.0.storage = Some(Storage::Unset);
        }
        if let Some(domain) = &settings.peers_dns {
            builder = builder.peers_dns(domain);
        }
        if let Some(host) = &settings.bind {
            builder = builder.bind(host);
        }
        if let Some(address) = &settings.http {
            builder = builder.http(address);
        }
        if let Some(address) = &settings.operator_address {
            builder = builder.operator_address(address);
        }
        let tls = &settings.tls_options;
        builder = builder
            .peer_auto_tls(tls.peer_auto)
            .peer_certificate_rules(tls.peer_rules.clone())
            .client_certificate_rules(tls.client_rules.clone());
        if tls.client_auto {
            let own = settings
                .replicas
                .iter()
                .find(|listed| listed.name.as_str() == settings.name);
            let address = own.map(|own| &own.client_address);
            builder = builder.client_tls(tls.auto_client_port(&settings.data_dir, address));
        }
        if let Some(files) = &settings.tls {
            builder = builder.tls(files.clone());
        }
        builder
    }
}
