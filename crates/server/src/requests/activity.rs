//! Counts the recent requests of each client. A client is a host and a user, so that short connections add up.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use quorate_api::v1;
use tokio::time::Instant;

use crate::status_message::millis;

/// Further clients count as one.
const CLIENTS_MAX: usize = 16_384;
/// Of each client in one period. A further method replaces the rarest.
const METHODS_MAX: usize = 8;
const LISTED_PER_MEASURE: usize = 100;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    Known(Option<IpAddr>, Option<Arc<str>>),
    Other,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) requests: u64,
    pub(super) bytes: u64,
    pub(super) errors: u64,
    pub(super) is_plaintext: bool,
}

#[derive(Default)]
struct Period {
    counts: Counts,
    methods: Vec<(Arc<str>, u64)>,
}

#[derive(Default)]
struct Entry {
    previous: Period,
    current: Period,
    watches: usize,
}

pub(super) struct Activity {
    clients: BTreeMap<Client, Entry>,
    /// When the previous and the current period began.
    starts: (Instant, Instant),
}

impl Activity {
    pub(super) fn new() -> Self {
        Self {
            clients: BTreeMap::new(),
            starts: (Instant::now(), Instant::now()),
        }
    }

    fn admit(&self, client: Client) -> Client {
        let has_room = self.clients.len() < CLIENTS_MAX || self.clients.contains_key(&client);
        if has_room { client } else { Client::Other }
    }

    pub(super) fn count(&mut self, client: Client, method: &Arc<str>, added: Counts) {
        let Period { counts, methods } = &mut self.clients.entry(self.admit(client)).or_default().current;
        counts.requests += added.requests;
        counts.bytes += added.bytes;
        counts.errors += added.errors;
        counts.is_plaintext |= added.is_plaintext;
        if let Some((_, requests)) = methods.iter_mut().find(|(known, _)| known == method) {
            *requests += added.requests;
        } else {
            methods.sort_by_key(|(_, requests)| Reverse(*requests));
            methods.truncate(METHODS_MAX - 1);
            methods.push((Arc::clone(method), added.requests));
        }
    }

    /// Returns the client for [`Self::remove_watches`].
    pub(super) fn add_watches(&mut self, client: Client, count: usize) -> Client {
        let client = self.admit(client);
        self.clients.entry(client.clone()).or_default().watches += count;
        client
    }

    pub(super) fn remove_watches(&mut self, client: &Client, count: usize) {
        if let Some(entry) = self.clients.get_mut(client) {
            entry.watches -= count;
        }
    }

    pub(super) fn start_period(&mut self) {
        self.starts = (self.starts.1, Instant::now());
        self.clients.retain(|_, entry| {
            entry.previous = std::mem::take(&mut entry.current);
            entry.watches > 0 || !entry.previous.methods.is_empty()
        });
    }

    pub(super) fn busiest(&self) -> v1::ListBusyClientsResponse {
        let (mut all, mut listed) = (Vec::from_iter(&self.clients), BTreeMap::new());
        for measure in 0..Entry::default().measures().len() {
            all.sort_unstable_by_key(|(_, entry)| Reverse(entry.measures()[measure]));
            listed.extend(all.iter().take(LISTED_PER_MEASURE).copied());
        }
        v1::ListBusyClientsResponse {
            clients: listed
                .into_iter()
                .map(|(client, entry)| entry.to_proto(client))
                .collect(),
            period_ms: millis(self.starts.0.elapsed()),
        }
    }
}

impl Entry {
    fn measures(&self) -> [u64; 5] {
        let (old, new) = (self.previous.counts, self.current.counts);
        [
            old.requests + new.requests,
            old.bytes + new.bytes,
            old.errors + new.errors,
            self.watches as u64,
            u64::from(old.is_plaintext || new.is_plaintext),
        ]
    }

    fn to_proto(&self, client: &Client) -> v1::BusyClient {
        let mut busy = v1::BusyClient::default();
        (busy.address, busy.user) = match client {
            Client::Known(address, user) => (
                address.map_or_else(|| "local".to_owned(), |address| address.to_string()),
                user.as_deref().unwrap_or_default().to_owned(),
            ),
            Client::Other => ("other".to_owned(), String::new()),
        };
        let plaintext;
        [busy.requests, busy.bytes, busy.errors, busy.watches, plaintext] = self.measures();
        busy.plaintext = plaintext > 0;
        let mut methods = BTreeMap::<&str, u64>::new();
        for (method, requests) in self.previous.methods.iter().chain(&self.current.methods) {
            *methods.entry(method).or_default() += requests;
        }
        if let Some((method, requests)) = methods.into_iter().max_by_key(|(_, requests)| *requests) {
            (busy.method, busy.method_requests) = (method.to_owned(), requests);
        }
        busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_bounded_and_keeps_only_the_watches_of_an_idle_client() {
        let (mut activity, method) = (Activity::new(), Arc::from("/a/B"));
        let host = |number: u32| Client::Known(Some(number.to_be_bytes().into()), None);
        let watcher = activity.add_watches(host(1), 3);
        for number in 0..20_000 {
            activity.count(
                host(number),
                &method,
                Counts {
                    requests: 1,
                    ..Counts::default()
                },
            );
        }
        assert_eq!(activity.clients.len(), CLIENTS_MAX + 1);
        activity.start_period();
        let other = activity.busiest().clients.pop().unwrap();
        assert_eq!(
            (&*other.address, other.requests),
            ("other", 20_000 - CLIENTS_MAX as u64)
        );

        activity.start_period();
        let [idle] = &activity.busiest().clients[..] else {
            panic!("one client has watches")
        };
        assert_eq!((&*idle.address, idle.requests, idle.watches), ("0.0.0.1", 0, 3));
        activity.remove_watches(&watcher, 3);
        activity.start_period();
        assert!(activity.clients.is_empty());
    }
}
