//! Counts the calls that wait for a connection to one particular replica. Redials do not back off meanwhile.

use tokio::sync::watch;

/// Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct Demand(watch::Sender<usize>);

/// Counts as a waiting call until it is dropped.
pub(crate) struct WaitingCall(Demand);

impl Demand {
    pub(crate) fn add_call(&self) -> WaitingCall {
        self.0.send_modify(|calls| *calls += 1);
        WaitingCall(self.clone())
    }

    pub(super) async fn wait_for_call(&self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|calls| *calls > 0).await;
    }
}

impl Drop for WaitingCall {
    fn drop(&mut self) {
        (self.0).0.send_modify(|calls| *calls -= 1);
    }
}
