//! Deduplicates writes by request id, so that each is applied at most once.
//!
//! A client registers under a random id, and gives its writes sequence numbers from 1. If a response is lost,
//! the client proposes the write again with the same sequence number, perhaps to another leader, so the log
//! may hold it more than once. The state machine executes the first copy, and returns the cached result for
//! the others. Each request also carries a floor, a sequence number below which the client has received all
//! results. The cached results below the floor are discarded.
//!
//! The rules are:
//! - Rejections are cached too. Suppose that a create is rejected because the name is taken, and the client
//!   moves on. If a delayed duplicate arrived after the name became free and were executed, it would succeed
//!   long after the client was told that it had failed.
//! - A request below the floor, or from an unknown client, is rejected and never executed, because its result
//!   is no longer known. For the same reason, the latest [`CLIENTS_MAX`] evicted clients cannot register
//!   again: their old duplicates would be executed a second time.
//! - There are at most [`CLIENTS_MAX`] clients, plus a margin until the leader evicts some, and
//!   [`CLIENT_RESULTS_MAX`] results for each. The rejection for too many unacknowledged results cannot be
//!   cached, and means "not executed so far". The client must retry the same sequence number with a higher
//!   floor. A client with fewer requests in flight never gets this rejection.
//!
//! This state is kept outside the keyspaces, so it changes no revision and notifies no watcher.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_format::v1;
use quorate_state::{DigestInput, InvalidParameter, ValueRule, stored_struct};
use quorate_types::limits::{
    CLIENT_IDLE_MS, CLIENT_RESULTS_MAX, CLIENTS_MAX, CLIENTS_OVERSHOOT_MAX, EVICTIONS_PER_COMMAND_MAX,
};
use quorate_types::{ClientId, LogTime};

use crate::rejection::Rejection;
use crate::reply::Reply;

/// A client that the leader has selected for eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdleClient {
    /// The client id.
    pub client: ClientId,
    /// The log time of the client's last write when it was selected. A later write cancels the eviction.
    pub last_used: LogTime,
}

/// A registered client.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    /// The client has received the results of all requests below this sequence number.
    pub(crate) floor: u64,
    /// The log time (the highest entry timestamp) at the client's last write or registration.
    pub(crate) last_used: LogTime,
    /// The cached results by sequence number. All are at or above the floor.
    pub(crate) results: OrdMap<u64, Bytes>,
}

/// What to do with a request.
pub(crate) enum Admission {
    /// The request is new.
    Execute,
    /// The request is a duplicate, and this is its cached result.
    Replay(Bytes),
    /// The request must not be executed, and no cached result is available.
    Reject(Rejection),
}

/// The registered clients and their cached results.
///
/// # Invariants
///
/// - A request is executed only if it is at or above its client's floor, and has no cached result.
/// - An id is registered or evicted, and never both.
/// - `result_count`, `result_bytes` and `digest` are sums over the maps.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clients {
    clients: OrdMap<ClientId, Arc<Client>>,
    /// Recently evicted clients, by order of eviction and by id.
    evicted: OrdMap<u64, ClientId>,
    evicted_ids: OrdMap<ClientId, u64>,
    result_count: usize,
    result_bytes: usize,
    /// The wrapping sum of the digests of clients, cached results and evicted ids.
    digest: u128,
}

impl Clients {
    pub(crate) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn result_count(&self) -> usize {
        self.result_count
    }

    pub(crate) fn evicted_count(&self) -> usize {
        self.evicted.len()
    }

    pub(crate) fn result_bytes(&self) -> usize {
        self.result_bytes
    }

    pub(crate) fn digest(&self) -> u128 {
        self.digest
    }

