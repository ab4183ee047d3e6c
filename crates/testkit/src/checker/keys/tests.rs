//! Tests of the checker of recorded etcd calls and watches: a correct record passes, and each injected fault
//! is reported as the right violation. A call's `told` is the outcome that its client saw.

use quorate_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
    WatchCreateRequest, WatchResponse,
};
use quorate_api::mvccpb::Event;
use quorate_api::mvccpb::event::EventType;

use super::*;
use crate::checker::linearizability::{self, Verdict};
use crate::record::Span;
use crate::record::keys::RecordedWatch;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// A put. A value that ends with `!` also requests the previous value.
fn put(key: &str, value: &str) -> Request {
    Request::RequestPut(PutRequest {
        key: bytes(key),
        value: bytes(value),
        prev_kv: value.ends_with('!'),
        ..Default::default()
    })
}

fn get(key: &str, end: &str) -> Request {
    Request::RequestRange(RangeRequest {
        key: bytes(key),
        range_end: bytes(end),
        ..Default::default()
    })
}

fn delete(key: &str, end: &str) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key: bytes(key),
        range_end: bytes(end),
        prev_kv: true,
    })
}

/// A transaction that runs `success` if `key` has `value`, and `failure` otherwise.
fn txn(key: &str, value: &str, success: Vec<Request>, failure: Vec<Request>) -> Request {
    let ops = |requests: Vec<Request>| {
        let ops = requests.into_iter().map(|request| RequestOp {
            request: Some(request),
        });
        ops.collect()
    };
    let compare = Compare {
        target: CompareTarget::Value.into(),
        key: bytes(key),
        target_union: Some(TargetUnion::Value(bytes(value))),
        ..Default::default()
    };
    Request::RequestTxn(TxnRequest {
        compare: vec![compare],
        success: ops(success),
        failure: ops(failure),
    })
}

/// Builds the record of sequential calls to a correct etcd.
#[derive(Default)]
struct Scenario {
    record: KeysRecord,
    revision: i64,
}

impl Scenario {
    fn call(&mut self, request: Request) -> &mut Self {
        let history = History::new(&self.record.history);
        let mut execution = Execution::new(&history, self.revision, self.revision + 1);
        let mut response = execution.execute(&request);
        let events: Vec<Event> = execution
            .written()
            .iter()
            .map(|(key, kv)| Event {
                r#type: match kv {
                    Some(_) => EventType::Put.into(),
                    None => EventType::Delete.into(),
                },
                kv: Some(kv.clone().unwrap_or(KeyValue {
                    key: key.clone(),
                    mod_revision: self.revision + 1,
                    ..Default::default()
                })),
                prev_kv: history.kv_at(key, self.revision).cloned(),
            })
            .collect();
        self.revision += i64::from(!events.is_empty());
        self.record.history.extend(events);
        self.record.end = self.revision;
        let header = Some(ResponseHeader {
            revision: self.revision,
            ..Default::default()
        });
        match &mut response {
            Response::ResponseRange(inner) => inner.header = header,
            Response::ResponsePut(inner) => inner.header = header,
            Response::ResponseDeleteRange(inner) => inner.header = header,
            Response::ResponseTxn(inner) => inner.header = header,
        }
        self.record_call(request, CallOutcome::Answered(response))
    }

    fn record_call(&mut self, request: Request, outcome: CallOutcome) -> &mut Self {
        let at = 10 * self.record.calls.len() as u64;
        let span = Span {
            called_ns: at + 1,
            returned_ns: at + 9,
        };
        self.record.calls.push(Call {
            request,
            span,
            told: outcome,
        });
        self
    }

    /// Adds a watch that received every event, with one response for each revision.
    fn watch(&mut self, request: WatchCreateRequest) -> &mut Self {
        let mut recorded = RecordedWatch {
            request,
            responses: vec![WatchResponse {
                created: true,
                ..Default::default()
            }],
            complete: true,
        };
        let history = self.record.history.iter();
        for event in history.filter(|event| revision_of(event) >= recorded.request.start_revision) {
            if !watch::matches_request(&recorded, event) {
                continue;
            }
            let last = recorded.responses.last_mut().expect("the first response exists");
            if last.events.first().map(revision_of) == Some(revision_of(event)) {
                last.events.push(event.clone())
            } else {
                recorded.responses.push(WatchResponse {
                    events: vec![event.clone()],
                    ..Default::default()
                })
            }
        }
        recorded.responses.push(progress(self.revision));
        self.record.watches.push(recorded);
        self
    }
}

fn progress(revision: i64) -> WatchResponse {
    let header = ResponseHeader {
        revision,
        ..Default::default()
    };
    WatchResponse {
        header: Some(header),
        ..Default::default()
    }
}

