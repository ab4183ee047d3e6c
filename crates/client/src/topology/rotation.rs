//! Gets past an address of a seed's name that accepts connections but does not serve them, as a frozen process does.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_host::{BoxFuture, Listener, Network, Stream, dial_any};

/// The network for the attempt that follows so many `failures`. Every second attempt starts at another address. The
/// others leave the name to `network`, so a slow DNS server is asked only once within their timeout.
pub(super) fn network_after(failures: usize, network: &Arc<dyn Network>) -> Arc<dyn Network> {
    let (skipped, inner) = (failures.div_ceil(2), Arc::clone(network));
    if failures.is_multiple_of(2) {
        inner
    } else {
        Arc::new(RotatedNetwork { skipped, inner })
    }
}

struct RotatedNetwork {
    skipped: usize,
    inner: Arc<dyn Network>,
}

impl Network for RotatedNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let mut addresses = self.resolve(name).await.unwrap_or_default();
            let count = addresses.len();
            if count < 2 {
                return self.inner.dial(name).await;
            }
            addresses.rotate_left(self.skipped % count);
            dial_any(addresses, |address| self.inner.dial_place(address, name)).await
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}