    /// All clients, in id order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ClientId, &Client)> {
        self.clients.iter().map(|(id, client)| (*id, &**client))
    }

    pub(crate) fn get(&self, id: ClientId) -> Option<&Client> {
        self.clients.get(&id).map(|client| &**client)
    }

    /// The first client whose id is above `after`, or the first of all if that is `None`.
    pub(crate) fn next_after(&self, after: Option<ClientId>) -> Option<(ClientId, &Client)> {
        let from = match after {
            None => std::ops::Bound::Unbounded,
            Some(after) => std::ops::Bound::Excluded(after),
        };
        let mut rest = self.clients.range((from, std::ops::Bound::Unbounded));
        rest.next().map(|(id, client)| (*id, &**client))
    }

    /// Recently evicted clients, oldest first.
    pub(crate) fn evicted(&self) -> impl Iterator<Item = ClientId> {
        self.evicted.values().copied()
    }

    /// Registers a client. Idempotent.
    pub(crate) fn register(&mut self, id: ClientId, log_time: LogTime) -> Result<Reply, Rejection> {
        if self.clients.contains_key(&id) {
            return Ok(Reply::ClientRegistered);
        }
        if self.evicted_ids.contains_key(&id) {
            return Err(Rejection::ClientUnknown { client: id });
        }
        if self.clients.len() >= CLIENTS_MAX + CLIENTS_OVERSHOOT_MAX {
            return Err(Rejection::ClientLimit);
        }
        self.insert(id, 0, log_time);
        Ok(Reply::ClientRegistered)
    }

    /// Evicts those of `clients` that have not written since the leader selected them.
    pub(crate) fn evict(&mut self, clients: &[IdleClient]) -> Result<Reply, Rejection> {
        let mut count = 0;
        for idle in clients {
            let id = idle.client;
            let unused = self
                .clients
                .get(&id)
                .filter(|client| client.last_used == idle.last_used);
            let Some(client) = unused.cloned() else {
                continue;
            };
            self.clients.remove(&id);
            self.result_count -= client.results.len();
            self.subtract_digest(digest_of(id, &client));
            for (sequence, result) in &client.results {
                self.subtract_digest(result_digest(id, *sequence, result));
                self.result_bytes -= result.len();
            }
            debug_assert!(!self.evicted_ids.contains_key(&id));
            self.record_eviction(id);
            count += 1;
        }
        Ok(Reply::ClientsEvicted { count })
    }

    /// The clients that the leader should evict, least recently used first: those idle for too long in log
    /// time, and those above the limit. The list is capped at `EVICTIONS_PER_COMMAND_MAX`.
    pub(crate) fn to_evict(&self, log_time: LogTime) -> Vec<IdleClient> {
        let mut all: Vec<_> = self
            .clients
            .iter()
            .map(|(id, client)| (client.last_used, *id))
            .collect();
        all.sort_unstable();
        let excess = self.clients.len().saturating_sub(CLIENTS_MAX);
        let is_idle = |last_used: LogTime| log_time.0.saturating_sub(last_used.0) >= CLIENT_IDLE_MS;
        all.into_iter()
            .enumerate()
            .take_while(|(rank, (last_used, _))| *rank < excess || is_idle(*last_used))
            .take(EVICTIONS_PER_COMMAND_MAX)
            .map(|(_, (last_used, client))| IdleClient { client, last_used })
            .collect()
    }

    /// Decides whether to execute a request.
    pub(crate) fn admit(&self, request: &RequestId) -> Admission {
        let &RequestId {
            client: id,
            sequence,
            floor,
        } = request;
        let Some(client) = self.get(id) else {
            return Admission::Reject(Rejection::ClientUnknown { client: id });
        };
        if sequence == 0 {
            return Admission::Reject(
                InvalidParameter::invalid_value("request.sequence", ValueRule::Empty).into(),
            );
        }
        if floor > sequence {
            return Admission::Reject(
                InvalidParameter::invalid_value("request.floor", ValueRule::AboveOwnSequence).into(),
            );
        }
        if sequence < client.floor {
            let floor = client.floor;
            return Admission::Reject(Rejection::SequenceTooOld { sequence, floor });
        }
        if let Some(result) = client.results.get(&sequence) {
            return Admission::Replay(result.clone());
        }
        let frees_a_result = client
            .results
            .get_min()
            .is_some_and(|(oldest, _)| *oldest < floor);
        if client.results.len() >= CLIENT_RESULTS_MAX && !frees_a_result {
            return Admission::Reject(Rejection::ClientResultsLimit);
        }
        Admission::Execute
    }

    /// Caches the result of an executed request. Does nothing if the request evicted its own client.
    pub(crate) fn cache_result(&mut self, request: &RequestId, result: Bytes, log_time: LogTime) {
        self.touch(request, log_time);
        debug_assert!(self.get(request.client).is_none_or(|client| {
            client.floor <= request.sequence && !client.results.contains_key(&request.sequence)
        }));
        self.insert_result(request.client, request.sequence, result);
    }

    /// Records the client's activity, and discards the results that it has acknowledged.
    pub(crate) fn touch(&mut self, request: &RequestId, log_time: LogTime) {
        let id = request.client;
        let Some(shared) = self.clients.get_mut(&id) else {
            return;
        };
        let client = Arc::make_mut(shared);
        let mut removed_digest = digest_of(id, client);
        client.floor = client.floor.max(request.floor);
        client.last_used = log_time;
        let new_digest = digest_of(id, client);
        while let Some((&oldest, result)) = client
            .results
            .get_min()
            .map(|(oldest, result)| (oldest, result.clone()))
        {
            if oldest >= client.floor {
                break;
            }
            removed_digest = removed_digest.wrapping_add(result_digest(id, oldest, &result));
            client.results.remove(&oldest);
            self.result_count -= 1;
            self.result_bytes -= result.len();
        }
        self.subtract_digest(removed_digest);
        self.add_digest(new_digest);
    }

    /// Adds a client without cached results.
    pub(crate) fn insert(&mut self, id: ClientId, floor: u64, last_used: LogTime) {
        let client = Client {
            floor,
            last_used,
            results: OrdMap::new(),
        };
        self.add_digest(digest_of(id, &client));
        self.clients.insert(id, Arc::new(client));
    }

    /// Adds a cached result. Returns `false` if the client is unknown.
    pub(crate) fn insert_result(&mut self, id: ClientId, sequence: u64, result: Bytes) -> bool {
        let sum = result_digest(id, sequence, &result);
        let Some(client) = self.clients.get_mut(&id) else {
            return false;
        };
        self.result_bytes += result.len();
        Arc::make_mut(client).results.insert(sequence, result);
        self.result_count += 1;
        self.add_digest(sum);
        true
    }

    /// Remembers an evicted client, and drops the oldest one if there are too many.
    pub(crate) fn record_eviction(&mut self, id: ClientId) {
        let order = self.evicted.get_max().map_or(0, |(last, _)| last + 1);
        self.evicted.insert(order, id);
        self.evicted_ids.insert(id, order);
        self.add_digest(evicted_digest(id));
        if self.evicted.len() <= CLIENTS_MAX {
            return;
        }
        if let Some(&(oldest, oldest_id)) = self.evicted.get_min() {
            self.evicted.remove(&oldest);
            self.evicted_ids.remove(&oldest_id);
            self.subtract_digest(evicted_digest(oldest_id));
        }
    }

    pub(crate) fn recomputed_digest(&self) -> u128 {
        let clients = self.iter().flat_map(|(id, client)| {
            let results = client.results.iter();
            let results = results.map(move |(sequence, result)| result_digest(id, *sequence, result));
            results.chain([digest_of(id, client)])
        });
        let evicted = self.evicted().map(evicted_digest);
        clients.chain(evicted).fold(0, u128::wrapping_add)
    }

    fn add_digest(&mut self, digest: u128) {
        self.digest = self.digest.wrapping_add(digest);
    }

    fn subtract_digest(&mut self, digest: u128) {
        self.digest = self.digest.wrapping_sub(digest);
    }
}