/// Changes by revision: 1: a=1, 2: b=2!, 3: a=3 and c=4, 4: a deleted, 5: a=5, 6: b and c deleted, 7: d=6.
fn correct_scenario() -> Scenario {
    let mut scenario = Scenario::default();
    scenario
        .call(put("a", "1"))
        .call(put("b", "2!"))
        .call(get("a", "z"))
        .call(txn(
            "a",
            "1",
            vec![put("a", "3"), put("c", "4"), get("a", "z")],
            vec![],
        ))
        .call(txn("a", "1", vec![put("a", "x")], vec![get("a", "")]))
        .call(delete("a", ""))
        .call(delete("a", ""))
        .call(put("a", "5"))
        .call(delete("b", "d"))
        .call(put("d", "6"))
        .call(get("a", "z"));
    let all = |start_revision| WatchCreateRequest {
        key: "a".into(),
        range_end: "z".into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    scenario.watch(all(1)).watch(all(4)).watch(WatchCreateRequest {
        filters: vec![FilterType::Noput.into()],
        ..all(1)
    });
    scenario
}

fn violations(record: &KeysRecord) -> Vec<String> {
    check(record).iter().map(ToString::to_string).collect()
}

#[test]
fn correct_record_passes() {
    let scenario = correct_scenario();
    assert_eq!(violations(&scenario.record), Vec::<String>::new());
    assert_eq!(scenario.revision, 7);
    assert_eq!(
        scenario.record.watches[2].responses.len(),
        4,
        "one creation, two deletion and one progress response"
    );
}

#[test]
fn calls_with_unknown_outcome_may_or_may_not_take_effect() {
    let lost = || CallOutcome::Unknown("lost".to_owned());
    let mut scenario = correct_scenario();
    scenario.record.watches.clear();
    scenario.record_call(put("a", "never"), lost());
    scenario.record_call(delete("q", ""), lost());
    // These calls are executed, but their outcome is then recorded as unknown.
    for request in [
        put("a", "7"),
        delete("d", ""),
        txn("a", "7", vec![put("a", "8"), put("b", "9")], vec![]),
        txn("a", "7", vec![put("a", "x")], vec![delete("b", "")]),
    ] {
        scenario.call(request);
        scenario.record.calls.last_mut().expect("a call exists").told = lost();
    }
    assert_eq!(violations(&scenario.record), Vec::<String>::new());
    assert_eq!(scenario.revision, 11);
}

fn response(record: &mut KeysRecord, call: usize) -> &mut Response {
    match &mut record.calls[call].told {
        CallOutcome::Answered(response) => response,
        other => panic!("{other:?}"),
    }
}

fn range_of(record: &mut KeysRecord, call: usize) -> &mut quorate_api::etcdserverpb::RangeResponse {
    match response(record, call) {
        Response::ResponseRange(inner) => inner,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_injected_fault_is_reported() {
    type InjectFault = fn(&mut KeysRecord);
    let cases: &[(&str, InjectFault, &[&str])] = &[
        (
            "a range lacks a key",
            |record| {
                range_of(record, 2).kvs.pop();
            },
            &["at revision 2, `get a..z` returned"],
        ),
        (
            "a read returns an old state with its old revision",
            |record| {
                let header = ResponseHeader {
                    revision: 0,
                    ..Default::default()
                };
                *range_of(record, 2) = quorate_api::etcdserverpb::RangeResponse {
                    header: Some(header),
                    ..Default::default()
                };
            },
            &["`get a..z` took effect at revision 0, although 2 was known"],
        ),
        (
            "a comparison was evaluated on an old state",
            |record| match response(record, 4) {
                Response::ResponseTxn(inner) => inner.succeeded = true,
                other => panic!("{other:?}"),
            },
            &["at revision 3, `txn on a (put a=x; else get a)` returned"],
        ),
        (
            "only half of a transaction is applied",
            |record| {
                record.watches.clear();
                record
                    .history
                    .retain(|event| event.kv.as_ref().is_none_or(|kv| kv.value != "4"));
            },
            &[
                "at revision 3, `txn on a (put a=3, put c=4, get a..z; else )` changed",
                "at revision 6, `delete b..d` returned",
            ],
        ),
        (
            "an acknowledged write is lost",
            |record| {
                record.watches.clear();
                record.history.pop();
            },
            &[
                "`put d=6` was acknowledged at revision 7, and is lost",
                "at revision 7, `get a..z` returned",
            ],
        ),
        (
            "a write takes effect after a definite failure",
            |record| record.calls[9].told = CallOutcome::NotExecuted("no leader".to_owned()),
            &["`put d=6` took effect at revision 7; its client got the error: no leader"],
        ),
        (
            "a write that no client sent",
            |record| {
                record.calls.remove(9);
            },
            &["no client requested the change at revision 7: [\"d=6"],
        ),
        (
            "a valid request is rejected",
            |record| {
                let outcome = CallOutcome::Refused("it exists".to_owned());
                record.calls.push(Call {
                    request: put("a", "y"),
                    told: outcome,
                    ..record.calls[0].clone()
                });
            },
            &["`put a=y` was rejected: it exists"],
        ),
        (
            "two writes report the same revision",
            |record| {
                let twin = record.calls[9].clone();
                record.calls.push(twin);
            },
            &["revision 7 was created by `put d=6` and by another call"],
        ),
        (
            "a write that was called later comes first",
            |record| {
                let (first, second) = (record.calls[0].span, record.calls[1].span);
                (record.calls[0].span, record.calls[1].span) = (second, first);
            },
            &["`put a=1` took effect at revision 1, although 2 was known"],
        ),
    ];
    for (name, inject_fault, want) in cases {
        let mut scenario = correct_scenario();
        inject_fault(&mut scenario.record);
        let got = violations(&scenario.record);
        assert_eq!(got.len(), want.len(), "{name}: {got:#?}");
        for (got, want) in got.iter().zip(*want) {
            assert!(got.starts_with(want), "{name}: {got}");
        }
    }
}

#[test]
fn a_write_that_is_executed_twice_is_caught() {
    let mut scenario = correct_scenario();
    scenario.call(put("d", "6"));
    scenario.record.calls.pop();
    let got = violations(&scenario.record);
    assert!(
        got[0].starts_with("the value 6 was written at the revisions [7, 8]"),
        "{got:#?}"
    );
}

#[test]
fn each_watch_guarantee_is_checked() {
    use Guarantee::*;
    // Responses of the first watch: created, revisions 1 to 7, progress.
    type InjectFault = fn(&mut RecordedWatch);
    let cases: &[(&str, InjectFault, &[Guarantee])] = &[
        (
            "an event of another key",
            |recorded| recorded.request.range_end = "d".into(),
            &[Filter],
        ),
        (
            "events are swapped",
            |recorded| recorded.responses.swap(2, 3),
            &[Ordered],
        ),
        (
            "an event is delivered twice",
            |recorded| {
                let twice = recorded.responses[3].events[0].clone();
                recorded.responses[3].events.push(twice);
            },
            &[Unique],
        ),
        (
            "a revision is split across responses",
            |recorded| {
                let rest = recorded.responses[3].events.split_off(1);
                let rest = WatchResponse {
                    events: rest,
                    ..Default::default()
                };
                recorded.responses.insert(4, rest);
            },
            &[Atomic],
        ),
        (
            "progress that is claimed too early",
            |recorded| recorded.responses.insert(3, progress(5)),
            &[Bookmarkable],
        ),
        (
            "progress skips an event",
            |recorded| {
                recorded.responses.remove(7);
            },
            &[Bookmarkable],
        ),
        (
            "the first event is missing",
            |recorded| {
                recorded.responses.remove(1);
            },
            &[Resumable],
        ),
        (
            "an event in the middle is missing",
            |recorded| {
                recorded.responses.remove(4);
            },
            &[Reliable],
        ),
        (
            "a value that was never written",
            |recorded| {
                let kv = recorded.responses[5].events[0].kv.as_mut();
                kv.expect("events have keys").value = bytes("?");
            },
            &[Reliable],
        ),
        (
            "a wrong previous value",
            |recorded| recorded.responses[3].events[0].prev_kv = None,
            &[PreviousValue],
        ),
        (
            "an update that looks like a creation",
            |recorded| {
                let kv = recorded.responses[3].events[0].kv.as_mut();
                kv.expect("events have keys").create_revision = 3;
            },
            &[IsCreate],
        ),
        (
            "no event arrives",
            |recorded| recorded.responses.truncate(1),
            &[Reliable],
        ),
    ];
    for (name, inject_fault, want) in cases {
        let mut scenario = correct_scenario();
        inject_fault(&mut scenario.record.watches[0]);
        let got: Vec<Guarantee> = check(&scenario.record)
            .into_iter()
            .map(|violation| match violation {
                KeysViolation::Watch(broken) => broken.guarantee,
                other => panic!("{name}: {other}"),
            })
            .collect();
        assert_eq!(got, *want, "{name}");
    }
}

#[test]
fn register_calls_are_checked_for_linearizability() {
    let mut scenario = Scenario::default();
    scenario
        .call(put("a", "1"))
        .call(put("a", "2!"))
        .call(txn("a", "2!", vec![put("a", "3")], vec![get("a", "")]))
        .call(txn("a", "2!", vec![put("a", "4")], vec![get("a", "")]))
        .call(get("a", ""))
        .call(delete("a", ""))
        .call(get("a", ""));
    let operations = operations_of(&scenario.record.calls, b"a");
    assert_eq!(operations.len(), 7);
    assert_eq!(linearizability::check(&operations, 1_000), Verdict::Linearizable);
    range_of(&mut scenario.record, 6).kvs.push(KeyValue {
        value: "3".into(),
        ..Default::default()
    });
    let operations = operations_of(&scenario.record.calls, b"a");
    assert_eq!(linearizability::check(&operations, 1_000), Verdict::Violated(6));
}
