//! Checks the transactions, reads and watches of etcd clients against the cluster's revisions.
//!
//! Every response and every change carries a revision, so their order is known and no search is needed. The
//! checks are:
//!
//! - Each response and each change equals, field by field, what a model of etcd computes at that revision.
//! - Each revision was created by exactly one call.
//! - The order of revisions agrees with real time.
//! - Each watch keeps etcd's guarantees; see [`Guarantee`].
//!
//! A call whose response was lost is matched to a revision by the unique values that it writes. A revision
//! that only deletes is accepted if any call with a lost response could have created it. The check does no
//! I/O and takes O(n log n) time.

mod describe;
mod history;
mod model;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::mvccpb::KeyValue;

use super::linearizability::{Action, Operation};
use super::order::{CallRevision, real_time_violations};
use crate::record::keys::{Call, CallOutcome, KeysRecord, header};
use history::{History, kv_after, revision_of};
use model::Execution;
pub use watch::{Guarantee, WatchViolation};

/// A violation of the etcd API's guarantees.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeysViolation {
    /// The history is not in revision order.
    #[error("the history goes back from revision {before} to {revision}")]
    HistoryGoesBack {
        /// The revision of the later event.
        revision: i64,
        /// The revision of the event before it.
        before: i64,
    },
    /// A response does not follow from the state at its revision.
    #[error("at revision {revision}, `{request}` returned `{told}`; expected `{want}`")]
    WrongAnswer {
        /// The revision in the response.
        revision: i64,
        /// The request.
        request: String,
        /// The actual response.
        told: String,
        /// The expected response.
        want: String,
    },
    /// A write's changes differ from the expected ones.
    #[error("at revision {revision}, `{request}` changed {made:?}; expected {want:?}")]
    WrongEffect {
        /// The write's revision.
        revision: i64,
        /// The request.
        request: String,
        /// The changes in the history.
        made: Vec<String>,
        /// The expected changes.
        want: Vec<String>,
    },
    /// An acknowledged write is not in the history.
    #[error("`{request}` was acknowledged at revision {revision}, and is lost")]
    Lost {
        /// The revision in the acknowledgement.
        revision: i64,
        /// The request.
        request: String,
    },
    /// A write took effect more than once.
    #[error("the value {value} was written at the revisions {revisions:?}")]
    Doubled {
        /// The written value.
        value: String,
        /// The revisions at which it was written.
        revisions: Vec<i64>,
    },
    /// Two calls created the same revision.
    #[error("revision {revision} was created by `{request}` and by another call")]
    TwoAuthors {
        /// The revision.
        revision: i64,
        /// One of the two requests.
        request: String,
    },
    /// A write took effect although the cluster reported that it was not executed.
    #[error("`{request}` took effect at revision {revision}; its client got the error: {told}")]
    NotSupposed {
        /// The write's revision.
        revision: i64,
        /// The request.
        request: String,
        /// The error that the client received.
        told: String,
    },
    /// A valid request was rejected.
    #[error("`{request}` was rejected: {why}")]
    Refused {
        /// The request.
        request: String,
        /// The error that the client received.
        why: String,
    },
    /// The history has a change that no client requested.
    #[error("no client requested the change at revision {revision}: {made:?}")]
    Invented {
        /// The change's revision.
        revision: i64,
        /// The changes in the history.
        made: Vec<String>,
    },
    /// A call took effect before a revision that a client had already seen when the call started.
    #[error(
        "`{request}` took effect at revision {revision}, although {floor} was known before it was called"
    )]
    TooEarly {
        /// The call's revision.
        revision: i64,
        /// The request.
        request: String,
        /// The highest revision that a client had seen before the call started.
        floor: i64,
    },
    /// A watch broke one of etcd's guarantees.
    #[error(transparent)]
    Watch(#[from] WatchViolation),
}

