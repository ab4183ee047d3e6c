//! Tests of when the lessor expires leases and worker sessions, on a paused clock. A fenced lease must keep
//! its exact TTL. The reconnect period follows a leader change, and no session expires in it. Idle time is
//! time without a renewal; a new leader inherits it and subtracts it from the TTL.

use quorate_coordinator::{OpenSession, Worker, WorkerKind};
use quorate_kv::KvCommand;
use quorate_machine::{Command, Machine};
use quorate_types::Index;
use quorate_types::limits::SESSION_TTL_MS_MIN;
use tokio::time::advance;

use super::*;

fn with_sessions(count: u64) -> StateImage {
    let mut machine = Machine::genesis();
    for number in 0..count {
        let open = Command::from(OpenSession {
            worker: Worker {
                kind: WorkerKind::Proxy,
                name: format!("w{number}"),
                address: "10.0.0.1:1".to_owned(),
                zone: String::new(),
                resource_group: String::new(),
                capacity: Default::default(),
            },
            ttl_ms: SESSION_TTL_MS_MIN,
        });
        let applied = machine
            .apply(Index(number), &open.encode(1, None))
            .expect("applies");
        assert!(applied.outcome.is_ok());
    }
    machine.image()
}

#[tokio::test(start_paused = true)]
// The proxy suspends a fenced lease's holder before the TTL ends, so it relies on the exact TTL.
async fn a_fenced_lease_is_neither_shortened_nor_extended() {
    const TTL: Duration = Duration::from_secs(10);
    let (fenced, follower) = (
        crate::services::leases::fenced::fenced_lease_id(u64::MAX),
        NodeId(2),
    );
    // Whether the connection breaks, the unresponsive replicas, and when an ordinary lease ends.
    let cases = [
        (true, vec![], Duration::from_secs(1)),
        (false, vec![follower], TTL + UNRESPONSIVE_REPLICA_EXTENSION),
    ];
    for (breaks, unresponsive, ordinary_end) in cases {
        for (lease, end) in [(1, ordinary_end), (fenced, TTL)] {
            let mut machine = Machine::genesis();
            let lessor = Lessor::new(Some(Duration::from_secs(1)), OrphanCounters::default());
            lessor.start_term(Term(1), &machine.image());
            let ttl_s = TTL.as_secs();
            let level = quorate_state::feature::FEATURE_LEVEL_MAX;
            let commands = [
                Command::RaiseFeatureLevel { level },
                Command::Kv(KvCommand::GrantLease { lease, ttl_s }),
            ];
            for (index, command) in (0..).zip(commands) {
                let applied = machine.apply(Index(index), &command.encode(1, None));
                assert!(applied.expect("applies").outcome.is_ok());
            }
            let (leases, now) = (machine.image().kv_leases(), Instant::now());
            let broke = breaks.then_some(LeaseAction::HolderDisconnected { at: now, host: 1 });
            for action in [LeaseAction::Renew].into_iter().chain(broke) {
                let request = LeaseRequest {
                    lease,
                    connection: 1,
                    action,
                };
                lessor.serve_confirmed(&leases, &[request], Some(follower), now);
            }
            advance(end - Duration::from_millis(1)).await;
            assert_eq!(lessor.take_due(&unresponsive), [], "{lease} {end:?}");
            advance(RECHECK_DELAY_MIN).await;
            assert_eq!(lessor.take_due(&unresponsive).len(), 1, "{lease} {end:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_waited_through_an_election_does_not_end_its_lease() {
    let image = with_sessions(1);
    let session = image.leases().next().expect("a session").id;
    let (lessor, arrived) = (Lessor::new(None, OrphanCounters::default()), Instant::now());
    let ttl = Duration::from_millis(SESSION_TTL_MS_MIN);
    advance(2 * ttl).await;
    lessor.start_term(Term(2), &image);
    assert_eq!(lessor.renew(session, arrived), Some(ttl));
    advance(ttl - Duration::from_millis(1)).await;
    assert_eq!(lessor.take_due(&[]), []);
    advance(Duration::from_millis(2)).await;
    assert_eq!(lessor.take_due(&[]), [LeaseKey::Session(session)]);
}

#[tokio::test(start_paused = true)]
async fn no_session_expires_while_others_are_still_resuming() {
    const COUNT: u64 = 500;
    let image = with_sessions(COUNT);
    let leases: Vec<_> = image.leases().collect();
    let lessor = Lessor::new(None, OrphanCounters::default());
    lessor.start_term(Term(1), &image);
    let reconnect_period = session_resume_time(COUNT) * RECONNECT_FACTOR;
    // The sessions return one by one, which takes far longer than a TTL.
    for lease in &leases[..10] {
        advance(reconnect_period - Duration::from_millis(1)).await;
        assert!(lessor.renew(lease.id, Instant::now()).is_some());
        assert_eq!(lessor.take_due(&[]), []);
        lessor.start_grace(leases[10], Duration::ZERO);
        assert_eq!(
            lessor.take_due(&[]),
            [],
            "a broken stream must not end a session during the reconnect period"
        );
    }
    assert!((reconnect_period * 9).as_millis() > 2 * u128::from(SESSION_TTL_MS_MIN));
    advance(reconnect_period).await;
    let ended = lessor.take_due(&[]);
    let has_ended = |number: usize| ended.contains(&LeaseKey::Session(leases[number].id));
    assert!(has_ended(10), "session 10 ends");
    assert!(!has_ended(9), "session 9 resumed last, so it must still be alive");
    assert!(ended.len() as u64 > COUNT - 11);

    assert!(lessor.renew(leases[9].id, Instant::now()).is_some());
    lessor.start_grace(leases[9], Duration::ZERO);
    assert_eq!(
        lessor.take_due(&[]),
        [LeaseKey::Session(leases[9].id)],
        "a second renewal does not restart the reconnect period"
    );
}

#[tokio::test(start_paused = true)]
async fn late_renewals_restart_the_reconnect_period_without_an_election() {
    const COUNT: u64 = 500;
    let image = with_sessions(COUNT);
    // The fleet is the same at the election, joins later, or has shrunk since.
    for at_election in [COUNT, 0, 4 * COUNT] {
        let (lessor, earlier) = (
            Lessor::new(None, OrphanCounters::default()),
            with_sessions(at_election),
        );
        lessor.start_term(Term(1), &earlier);
        for lease in image.leases() {
            lessor.on_session_opened(lease);
        }
        for lease in earlier.leases().filter(|lease| image.lease(lease.id).is_none()) {
            lessor.on_session_ended(lease.id);
        }
        let ttl = Duration::from_millis(SESSION_TTL_MS_MIN);
        advance(ttl / 2).await;
        for lease in image.leases() {
            assert!(lessor.renew(lease.id, Instant::now()).is_some());
        }
        advance(ttl * 3 / 4).await;
        let reconnect_period = session_resume_time(COUNT) * RECONNECT_FACTOR;
        for lease in image.leases().take(10) {
            assert!(lessor.renew(lease.id, Instant::now()).is_some());
            advance(reconnect_period / 2).await;
            assert_eq!(lessor.take_due(&[]), [], "{at_election} at the election");
        }
        advance(reconnect_period).await;
        let expired = lessor.take_due(&[]).len() as u64;
        assert!(expired >= COUNT - 10, "{at_election} at the election");
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_reconnect_periods_do_not_keep_a_session_alive() {
    const COUNT: u64 = 500;
    let image = with_sessions(COUNT);
    let lessor = Lessor::new(None, OrphanCounters::default());
    let began = Instant::now();
    let reconnect_period = session_resume_time(COUNT) * RECONNECT_FACTOR;
    for term in 1.. {
        lessor.start_term(Term(term), &image);
        let idle = lessor.idle_leases_in(Term(term - 1));
        lessor.subtract_idle_times(&idle.expect("an earlier term")).await;
        advance(reconnect_period / 2).await;
        lessor.record_confirmed_leadership(Instant::now());
        if !lessor.take_due(&[]).is_empty() {
            break;
        }
        assert!(began.elapsed() < RECONNECT_WAIT_MAX * 2, "no session has expired");
        lessor.end_term();
    }
    assert!(
        began.elapsed() > RECONNECT_WAIT_MAX,
        "the reconnect period gave no protection"
    );
}

#[tokio::test(start_paused = true)]
async fn idle_time_adds_up_when_a_leader_keeps_losing_its_majority() {
    let image = with_sessions(1);
    let lessor = Lessor::new(None, OrphanCounters::default());
    let mut due = Vec::new();
    for _ in 0..3 {
        lessor.start_term(Term(2), &image);
        advance(Duration::from_millis(SESSION_TTL_MS_MIN * 2 / 5)).await;
        lessor.record_confirmed_leadership(Instant::now());
        due.push(lessor.take_due(&[]).len());
        lessor.end_term();
        advance(Duration::from_secs(60)).await;
    }
    assert_eq!(due, [0, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn timers_that_restart_within_a_term_ignore_the_previous_leader() {
    let image = with_sessions(1);
    let session = image.leases().next().expect("a session").id;
    let lessor = Lessor::new(None, OrphanCounters::default());
    lessor.start_term(Term(2), &image);
    assert_eq!(lessor.idle_leases_in(Term(2)), None, "term 2 is still running");
    let ttl = lessor.renew(session, Instant::now()).expect("renews");
    lessor.start_term(Term(2), &image);
    lessor
        .subtract_idle_times(&[(LeaseKey::Session(session), ttl)])
        .await;
    advance(ttl / 2).await;
    assert_eq!(lessor.take_due(&[]), []);
}

#[tokio::test(start_paused = true)]
async fn idle_times_are_subtracted_in_steps_and_spare_a_lease_renewed_in_between() {
    let image = with_sessions(IDLE_TIMES_PER_STEP as u64 + 2);
    let mut sessions: Vec<_> = image.leases().map(|lease| lease.id).collect();
    let ttl = Duration::from_millis(SESSION_TTL_MS_MIN);
    let idle: Vec<_> = sessions.iter().map(|id| (LeaseKey::Session(*id), ttl)).collect();
    let lessor = Lessor::new(None, OrphanCounters::default());
    lessor.start_term(Term(2), &image);
    let ttl_ends = |id| lessor.running().as_ref()?.timers.ttl_ends(LeaseKey::Session(id));
    let renewed = sessions.pop().expect("a session");
    let renew = async {
        assert_eq!(
            ttl_ends(sessions[0]),
            Some(Duration::ZERO),
            "the first step has run"
        );
        assert!(ttl_ends(renewed) >= Some(ttl), "the second step has not");
        lessor.renew(renewed, Instant::now());
    };
    tokio::join!(biased; lessor.subtract_idle_times(&idle), renew);
    assert!(sessions.iter().all(|id| ttl_ends(*id) == Some(Duration::ZERO)));
    assert_eq!(ttl_ends(renewed), Some(ttl));
}

/// How long a session with a TTL of one second lasts, if the leader confirms itself and serves clients at these intervals.
async fn lifetime_ms(grace_ms: Option<u64>, confirms_ms: u64, serves_ms: u64) -> u64 {
    let (image, lessor) = (with_sessions(1), Lessor::new(None, OrphanCounters::default()));
    let lease = image.leases().next().expect("a session");
    lessor.start_term(Term(1), &image);
    lessor.renew(lease.id, Instant::now());
    if let Some(grace_ms) = grace_ms {
        lessor.start_grace(lease, Duration::from_millis(grace_ms));
    }
    for elapsed_ms in (0..60_000).step_by(50) {
        if elapsed_ms % confirms_ms == 0 {
            lessor.record_availability();
        }
        if elapsed_ms % serves_ms == 0 {
            lessor.record_clients_served();
        }
        if !lessor.take_due(&[]).is_empty() {
            return elapsed_ms;
        }
        advance(Duration::from_millis(50)).await;
    }
    panic!("the session never expires");
}

#[tokio::test(start_paused = true)]
async fn a_session_ages_only_while_the_leader_serves_but_expires_under_lasting_overload() {
    for (name, grace_ms, confirms_ms, serves_ms, want_ms) in [
        ("no fault", None, 250, 250, 1_000),
        ("a slow majority", None, 5_000, 250, 10_200),
        ("busy client threads", None, 250, 5_000, 10_200),
        ("pauses count once", None, 5_000, 5_000, 10_200),
        ("a grace period", Some(500), 250, 250, 500),
        ("a pause in a grace period", Some(500), 5_000, 5_000, 5_100),
    ] {
        assert_eq!(
            lifetime_ms(grace_ms, confirms_ms, serves_ms).await,
            want_ms,
            "{name}"
        );
    }
}

/// Confirms the leadership in time, for `length`. The client threads run at each confirmation, or not at all.
async fn lead(lessor: &Lessor, length: Duration, serves_clients: bool) {
    for _ in 0..length.as_millis() / 50 {
        advance(Duration::from_millis(50)).await;
        lessor.record_availability();
        lessor.record_confirmed_leadership(Instant::now());
        if serves_clients {
            lessor.record_clients_served();
        }
    }
}

// A new leader's client threads are busiest at the start of its term, when the whole fleet returns.
#[tokio::test(start_paused = true)]
async fn a_session_does_not_age_in_a_stall_from_before_the_term() {
    let (image, lessor) = (with_sessions(1), Lessor::new(None, OrphanCounters::default()));
    let ttl = Duration::from_millis(SESSION_TTL_MS_MIN);
    lessor.record_clients_served();
    lessor.start_term(Term(2), &image);
    lead(&lessor, 5 * ttl, false).await;
    assert_eq!(lessor.take_due(&[]), []);
    lead(&lessor, ttl, true).await;
    assert_eq!(lessor.take_due(&[]).len(), 1, "it ages after the stall");
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_does_not_count_a_stall_against_a_session() {
    let (image, ttl) = (with_sessions(1), Duration::from_millis(SESSION_TTL_MS_MIN));
    for (serves_clients, ended) in [(false, 0), (true, 1)] {
        let lessor = Lessor::new(None, OrphanCounters::default());
        lessor.start_term(Term(1), &image);
        lessor.record_clients_served();
        lead(&lessor, 5 * ttl, serves_clients).await;
        lessor.start_term(Term(2), &image);
        let idle = lessor.idle_leases_in(Term(1)).expect("an earlier term");
        lessor.subtract_idle_times(&idle).await;
        lead(&lessor, ttl / 4, true).await;
        assert_eq!(lessor.take_due(&[]).len(), ended, "{serves_clients}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silence_counts_only_while_the_leader_serves_and_is_remembered_for_a_while() {
    let ttl = Duration::from_millis(SESSION_TTL_MS_MIN);
    for leader_serves in [true, false] {
        let (image, lessor) = (with_sessions(1), Lessor::new(None, OrphanCounters::default()));
        let session = image.leases().next().expect("a session").id;
        let serve = || {
            lessor.record_availability();
            lessor.record_clients_served();
        };
        lessor.start_term(Term(1), &image);
        serve();
        lessor.renew(session, Instant::now());
        for step in 0..18 {
            assert!(step > 10 || !lessor.fell_silent(session, ttl));
            advance(ttl / 20).await;
            if leader_serves {
                serve();
            }
        }
        serve();
        assert_eq!(lessor.fell_silent(session, ttl), leader_serves);
        assert_eq!(lessor.record_if_late(session, Instant::now()), leader_serves);
        lessor.renew(session, Instant::now());
        advance(ttl / 4).await;
        assert_eq!(lessor.fell_silent(session, ttl), leader_serves);
        assert!(!lessor.fell_silent(session, ttl / 4));
    }
}
