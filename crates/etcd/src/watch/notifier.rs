//! Notifies a waiter that a key has changed, so that it rechecks the state.
//!
//! A lock or election waiter that subscribes to a key and then reads the state is notified of every later
//! change to the key. Several changes may cause one notification, which does not say what changed.

use std::sync::Arc;

use super::hub::{Feed, Hub, LimitReached};
use super::keys::Keys;

/// A subscription to changes of individual keys. It ends when dropped.
pub(crate) struct KeyNotifier(Feed);

impl KeyNotifier {
    pub(super) fn open(hub: &Arc<Hub>) -> Result<Self, LimitReached> {
        hub.open().map(Self)
    }

    pub(crate) fn subscribe(&mut self, key: &[u8]) -> Result<(), LimitReached> {
        Keys::parse(key, &[]).map_or(Ok(()), |keys| self.0.subscribe(&keys))
    }

    pub(crate) fn unsubscribe(&mut self, key: &[u8]) {
        if let Some(keys) = Keys::parse(key, &[]) {
            self.0.unsubscribe(&keys);
        }
    }

    /// Waits until one of the subscribed keys has changed. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.0.inbox().recv().await;
    }
}