/// Checks a whole record, and returns the violations.
#[must_use]
pub fn check(record: &KeysRecord) -> Vec<KeysViolation> {
    let history = History::new(&record.history);
    let mut checker = Checker {
        history: &history,
        claimed_revisions: BTreeSet::new(),
        points: Vec::new(),
        unmatched_calls: Vec::new(),
        violations: Vec::new(),
    };
    for pair in record.history.windows(2) {
        let (before, revision) = (revision_of(&pair[0]), revision_of(&pair[1]));
        if revision < before {
            checker
                .violations
                .push(KeysViolation::HistoryGoesBack { revision, before });
        }
    }
    let mut written: BTreeMap<&[u8], Vec<i64>> = BTreeMap::new();
    for kv in record.history.iter().filter_map(kv_after) {
        written.entry(&kv.value).or_default().push(kv.mod_revision);
    }
    for (value, revisions) in written.iter().filter(|(_, revisions)| revisions.len() > 1) {
        let (value, revisions) = (String::from_utf8_lossy(value).into_owned(), revisions.clone());
        checker
            .violations
            .push(KeysViolation::Doubled { value, revisions });
    }
    for call in &record.calls {
        // `told` is the outcome that the client saw.
        match &call.told {
            CallOutcome::Answered(response) => checker.check_response(call, response),
            CallOutcome::NotExecuted(why) | CallOutcome::Unknown(why) | CallOutcome::Refused(why) => {
                checker.check_failed_call(call, why, &written);
            }
        }
    }
    checker.check_unclaimed_revisions();
    checker.check_order();
    let mut violations = checker.violations;
    violations.extend(watch::check(&record.watches, &history, record.end).map(Into::into));
    violations
}

struct Checker<'a> {
    history: &'a History<'a>,
    claimed_revisions: BTreeSet<i64>,
    /// Each call's time span and revision, for the check against real time.
    points: Vec<(CallRevision, &'a Call)>,
    /// Calls with an unknown outcome, none of whose values appears in the history.
    unmatched_calls: Vec<&'a Call>,
    violations: Vec<KeysViolation>,
}

impl<'a> Checker<'a> {
    fn check_response(&mut self, call: &'a Call, response: &Response) {
        let revision = header(response).map_or(0, |header| header.revision);
        let (actual, wrote) = (without_headers(response), created_revision(response));
        let mut execution = Execution::new(self.history, revision - i64::from(wrote), revision);
        let want = execution.execute(&call.request);
        let request = || describe::request(&call.request);
        if wrote {
            self.claim_revision(call, revision);
        }
        if actual != want {
            let (actual, want) = (describe::response(&actual), describe::response(&want));
            self.violations.push(KeysViolation::WrongAnswer {
                revision,
                request: request(),
                told: actual,
                want,
            });
        } else if wrote {
            match self.history.revisions().get(&revision) {
                None => {
                    let request = request();
                    self.violations.push(KeysViolation::Lost { revision, request });
                }
                Some(made) => self.check_effect(call, revision, made, &execution),
            }
        }
        self.record_call_revision(call, revision, wrote, true);
    }

    fn check_effect(&mut self, call: &Call, revision: i64, made: &[&KeyValue], execution: &Execution<'_>) {
        let request = || describe::request(&call.request);
        if !matches_history(self.history, revision, execution) {
            let want = execution
                .written()
                .iter()
                .map(|(key, kv)| describe_change(key, kv.as_ref()));
            self.violations.push(KeysViolation::WrongEffect {
                revision,
                request: request(),
                made: describe_changes(self.history, made),
                want: want.collect(),
            });
        }
    }

    fn claim_revision(&mut self, call: &Call, revision: i64) {
        if !self.claimed_revisions.insert(revision) {
            let request = describe::request(&call.request);
            self.violations
                .push(KeysViolation::TwoAuthors { revision, request });
        }
    }

    fn record_call_revision(&mut self, call: &'a Call, revision: i64, wrote: bool, has_response: bool) {
        let is_serializable = matches!(&call.request, Request::RequestRange(range) if range.serializable);
        let point = CallRevision {
            span: call.span,
            revision: u64::try_from(revision).unwrap_or_default(),
            wrote,
            has_response,
            is_serializable,
        };
        self.points.push((point, call));
    }