fn digest_of(id: ClientId, client: &Client) -> u128 {
    client_digest(id, client.floor, client.last_used.0)
}

/// Identifies one write of one client, so that it is applied at most once however often it is proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId {
    /// A registered client.
    pub client: ClientId,
    /// The client's sequence number for the write, starting at 1.
    pub sequence: u64,
    /// The client has received the results of all requests below this sequence number.
    pub floor: u64,
}

/// The digest of a registered client, without its cached results.
fn client_digest(id: ClientId, floor: u64, last_used_ms: u64) -> u128 {
    DigestInput::new(b'c', 32)
        .number_u128(id.0)
        .number(floor)
        .number(last_used_ms)
        .digest()
}

fn result_digest(id: ClientId, sequence: u64, result: &[u8]) -> u128 {
    DigestInput::new(b'a', 32 + result.len())
        .number_u128(id.0)
        .number(sequence)
        .bytes(result)
        .digest()
}

fn evicted_digest(id: ClientId) -> u128 {
    DigestInput::new(b'e', 16).number_u128(id.0).digest()
}

stored_struct! {
    IdleClient <=> v1::IdleClient { client; last_used_ms: last_used }
    RequestId <=> v1::RequestId { client, sequence, floor }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::AllocId;

    use super::*;
    use crate::command::Command;
    use crate::fixture::{TestMachine, create, create_with, drop_collection, format_outcome};
    use crate::machine::Machine;
    use crate::reply::Outcome;

    const C: ClientId = ClientId(0xc);

    fn request(sequence: u64, floor: u64) -> Option<RequestId> {
        Some(RequestId {
            client: C,
            sequence,
            floor,
        })
    }

    fn cached_results(node: &TestMachine) -> u64 {
        // `answers` is the number of cached results.
        node.machine.image().counts().answers
    }

    fn registered() -> TestMachine {
        let mut node = TestMachine::new();
        assert!(node.apply(&Command::RegisterClient { client: C }).is_ok());
        node
    }

    /// Applies a request. Returns its outcome as text, and whether that came from the cache.
    fn send(node: &mut TestMachine, sequence: u64, floor: u64, command: &Command) -> (String, bool) {
        let applied = node.apply_at(0, request(sequence, floor), command);
        (format_outcome(applied.outcome), applied.replayed)
    }

    fn allocate_id(node: &mut TestMachine, sequence: u64, floor: u64) -> Outcome {
        let command = Command::from(AllocId { count: 1 });
        node.apply_at(0, request(sequence, floor), &command).outcome
    }

    #[test]
    fn duplicate_request_gets_the_cached_result_and_is_not_executed() {
        let mut node = registered();
        let first = allocate_id(&mut node, 1, 1);
        let before = node.machine.image();
        let applied = node.apply_at(0, request(1, 1), &create("books"));
        assert_eq!(
            (applied.outcome, applied.replayed, applied.change_set),
            (first, true, None)
        );
        assert!(!node.machine.image().has_collection("", "books"));
        assert_eq!(node.machine.image().revision(), before.revision());
    }

    #[test]
    fn result_is_cached_until_it_is_acknowledged() {
        let mut node = registered();
        let first = allocate_id(&mut node, 1, 1);
        assert_eq!(node.machine.image().cached_result(C, 1), Some(first));
        assert_eq!(node.machine.image().cached_result(C, 2), None);
        assert_eq!(node.machine.image().cached_result(ClientId(1), 1), None);
        assert!(allocate_id(&mut node, 2, 2).is_ok());
        assert_eq!(node.machine.image().cached_result(C, 1), None);
    }

    #[test]
    fn rejected_request_stays_rejected_after_the_cause_is_gone() {
        let mut node = registered();
        assert!(node.apply(&create("books")).is_ok());
        let other = create_with("books", |create| create.shards = 2);
        let (rejection, replayed) = send(&mut node, 1, 1, &other);
        assert!(rejection.contains("already") && !replayed);
        assert!(node.apply(&drop_collection("books")).is_ok());
        assert_eq!(send(&mut node, 1, 1, &other), (rejection, true));
        assert!(!node.machine.image().has_collection("", "books"));
    }

    #[test]
    fn request_below_the_floor_is_not_executed() {
        let mut node = registered();
        for sequence in 1..=3 {
            assert!(allocate_id(&mut node, sequence, 1).is_ok());
        }
        assert_eq!(cached_results(&node), 3);
        assert!(allocate_id(&mut node, 4, 3).is_ok());
        assert_eq!(cached_results(&node), 2);
        let below_floor = "request 2 is below the floor 3 that its client has acknowledged; its cached result was discarded";
        assert_eq!(
            send(&mut node, 2, 1, &create("books")),
            (below_floor.to_owned(), false)
        );
        assert!(
            send(&mut node, 3, 1, &create("books")).1,
            "the result at the floor is cached"
        );
        assert!(!node.machine.image().has_collection("", "books"));
    }

    #[test]
    fn requests_may_arrive_out_of_order() {
        let mut node = registered();
        let second = allocate_id(&mut node, 2, 1);
        let first = allocate_id(&mut node, 1, 1);
        assert_eq!(
            (allocate_id(&mut node, 1, 1), allocate_id(&mut node, 2, 1)),
            (first, second)
        );
    }

    #[test]
    fn largest_sequence_number_survives_a_snapshot() {
        let mut node = registered();
        let result = allocate_id(&mut node, u64::MAX, u64::MAX);
        assert!(result.is_ok());
        let records = node
            .machine
            .image()
            .snapshot_records()
            .map(Ok::<_, std::convert::Infallible>);
        node.machine = Machine::restore(records).expect("a valid snapshot");
        assert_eq!(allocate_id(&mut node, u64::MAX, 0), result);
    }

    #[test]
    fn invalid_request_ids_are_rejected() {
        let mut node = registered();
        let cases = [
            (0, 0, "the parameter request.sequence is empty"),
            (
                3,
                4,
                "the parameter request.floor is greater than the request's own sequence",
            ),
            (
                1,
                u64::MAX,
                "the parameter request.floor is greater than the request's own sequence",
            ),
        ];
        for (sequence, floor, want) in cases {
            let before = node.machine.image().counts();
            assert_eq!(
                send(&mut node, sequence, floor, &create("books")),
                (want.to_owned(), false)
            );
            assert_eq!(node.machine.image().counts(), before);
        }
    }

    #[test]
    fn an_unknown_client_executes_nothing() {
        let mut node = TestMachine::new();
        let unknown = "client 0000000000000000000000000000000c is not registered, or was evicted, so it is unknown whether the request was executed earlier; register with a new random id";
        assert_eq!(
            send(&mut node, 1, 1, &create("books")),
            (unknown.to_owned(), false)
        );
        assert!(!node.machine.image().has_collection("", "books"));
        assert_eq!(cached_results(&node), 0);
    }

    #[test]
    fn evicted_client_cannot_register_again() {
        let mut node = registered();
        assert!(allocate_id(&mut node, 1, 1).is_ok());
        let evict = Command::EvictClients {
            clients: vec![IdleClient {
                client: C,
                last_used: node.machine.image().log_time(),
            }],
        };
        assert_eq!(node.apply(&evict), Ok(Reply::ClientsEvicted { count: 1 }));
        assert_eq!(node.apply(&evict), Ok(Reply::ClientsEvicted { count: 0 }));
        let counts = node.machine.image().counts();
        assert_eq!((counts.clients, counts.answers), (0, 0));
        let register = Command::RegisterClient { client: C };
        assert_eq!(node.apply(&register), Err(Rejection::ClientUnknown { client: C }));
        assert_eq!(
            allocate_id(&mut node, 1, 1),
            Err(Rejection::ClientUnknown { client: C })
        );
    }

    #[test]
    fn a_request_that_evicts_its_own_client_caches_no_result() {
        let mut node = registered();
        let clients = vec![IdleClient {
            client: C,
            last_used: node.machine.image().log_time(),
        }];
        let evicted = node.apply_at(0, request(1, 1), &Command::EvictClients { clients });
        assert_eq!(evicted.outcome, Ok(Reply::ClientsEvicted { count: 1 }));
        assert_eq!(cached_results(&node), 0);
    }

    #[test]
    fn a_client_that_wrote_after_being_selected_is_not_evicted() {
        let mut node = registered();
        let clients = vec![IdleClient {
            client: C,
            last_used: node.machine.image().log_time(),
        }];
        let allocate = Command::from(AllocId { count: 1 });
        assert!(node.apply_at(5_000, request(1, 1), &allocate).outcome.is_ok());
        let evict = Command::EvictClients { clients };
        assert_eq!(node.apply(&evict), Ok(Reply::ClientsEvicted { count: 0 }));
        assert!(node.machine.image().is_registered(C));
    }

    #[test]
    fn requests_over_the_result_limit_are_rejected_until_the_floor_rises() {
        let mut node = registered();
        let max = CLIENT_RESULTS_MAX as u64;
        for sequence in 1..=max {
            assert!(allocate_id(&mut node, sequence, 1).is_ok());
        }
        assert_eq!(
            allocate_id(&mut node, max + 1, 1),
            Err(Rejection::ClientResultsLimit)
        );
        assert!(
            allocate_id(&mut node, 7, 1).is_ok(),
            "a duplicate gets its result"
        );
        assert_eq!(
            allocate_id(&mut node, max + 1, 1),
            Err(Rejection::ClientResultsLimit)
        );
        assert!(allocate_id(&mut node, max + 1, 2).is_ok());
        assert_eq!(cached_results(&node), max);
    }

    #[test]
    fn idle_clients_and_those_above_the_limit_are_offered_for_eviction() {
        let mut clients = Clients::default();
        let now = LogTime(CLIENT_IDLE_MS + 10);
        for number in 0..20 {
            assert!(clients.register(ClientId(number), LogTime(number as u64)).is_ok());
        }
        let idle: Vec<_> = clients.to_evict(now).iter().map(|idle| idle.client.0).collect();
        assert_eq!(idle, (0..=10).collect::<Vec<_>>());

        let mut clients = Clients::default();
        for number in 0..(CLIENTS_MAX + CLIENTS_OVERSHOOT_MAX) as u128 {
            assert!(clients.register(ClientId(number), LogTime(5)).is_ok());
        }
        let one_more = clients.register(ClientId(u128::MAX), LogTime(5));
        assert_eq!(one_more, Err(Rejection::ClientLimit));
        let mut evicted = 0;
        loop {
            let batch = clients.to_evict(LogTime(6));
            if batch.is_empty() {
                break;
            }
            assert!(batch.len() <= EVICTIONS_PER_COMMAND_MAX);
            evicted += batch.len();
            assert!(clients.evict(&batch).is_ok());
        }
        assert_eq!((evicted, clients.len()), (CLIENTS_OVERSHOOT_MAX, CLIENTS_MAX));
        assert_eq!(clients.digest(), clients.recomputed_digest());
    }

    #[test]
    fn list_of_evicted_clients_is_bounded() {
        let mut clients = Clients::default();
        for number in 0..(CLIENTS_MAX as u128 + 3) {
            clients.record_eviction(ClientId(number));
        }
        assert_eq!(clients.evicted().count(), CLIENTS_MAX);
        assert_eq!(clients.evicted().next(), Some(ClientId(3)));
        assert_eq!(clients.digest(), clients.recomputed_digest());
        assert!(clients.register(ClientId(2), LogTime(0)).is_ok());
        assert!(clients.register(ClientId(3), LogTime(0)).is_err());
    }
}
