//! The trait through which the CLI supplies this crate's settings for connecting to the Quorate cluster.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::Client;
use quorate_host::Network;
use quorate_tls::Secrets;

use crate::error::Error;

/// The caller's connection settings. Each is read only when it is needed, and again at every use.
pub trait ClientSettings {
    /// A new client of the cluster. Unless `seeds` is empty, it replaces the caller's own seeds.
    ///
    /// It has the built-in operator's login if there is a secret, because root exists only once authentication is on.
    fn client(&self, seeds: Vec<String>) -> Result<Client, Error>;
    /// The cluster's secrets, if there are any.
    fn cluster_secrets(&self) -> Result<Option<Secrets>, Error>;
    /// A network with the client's TLS, whose connections are not logged in.
    fn network(&self) -> Result<Arc<dyn Network>, Error>;
    /// The same settings for replicas that do not derive the client port's TLS from the secret.
    fn without_derived_tls(&self) -> Box<dyn ClientSettings>;
    /// The timeout of one request.
    fn timeout(&self) -> Duration;
    /// The password of root. Fails if the client does not log in as root.
    fn root_password(&self) -> Result<String, Error>;
    /// Converts a client error, adding a hint about which setting to check.
    fn convert_error(&self, error: quorate_client::Error) -> Error;
}