    /// Checks a call that failed. The values that it would write reveal whether it was executed.
    fn check_failed_call(&mut self, call: &'a Call, why: &str, written: &BTreeMap<&[u8], Vec<i64>>) {
        let request = || describe::request(&call.request);
        if let CallOutcome::Refused(why) = &call.told {
            let (request, why) = (request(), why.clone());
            self.violations.push(KeysViolation::Refused { request, why });
        }
        let mut values = Vec::new();
        collect_put_values(&call.request, &mut values);
        let revision = values.iter().find_map(|value| written.get(value)?.first());
        let Some(&revision) = revision else {
            if matches!(call.told, CallOutcome::Unknown(_)) {
                self.unmatched_calls.push(call);
            }
            return;
        };
        if !matches!(call.told, CallOutcome::Unknown(_)) {
            self.violations.push(KeysViolation::NotSupposed {
                revision,
                request: request(),
                told: why.to_owned(),
            });
        }
        self.claim_revision(call, revision);
        let mut execution = Execution::new(self.history, revision - 1, revision);
        execution.execute(&call.request);
        if let Some(made) = self.history.revisions().get(&revision) {
            self.check_effect(call, revision, made, &execution);
        }
        self.record_call_revision(call, revision, true, false);
    }

    /// Checks the revisions that no call has claimed. Each must be a deletion by a call with an unknown
    /// outcome, since a deletion has no value to identify it by.
    fn check_unclaimed_revisions(&mut self) {
        for (revision, made) in self.history.revisions() {
            if self.claimed_revisions.contains(revision) {
                continue;
            }
            let could_explain = |call: &&Call| {
                let mut execution = Execution::new(self.history, revision - 1, *revision);
                execution.execute(&call.request);
                matches_history(self.history, *revision, &execution)
            };
            match self.unmatched_calls.iter().position(could_explain) {
                Some(index) => {
                    self.unmatched_calls.swap_remove(index);
                }
                None => self.violations.push(KeysViolation::Invented {
                    revision: *revision,
                    made: describe_changes(self.history, made),
                }),
            }
        }
    }

    fn check_order(&mut self) {
        let points: Vec<CallRevision> = self.points.iter().map(|(point, _)| *point).collect();
        for (index, floor) in real_time_violations(&points) {
            self.violations.push(KeysViolation::TooEarly {
                revision: i64::try_from(points[index].revision).unwrap_or(i64::MAX),
                request: describe::request(&self.points[index].1.request),
                floor: i64::try_from(floor).unwrap_or(i64::MAX),
            });
        }
    }
}

/// Returns whether the history's changes at `revision` are exactly those of `execution`.
fn matches_history(history: &History<'_>, revision: i64, execution: &Execution<'_>) -> bool {
    let made = history.revisions().get(&revision).map_or(0, Vec::len);
    let is_in_history = |(key, kv): (&Bytes, &Option<KeyValue>)| {
        let event = history.event(key, revision);
        event.is_some_and(|event| kv_after(event) == kv.as_ref())
    };
    made == execution.written().len() && execution.written().iter().all(is_in_history)
}

fn describe_change(key: &[u8], kv: Option<&KeyValue>) -> String {
    match kv {
        Some(kv) => describe::key_value(kv),
        None => format!("{} deleted", String::from_utf8_lossy(key)),
    }
}

fn describe_changes(history: &History<'_>, made: &[&KeyValue]) -> Vec<String> {
    let each = made.iter().map(|kv| {
        let event = history.event(&kv.key, kv.mod_revision);
        describe_change(&kv.key, event.and_then(kv_after))
    });
    each.collect()
}

fn without_headers(response: &Response) -> Response {
    let mut copy = response.clone();
    match &mut copy {
        Response::ResponseRange(inner) => inner.header = None,
        Response::ResponsePut(inner) => inner.header = None,
        Response::ResponseDeleteRange(inner) => inner.header = None,
        Response::ResponseTxn(inner) => {
            inner.header = None;
            for op in &mut inner.responses {
                op.response = op.response.as_ref().map(self::without_headers);
            }
        }
    }
    copy
}

