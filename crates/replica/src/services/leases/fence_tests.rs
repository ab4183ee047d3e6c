//! Tests of evictions and outages, on a paused clock that advances in steps of 100 ms.

use std::ops::Range;

use quorate_kv::KvCommand;
use quorate_machine::{Command, Machine};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::Index;
use tokio::time::advance;

use super::*;

const FENCE_TTL: Duration = Duration::from_secs(3);
const STEP_MS: u64 = 100;
const END_MS: u64 = 60_000;

fn program(number: u64) -> FencedProgram {
    FencedProgram::new(FENCE_TTL, number << 60)
}

/// A leader that has just granted these leases, with a TTL of 15 s.
fn leader_with(leases: &[i64]) -> (Lessor, StateImage) {
    let (mut machine, lessor) = (Machine::genesis(), Lessor::new(None, OrphanCounters::default()));
    lessor.start_term(Term(1), &machine.image());
    let level = Command::RaiseFeatureLevel {
        level: FEATURE_LEVEL_MAX,
    };
    let grants = leases
        .iter()
        .map(|&lease| Command::Kv(KvCommand::GrantLease { lease, ttl_s: 15 }));
    for (index, command) in (0..).zip([level].into_iter().chain(grants)) {
        assert!(
            machine
                .apply(Index(index), &command.encode(1, None))
                .unwrap()
                .outcome
                .is_ok()
        );
    }
    lessor.sync_leases(&machine.image().kv_leases());
    (lessor, machine.image())
}

fn serve(lessor: &Lessor, image: &StateImage, lease: i64, action: LeaseAction) -> LeaseStatus {
    let request = LeaseRequest {
        lease,
        connection: 0,
        action,
    };
    lessor
        .serve_confirmed(&image.kv_leases(), &[request], None, Instant::now())
        .unwrap()[0]
}

enum Fault {
    CutOff(FencedProgram, Range<u64>),
    Frozen(FencedProgram, Range<u64>),
    Outage(Range<u64>),
    Election(u64),
}

/// Program 1 has two leases, and `waiter` waits for one of them. Returns when program 1 loses both.
async fn replaced_at(waiter: Option<FencedProgram>, faults: &[Fault]) -> Option<u64> {
    let leases = [
        program(1).lease_id(1),
        program(1).lease_id(2),
        program(2).lease_id(1),
    ];
    let (lessor, image) = leader_with(&leases);
    for now in (0..END_MS).step_by(STEP_MS as usize) {
        let is_down = faults
            .iter()
            .any(|fault| matches!(fault, Fault::Outage(time) if time.contains(&now)));
        let is_connected = |id| {
            !is_down
                && !faults.iter().any(
                    |fault| matches!(fault, Fault::CutOff(hit, time) if *hit == id && time.contains(&now)),
                )
        };
        if faults
            .iter()
            .any(|fault| matches!(fault, Fault::Election(time) if *time == now))
        {
            lessor.start_term(Term(now), &image);
        }
        if lessor.next_due().is_some_and(|due| due <= Instant::now()) {
            let due = lessor.take_due(&[]);
            if !due.is_empty() {
                let want = leases[..2]
                    .iter()
                    .map(|lease| LeaseKey::Kv(image.kv_lease(*lease).unwrap().grant));
                assert_eq!(due, want.collect::<Vec<_>>());
                return Some(now);
            }
        }
        if !is_down {
            lessor.record_availability();
        }
        for lease in leases {
            let id = FencedProgram::of(lease).unwrap();
            let frozen_ms = faults.iter().find_map(|fault| match fault {
                Fault::Frozen(hit, time) if *hit == id && time.contains(&now) => Some(now - time.start),
                _ => None,
            });
            let heartbeat = LeaseAction::Heartbeat {
                unresponsive: Duration::from_millis(frozen_ms.unwrap_or(0)),
            };
            if is_connected(id) && serve(&lessor, &image, lease, heartbeat) == LeaseStatus::Replaced {
                assert_eq!(id, program(1));
                return Some(now);
            }
        }
        if now % 500 == 0 && waiter.is_some_and(is_connected) {
            serve(
                &lessor,
                &image,
                leases[0],
                LeaseAction::StandbyWaits { standby: waiter },
            );
        }
        advance(Duration::from_millis(STEP_MS)).await;
    }
    None
}

