//! A client that keeps a lease alive across reconnects, and returns the reason once the lease is lost.

use std::time::Duration;

use etcd_client::{Client, Error};
use tokio::time::{sleep, timeout};

const RECONNECT_DELAY: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn keep_lease_alive(endpoint: &str, lease: i64) -> String {
    loop {
        match keep_on_one_connection(endpoint, lease).await {
            Ok(reason) => return reason,
            Err(_) => sleep(RECONNECT_DELAY).await,
        }
    }
}

/// Renews the lease until it is lost (`Ok`, with the reason) or the connection fails (`Err`).
async fn keep_on_one_connection(endpoint: &str, lease: i64) -> Result<String, Error> {
    let mut client = Client::connect([endpoint], None).await?;
    let (mut sender, mut responses) = match client.lease_keep_alive(lease).await {
        Ok(opened) => opened,
        Err(Error::LeaseKeepAliveError(why)) if why.contains("not found") => {
            return Ok(format!("lease {lease} is gone"));
        }
        Err(error) => return Err(error),
    };
    loop {
        sender.keep_alive().await?;
        let response = match timeout(RESPONSE_TIMEOUT, responses.message()).await {
            Ok(response) => response?,
            Err(_) => return Err(Error::LeaseKeepAliveError("no response".to_owned())),
        };
        let ttl_s = match response {
            Some(response) => response.ttl(),
            None => return Err(Error::LeaseKeepAliveError("the stream has ended".to_owned())),
        };
        let Ok(ttl_s @ 1..) = u64::try_from(ttl_s) else {
            return Ok(format!("lease {lease} is gone"));
        };
        // Renew after a third of the TTL, as etcd's clients do, but notice a broken connection at once.
        tokio::select! {
            () = sleep(Duration::from_secs(ttl_s) / 3) => {}
            unsolicited = responses.message() => {
                unsolicited?;
                return Err(Error::LeaseKeepAliveError("the stream has ended".to_owned()));
            }
        }
    }
}
