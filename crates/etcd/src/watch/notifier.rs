//! Notifies a waiter that a key has changed, so that it rechecks the state.
//!
//! A lock or election waiter that subscribes to a key and then reads the state is notified of every later
//! change to the key. Several changes may cause one notification, which does not say what changed.

use std::sync::Arc;

use super::dispatcher::{Dispatcher, LimitReached, Subscription};
use super::keys::WatchedKeys;

/// A subscription to changes of individual keys. It ends when dropped.
pub(crate) struct KeyNotifier(Subscription);

impl KeyNotifier {
    pub(super) fn open(dispatcher: &Arc<Dispatcher>) -> Result<Self, LimitReached> {
        dispatcher.subscribe().map(Self)
    }

    pub(crate) fn subscribe(&mut self, key: &[u8]) -> Result<(), LimitReached> {
        WatchedKeys::parse(key, &[]).map_or(Ok(()), |keys| self.0.add_keys(&keys))
    }

    pub(crate) fn unsubscribe(&mut self, key: &[u8]) {
        if let Some(keys) = WatchedKeys::parse(key, &[]) {
            self.0.remove_keys(&keys);
        }
    }

    /// Waits until one of the subscribed keys has changed. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.0.inbox().recv().await;
    }
}
