//! The trait through which the CLI supplies this crate's settings for connecting to the Quorate cluster.

use std::time::Duration;

use quorate_client::{Client, TlsFiles};

use crate::error::Error;

/// A cluster without a leader must not delay the steps that repair it.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The caller's connection settings. Each is read only when it is needed, and again at every use.
pub trait ClientSettings {
    /// A new client of the cluster. Unless `seeds` is empty, it replaces the caller's own seeds.
    fn client(&self, seeds: Vec<String>) -> Result<Client, Error>;
    /// The same with the built-in operator's login, if there is a secret and [`Self::client`] has another user.
    fn operator_client(&self, seeds: Vec<String>) -> Result<Option<Client>, Error>;
    /// The password of that login, if there is a secret.
    fn operator_password(&self) -> Result<Option<String>, Error>;
    /// The client's TLS files, if TLS is on.
    fn tls(&self) -> Result<Option<TlsFiles>, Error>;
    /// The timeout of one request.
    fn timeout(&self) -> Duration;
    /// The password of root. Fails if the client does not log in as root.
    fn root_password(&self) -> Result<String, Error>;
    /// Converts a client error, adding a hint about which setting to check.
    fn convert_error(&self, error: quorate_client::Error) -> Error;
}

/// A client with the given user if the cluster accepts it, and else with the built-in operator's login. A closed
/// cluster accepts only the second until authentication is on, and a leader of release 0.9.0 only the first.
pub(crate) async fn connect(connection: &dyn ClientSettings, seeds: Vec<String>) -> Result<Client, Error> {
    let given = connection.client(seeds.clone())?;
    let Some(operator) = connection.operator_client(seeds)? else {
        return Ok(given);
    };
    let is_accepted = given
        .with_deadline(LOGIN_TIMEOUT)
        .cluster()
        .pending_members()
        .await
        .is_ok();
    let (chosen, other) = if is_accepted {
        (given, operator)
    } else {
        (operator, given)
    };
    other.close().await;
    Ok(chosen)
}
