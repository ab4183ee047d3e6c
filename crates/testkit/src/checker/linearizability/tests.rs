//! Compares the search with brute force on small histories, and injects faults into large ones.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const STEPS: usize = 1_000_000;

fn value(number: u64) -> Value {
    (number > 0).then(|| number.to_string().into())
}

/// Creates an operation. A `returned_ns` of 0 means that it is lost: it never returned a response.
fn operation(action: Action, called_ns: u64, returned_ns: u64) -> Operation {
    let returned_ns = (returned_ns > 0).then_some(returned_ns);
    Operation {
        action,
        called_ns,
        returned_ns,
    }
}

fn read(seen: u64, called_ns: u64, returned_ns: u64) -> Operation {
    operation(Action::Read(value(seen)), called_ns, returned_ns)
}

fn write(new: u64, called_ns: u64, returned_ns: u64) -> Operation {
    operation(Action::Write(value(new)), called_ns, returned_ns)
}

fn swap(found: u64, new: u64, called_ns: u64, returned_ns: u64) -> Operation {
    operation(Action::Swap(value(found), value(new)), called_ns, returned_ns)
}

#[test]
fn known_histories_get_the_expected_result() {
    use Verdict::{Linearizable, Violated};
    let cases = [
        ("no calls", vec![], Linearizable),
        ("an initial read is empty", vec![read(0, 1, 2)], Linearizable),
        ("a value never written", vec![read(1, 1, 2)], Violated(0)),
        (
            "a read follows a write",
            vec![write(1, 1, 2), read(1, 3, 4)],
            Linearizable,
        ),
        ("a stale read", vec![write(1, 1, 2), read(0, 3, 4)], Violated(1)),
        (
            "a read during a write sees either value",
            vec![write(1, 1, 9), read(0, 2, 3), read(1, 4, 5)],
            Linearizable,
        ),
        (
            "the old value cannot follow the new one",
            vec![write(1, 1, 9), read(1, 2, 3), read(0, 4, 5)],
            Violated(2),
        ),
        (
            "a lost write may take effect late",
            vec![write(1, 1, 0), write(2, 2, 3), read(2, 4, 5), read(1, 6, 7)],
            Linearizable,
        ),
        (
            "a lost write takes effect only once",
            vec![write(1, 1, 0), read(1, 2, 3), write(2, 4, 5), read(1, 6, 7)],
            Violated(3),
        ),
        (
            "a lost write cannot take effect before its call",
            vec![read(1, 1, 2), write(1, 3, 0)],
            Violated(0),
        ),
        (
            "two sequential swaps both find the initial value",
            vec![swap(0, 1, 1, 2), swap(0, 2, 3, 4)],
            Violated(1),
        ),
        (
            "one lost deletion cannot explain empty reads both before and after a write",
            vec![
                write(1, 1, 2),
                write(0, 3, 0),
                read(0, 4, 5),
                write(2, 6, 7),
                read(0, 8, 9),
            ],
            Violated(4),
        ),
        (
            "two lost deletions explain empty reads both before and after a write",
            vec![
                write(1, 1, 2),
                write(0, 3, 0),
                write(0, 3, 0),
                read(0, 4, 5),
                write(2, 6, 7),
                read(0, 8, 9),
            ],
            Linearizable,
        ),
        (
            "a call that starts as another returns overlaps it",
            vec![write(1, 1, 5), read(0, 5, 6)],
            Linearizable,
        ),
    ];
    for (name, operations, want) in cases {
        assert_eq!(check(&operations, STEPS), want, "{name}");
    }
}

