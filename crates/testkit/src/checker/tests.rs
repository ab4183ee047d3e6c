//! Tests of the checker: each kind of broken history is reported as exactly the matching violation.

use super::*;
use crate::record::{RecordedRead, RecordedWrite, Span};

fn wrote(key: &str, value: &str, span: (u64, u64), outcome: WriteOutcome) -> RecordedWrite {
    let span = Span {
        called_ns: span.0,
        returned_ns: span.1,
    };
    RecordedWrite {
        key: key.to_owned(),
        value: value.to_owned(),
        span,
        fate: outcome,
    }
}

fn read(key: &str, value: Option<&str>, revision: u64, span: (u64, u64)) -> RecordedRead {
    let span = Span {
        called_ns: span.0,
        returned_ns: span.1,
    };
    RecordedRead {
        key: key.to_owned(),
        value: value.map(str::to_owned),
        revision,
        span,
    }
}

fn change(revision: u64, key: &str, value: &str) -> Change {
    Change {
        revision,
        key: key.to_owned(),
        value: value.to_owned(),
    }
}

struct Scenario {
    record: Record,
    history: Vec<Change>,
    end: BTreeMap<String, String>,
}

fn correct_scenario() -> Scenario {
    let unknown = WriteOutcome::Unknown("timed out".to_owned());
    let not_executed = WriteOutcome::NotExecuted("timed out".to_owned());
    let record = Record {
        writes: vec![
            wrote("x", "x1", (10, 20), WriteOutcome::Acknowledged),
            wrote("y", "y1", (12, 40), WriteOutcome::Acknowledged),
            wrote("x", "x2", (30, 50), WriteOutcome::Acknowledged),
            wrote("x", "x3", (60, 90), unknown.clone()),
            wrote("y", "y2", (60, 90), unknown),
            wrote("y", "y3", (95, 99), not_executed),
        ],
        reads: vec![
            read("x", None, 10, (5, 15)),
            read("x", Some("x1"), 11, (25, 28)),
            read("x", Some("x2"), 13, (55, 58)),
            read("x", Some("x3"), 14, (91, 92)),
            read("y", Some("y1"), 14, (100, 110)),
        ],
        ids: vec![10..20, 0..10, 25..30],
        unanswered: Vec::new(),
    };
    // The write of y2, whose outcome is unknown, never took effect.
    let history = vec![
        change(11, "x", "x1"),
        change(12, "y", "y1"),
        change(13, "x", "x2"),
        change(14, "x", "x3"),
    ];
    let end = [("x", "x3"), ("y", "y1")];
    let end = end.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    Scenario { record, history, end }
}

fn violations(scenario: &Scenario) -> Vec<String> {
    let violations = check(&scenario.record, &scenario.history, &scenario.end);
    violations.iter().map(ToString::to_string).collect()
}

#[test]
fn a_good_history_passes() {
    assert_eq!(violations(&correct_scenario()), Vec::<String>::new());
}

#[test]
fn write_with_unknown_outcome_may_take_effect_late() {
    let mut scenario = correct_scenario();
    // No client has seen a revision after 14.
    scenario.history.push(change(15, "y", "y2"));
    scenario.end.insert("y".to_owned(), "y2".to_owned());
    assert_eq!(violations(&scenario), Vec::<String>::new());
}