#[tokio::test(start_paused = true)]
async fn a_program_is_replaced_early_only_if_it_alone_is_silent_and_a_standby_waits() {
    use Fault::{CutOff, Election, Frozen, Outage};
    let (active, standby) = (program(1), program(2));
    // The last heartbeat is at 1 s.
    let dead = || CutOff(active, 1_100..END_MS);
    let cases = [
        ("no fault", vec![], None),
        ("a dead host", vec![dead()], Some(4_000)),
        (
            "a frozen program",
            vec![Frozen(active, 1_000..END_MS)],
            Some(4_000),
        ),
        (
            "short faults do not add up",
            vec![
                CutOff(active, 1_100..3_900),
                CutOff(active, 4_000..6_800),
                Frozen(active, 7_000..9_900),
            ],
            None,
        ),
        ("a silent standby", vec![CutOff(standby, 1_100..15_000)], None),
        (
            "the standby returns first",
            vec![CutOff(active, 1_100..11_400), CutOff(standby, 1_100..10_000)],
            None,
        ),
        (
            "the standby fails later",
            vec![CutOff(active, 1_100..5_900), CutOff(standby, 2_600..4_500)],
            None,
        ),
        (
            "both are frozen",
            vec![Frozen(active, 1_000..11_400), Frozen(standby, 1_000..10_000)],
            None,
        ),
        (
            "only the standby returns",
            vec![dead(), CutOff(standby, 1_100..10_000)],
            Some(11_500),
        ),
        (
            "an outage beyond the TTL",
            vec![Outage(1_100..30_000), CutOff(active, 1_100..32_000)],
            None,
        ),
        (
            "an outage stops the clock",
            vec![dead(), Outage(2_100..12_400)],
            Some(14_000),
        ),
        (
            "a new leader waits again",
            vec![dead(), Election(3_500)],
            Some(6_500),
        ),
    ];
    for (name, faults, want) in cases {
        assert_eq!(replaced_at(Some(standby), &faults).await, want, "{name}");
    }
    assert_eq!(replaced_at(None, &[dead()]).await, Some(16_000), "no standby");
    let frozen = [Frozen(active, 1_000..END_MS)];
    assert_eq!(
        replaced_at(Some(active), &frozen).await,
        None,
        "it watches its own key"
    );
}

#[tokio::test(start_paused = true)]
async fn no_kind_of_lease_ages_while_the_leader_is_paused() {
    let leases = [
        1,
        crate::services::leases::fenced::fenced_lease_id(1),
        program(1).lease_id(1),
    ];
    let (lessor, image) = leader_with(&leases);
    lessor.record_availability();
    advance(Duration::from_secs(60)).await;
    for left_s in (0..15).rev() {
        assert_eq!(lessor.take_due(&[]), []);
        for lease in leases {
            let status = serve(&lessor, &image, lease, LeaseAction::TimeToLive);
            assert!(matches!(status, LeaseStatus::Alive(time) if time.left.as_secs() == left_s));
        }
        for _ in 0..4 {
            lessor.record_availability();
            advance(Duration::from_millis(250)).await;
        }
    }
    assert_eq!(lessor.take_due(&[]).len(), leases.len());
}

#[tokio::test(start_paused = true)]
async fn an_expiry_in_flight_blocks_renewals_until_a_new_term_has_decided_it() {
    let (lessor, image) = leader_with(&[1]);
    advance(Duration::from_secs(15)).await;
    let due = lessor.take_due(&[]);
    // The leader loses its majority, and regains it.
    lessor.end_term();
    lessor.start_term(Term(1), &image);
    for _ in 0..2 {
        assert_eq!(
            serve(&lessor, &image, 1, LeaseAction::Renew),
            LeaseStatus::Expiring
        );
        assert_eq!(lessor.take_due(&[]), due);
        lessor.cancel_expiry(&due);
    }
    lessor.start_term(Term(2), &image);
    assert!(matches!(
        serve(&lessor, &image, 1, LeaseAction::Renew),
        LeaseStatus::Alive(_)
    ));
}