/// Checks linearizability by trying every order.
fn has_valid_order(pending: &[&Operation], state: &Value) -> bool {
    let certain = |op: &&&Operation| op.returned_ns.is_some();
    if !pending.iter().any(|op| certain(&op)) {
        return true;
    }
    let first_return = pending
        .iter()
        .filter_map(|op| op.returned_ns)
        .min()
        .unwrap_or(u64::MAX);
    (0..pending.len()).any(|index| {
        let op = pending[index];
        let next = match &op.action {
            Action::Read(seen) if seen == state => state,
            Action::Write(to) => to,
            Action::Swap(from, to) if from == state => to,
            Action::Read(_) | Action::Swap(..) => return false,
        };
        let rest = [&pending[..index], &pending[index + 1..]].concat();
        op.called_ns <= first_return && has_valid_order(&rest, next)
    })
}

#[test]
fn search_agrees_with_brute_force_on_small_histories() {
    let mut rng = StdRng::seed_from_u64(7);
    let mut verdicts = [0, 0];
    for round in 0..4_000 {
        let operations: Vec<Operation> = (0..rng.random_range(2..7))
            .map(|_| {
                let called = rng.random_range(1..12);
                let returned = match rng.random_range(0..4) {
                    0 => 0,
                    _ => called + rng.random_range(0..6),
                };
                let (first, other) = (rng.random_range(0..3), rng.random_range(0..3));
                match rng.random_range(0..5) {
                    0 | 1 => read(first, called, called + rng.random_range(0..6)),
                    2 | 3 => write(first, called, returned),
                    _ => swap(first, other, called, returned),
                }
            })
            .collect();
        let want = has_valid_order(&operations.iter().collect::<Vec<_>>(), &None);
        let got = check(&operations, STEPS);
        assert_ne!(got, Verdict::Undecided);
        assert_eq!(
            got == Verdict::Linearizable,
            want,
            "round {round}: {got:?} of {operations:#?}"
        );
        verdicts[usize::from(want)] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 500), "{verdicts:?}");
}

/// Generates a linearizable history of `10 * count` calls, about five of them in flight at a time. One write
/// in a hundred has an unknown outcome.
fn large_history(count: u64) -> Vec<Operation> {
    let mut rng = StdRng::seed_from_u64(count);
    let (mut state, mut last) = (0, 0);
    let mut operations = Vec::new();
    for step in 0..count * 10 {
        // Each call takes effect at its own instant, and overlaps the instants of others.
        let at = 1_000 + step * 10;
        let (called, mut returned) = (at - rng.random_range(0..50), at + rng.random_range(0..50));
        operations.push(if rng.random_range(0..2) == 0 {
            read(state, called, returned)
        } else {
            last += 1;
            if rng.random_range(0..100) == 0 {
                returned = 0;
                if rng.random_range(0..2) == 0 {
                    operations.push(write(last, called, returned));
                    continue;
                }
            }
            let before = std::mem::replace(&mut state, last);
            match rng.random_range(0..3) {
                0 => swap(before, last, called, returned),
                _ => write(last, called, returned),
            }
        });
    }
    operations
}

#[test]
fn stale_read_among_ten_thousand_calls_is_found() {
    let good = large_history(1_000);
    assert_eq!(check(&good, STEPS), Verdict::Linearizable);
    let index = good
        .iter()
        .enumerate()
        .position(|(index, op)| index > 9_000 && matches!(op.action, Action::Read(_)))
        .expect("there are reads");
    let mut stale = good.clone();
    // Make the read return a value from a hundred calls earlier.
    stale[index].action = good[..index - 100]
        .iter()
        .rev()
        .find_map(|op| match &op.action {
            Action::Read(seen) => Some(Action::Read(seen.clone())),
            _ => None,
        })
        .expect("there are earlier reads");
    assert!(matches!(check(&stale, STEPS), Verdict::Violated(_)));
    assert_eq!(check(&good, 100), Verdict::Undecided, "the step limit applies");
}

#[test]
fn too_many_concurrent_calls_are_undecided() {
    let all: Vec<Operation> = (1..200).map(|number| write(number, 1, 9)).collect();
    assert_eq!(check(&all, STEPS), Verdict::Undecided);
}