#[test]
fn every_broken_history_is_caught() {
    type InjectFault = fn(&mut Scenario);
    let cases: &[(&str, InjectFault, &[&str])] = &[
        (
            "an acknowledged write is missing from the history and the final state",
            |scenario| {
                let write = wrote("z", "z1", (200, 210), WriteOutcome::Acknowledged);
                scenario.record.writes.push(write);
            },
            &["the acknowledged write of z1 to z is lost"],
        ),
        (
            "a write takes effect twice",
            |scenario| {
                scenario.history.push(change(15, "x", "x2"));
                scenario.end.insert("x".to_owned(), "x2".to_owned());
            },
            &["the write of x2 to x took effect 2 times"],
        ),
        (
            "a write takes effect after a definite failure",
            |scenario| {
                scenario.history.push(change(15, "y", "y3"));
                scenario.end.insert("y".to_owned(), "y3".to_owned());
            },
            &["the write of y3 to y took effect at revision 15; its client got a definite failure"],
        ),
        (
            "a write that no client sent",
            |scenario| {
                scenario.history.push(change(15, "y", "x1"));
                scenario.end.insert("y".to_owned(), "x1".to_owned());
            },
            &["y changed to x1 at revision 15, but no client wrote that"],
        ),
        (
            "a retry is executed again, and is rejected as a duplicate",
            |scenario| {
                let rejected = WriteOutcome::Refused("it exists".to_owned());
                scenario
                    .record
                    .writes
                    .push(wrote("z", "z1", (200, 210), rejected));
            },
            &["the write of z1 to z was rejected: it exists"],
        ),
        (
            "a read that began after x2 was acknowledged shows the state before it",
            |scenario| scenario.record.reads.push(read("x", Some("x1"), 12, (51, 54))),
            &["a stale read of x: it returned revision 12, although revision 13 was known"],
        ),
        (
            "a read returns an older revision than an earlier read of another client",
            |scenario| scenario.record.reads.push(read("x", Some("x2"), 13, (93, 94))),
            &["a stale read of x: it returned revision 13, although revision 14 was known"],
        ),
        (
            "a read claims to be fresh and shows an old value",
            |scenario| scenario.record.reads.push(read("x", Some("x1"), 13, (51, 54))),
            &["a read of x at revision 13 returned Some(\"x1\"); the history has Some(\"x2\")"],
        ),
        (
            "a read shows a write that never took effect",
            |scenario| scenario.record.reads.push(read("y", Some("y2"), 14, (96, 97))),
            &["a read of y at revision 14 returned Some(\"y2\"); the history has Some(\"y1\")"],
        ),
        (
            "y4 is sent after revision 14 was read, but takes effect at revision 13",
            |scenario| {
                scenario.history.insert(3, change(13, "y", "y4"));
                let write = wrote("y", "y4", (93, 94), WriteOutcome::Acknowledged);
                scenario.record.writes.push(write);
                scenario.record.reads.truncate(4);
                scenario.end.insert("y".to_owned(), "y4".to_owned());
            },
            &["the write of y4 to y took effect at revision 13, although revision 14 was known"],
        ),
        (
            "a revision in the history decreases",
            |scenario| {
                let write = wrote("z", "z1", (7, 300), WriteOutcome::Acknowledged);
                scenario.record.writes.push(write);
                scenario.history.push(change(10, "z", "z1"));
                scenario.end.insert("z".to_owned(), "z1".to_owned());
            },
            &["the history goes back from revision 14 to 10"],
        ),
        (
            "the final state lacks a write",
            |scenario| {
                scenario.end.remove("y");
            },
            &["at the end y has None; the history ends with Some(\"y1\")"],
        ),
        (
            "the final state has a key that the history lacks",
            |scenario| {
                scenario.end.insert("q".to_owned(), "q1".to_owned());
            },
            &["at the end q has Some(\"q1\"); the history ends with None"],
        ),
        (
            "an id is allocated twice",
            |scenario| scenario.record.ids.push(29..31),
            &["the ids 29..31 overlap"],
        ),
    ];
    for (name, inject_fault, want) in cases {
        let mut scenario = correct_scenario();
        inject_fault(&mut scenario);
        let got = violations(&scenario);
        assert_eq!(got.len(), want.len(), "{name}: {got:?}");
        for (got, want) in got.iter().zip(*want) {
            assert!(got.starts_with(want), "{name}: {got}");
        }
    }
}

#[test]
fn failed_calls_are_listed() {
    let mut record = correct_scenario().record;
    record.unanswered.push("read of x: no response".to_owned());
    assert_eq!(record.acknowledged(), 3);
    assert_eq!(
        record.failed().len(),
        4,
        "expected two unknown writes, one unexecuted write and one failed read: {:?}",
        record.failed()
    );
}
