//! Tests how the term of an entry decides its epochs and ids. `tests/addresses/tokens.py` restores whole clusters.

use quorate_coordinator::{AllocId, CoordinatorReply, OpenSession, Worker, WorkerKind};
use quorate_machine::{Command, DecodedEntry, Machine, Reply};
use quorate_state::feature::{RESTORED_EPOCHS, RESTORED_IDS};
use quorate_types::{Index, Term};

const RESTORED: u64 = 1_800_000_000_000;

fn apply(machine: &mut Machine, term: u64, command: &Command) -> Reply {
    let index = machine.image().applied_index().map_or(0, |last| last.0 + 1);
    let entry = DecodedEntry::new(Index(index), &command.encode(1, None)).unwrap();
    machine.apply_in_term(Term(term), entry).unwrap().outcome.unwrap()
}

fn next_epoch(machine: &mut Machine, term: u64) -> u64 {
    let worker = Worker {
        kind: WorkerKind::Proxy,
        name: "w".to_owned(),
        address: "w:1".to_owned(),
        zone: String::new(),
        resource_group: String::new(),
        capacity: [].into(),
    };
    match apply(
        machine,
        term,
        &OpenSession {
            worker,
            ttl_ms: 10_000,
        }
        .into(),
    ) {
        Reply::Coordinator(CoordinatorReply::SessionOpened { epoch, .. }) => epoch.0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn epochs_jump_only_in_a_restored_term_and_from_their_feature_level() {
    let machine = &mut Machine::genesis();
    let raise = |level| Command::RaiseFeatureLevel { level };
    apply(machine, 1, &raise(RESTORED_EPOCHS - 1));
    assert_eq!(next_epoch(machine, RESTORED), 1);
    apply(machine, 1, &raise(RESTORED_EPOCHS));
    assert_eq!(next_epoch(machine, 500), 2);

    let digest = machine.image().content_digest();
    apply(machine, RESTORED, &Command::EvictClients { clients: Vec::new() });
    assert_eq!(machine.image().content_digest(), digest);
    assert_eq!(next_epoch(machine, RESTORED), RESTORED * 1_000 + 1);
    assert_eq!(next_epoch(machine, RESTORED), RESTORED * 1_000 + 2);
}

#[test]
fn ids_jump_only_in_a_restored_term_and_from_their_feature_level() {
    let machine = &mut Machine::genesis();
    for (level, term, jumps) in [
        (RESTORED_IDS - 1, RESTORED, false),
        (RESTORED_IDS, 500, false),
        (RESTORED_IDS, RESTORED, true),
        (RESTORED_IDS, RESTORED, false),
    ] {
        apply(machine, term, &Command::RaiseFeatureLevel { level });
        let first = 1 + if jumps {
            RESTORED * 1_000
        } else {
            machine.image().last_id()
        };
        let allocated = apply(machine, term, &AllocId { count: 5 }.into());
        assert_eq!(
            allocated,
            CoordinatorReply::IdsAllocated { first, count: 5 }.into()
        );
    }
}