fn created_revision(response: &Response) -> bool {
    match response {
        Response::ResponseRange(_) => false,
        Response::ResponsePut(_) => true,
        Response::ResponseDeleteRange(inner) => inner.deleted > 0,
        Response::ResponseTxn(inner) => inner
            .responses
            .iter()
            .filter_map(|op| op.response.as_ref())
            .any(created_revision),
    }
}

fn collect_put_values<'a>(request: &'a Request, values: &mut Vec<&'a [u8]>) {
    match request {
        Request::RequestPut(request) => values.push(&request.value),
        Request::RequestTxn(request) => {
            let ops = request.success.iter().chain(&request.failure);
            ops.filter_map(|op| op.request.as_ref())
                .for_each(|op| collect_put_values(op, values));
        }
        Request::RequestRange(_) | Request::RequestDeleteRange(_) => {}
    }
}

/// Converts the calls on one key to operations for [`super::linearizability`]. Every call that touches the
/// key must touch no other, and must either write or return what it found.
#[must_use]
pub fn operations_of(calls: &[Call], key: &[u8]) -> Vec<Operation> {
    let on_key = calls.iter().filter(|call| key_of(&call.request) == key);
    let each = on_key.filter_map(|call| {
        let (action, returned_ns) = match &call.told {
            CallOutcome::Answered(response) => {
                (action_of(&call.request, response)?, Some(call.span.returned_ns))
            }
            CallOutcome::Unknown(_) => (assumed_action_of(&call.request)?, None),
            CallOutcome::NotExecuted(_) | CallOutcome::Refused(_) => return None,
        };
        Some(Operation {
            action,
            called_ns: call.span.called_ns,
            returned_ns,
        })
    });
    each.collect()
}

fn key_of(request: &Request) -> &[u8] {
    match request {
        Request::RequestRange(request) => &request.key,
        Request::RequestPut(request) => &request.key,
        Request::RequestDeleteRange(request) => &request.key,
        Request::RequestTxn(request) => request.compare.first().map_or(&[], |compare| &compare.key),
    }
}

fn action_of(request: &Request, response: &Response) -> Option<Action> {
    let value = |kv: Option<&KeyValue>| kv.map(|kv| kv.value.clone());
    match (request, response) {
        (Request::RequestRange(sent), Response::ResponseRange(received)) => {
            let is_linearizable = !sent.serializable && sent.revision == 0;
            is_linearizable.then(|| Action::Read(value(received.kvs.first())))
        }
        (Request::RequestPut(sent), Response::ResponsePut(received)) => Some(if sent.prev_kv {
            Action::Swap(value(received.prev_kv.as_ref()), Some(sent.value.clone()))
        } else {
            Action::Write(Some(sent.value.clone()))
        }),
        (Request::RequestDeleteRange(sent), Response::ResponseDeleteRange(received)) => {
            Some(if sent.prev_kv {
                Action::Swap(value(received.prev_kvs.first()), None)
            } else {
                Action::Write(None)
            })
        }
        (Request::RequestTxn(sent), Response::ResponseTxn(received)) if received.succeeded => {
            assumed_action_of(&Request::RequestTxn(sent.clone()))
        }
        (Request::RequestTxn(sent), Response::ResponseTxn(received)) => {
            let read = sent.failure.first()?.request.as_ref()?;
            action_of(read, received.responses.first()?.response.as_ref()?)
        }
        _ => None,
    }
}

/// The action of a write, assuming that it was executed and that its comparison succeeded.
fn assumed_action_of(request: &Request) -> Option<Action> {
    use quorate_api::etcdserverpb::compare::TargetUnion;
    match request {
        Request::RequestRange(_) => None,
        Request::RequestPut(sent) => Some(Action::Write(Some(sent.value.clone()))),
        Request::RequestDeleteRange(_) => Some(Action::Write(None)),
        Request::RequestTxn(sent) => {
            let from = match &sent.compare.first()?.target_union {
                Some(TargetUnion::Value(value)) => Some(value.clone()),
                // The comparison is for a create revision of 0, so the key must be absent.
                _ => None,
            };
            match sent.success.first()?.request.as_ref()? {
                Request::RequestPut(put) => Some(Action::Swap(from, Some(put.value.clone()))),
                _ => None,
            }
        }
    }
}
