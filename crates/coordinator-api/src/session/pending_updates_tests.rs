//! Tests which updates each worker gets, and the tracking of segment maps (the locations of segments).
//! `subscribe` takes the revision that the worker knows, and the minimum revision of its next update. An
//! `StateImage` is a read-only view of the state, and `history_floor` its oldest retained revision.

use quorate_coordinator::{AlterDatabase, CollectionId, CreateDatabase};
use quorate_machine::{Command, Machine};
use quorate_types::Index;
use quorate_types::limits::{PROPERTY_VALUE_BYTES_MAX, WATCH_HISTORY_BYTES};

use super::*;

const WORKER: WorkerId = WorkerId(7);
const OTHER: WorkerId = WorkerId(8);

fn channel(shard: u32) -> WorkItemId {
    WorkItemId::DataChannel {
        collection: CollectionId(1),
        shard,
    }
}

fn image() -> StateImage {
    Machine::genesis().image()
}

fn empty_history(revision: u64) -> RecentHistory {
    RecentHistory {
        start: Revision(revision),
        last_change: BTreeMap::new(),
    }
}

fn tracking_from(revision: u64) -> Arc<PendingUpdates> {
    let updates = Arc::new(PendingUpdates::default());
    updates.begin(image(), Revision(revision), empty_history(revision));
    updates
}

fn record(updates: &PendingUpdates, revision: u64, worker: WorkerId, shards: impl IntoIterator<Item = u32>) {
    let changes = shards.into_iter().map(|shard| {
        let work_change = WorkerUpdate::Assignment(channel(shard));
        (Revision(revision), worker, work_change)
    });
    updates.record(changes.collect(), image(), Revision(revision));
}

/// Takes the next update. Returns its shards (`None` for the full state) and its revision.
fn next_update(subscription: &Subscription) -> Option<(Option<Vec<u32>>, u64)> {
    let update = subscription.take()?;
    subscription.mark_sent(None);
    let shards = update.changes.iter().map(|work_change| match work_change {
        WorkerUpdate::Assignment(WorkItemId::DataChannel { shard, .. }) => *shard,
        other => panic!("{other:?}"),
    });
    let shards = shards.collect();
    Some(((!update.full_state).then_some(shards), update.revision.0))
}

#[test]
fn only_a_worker_that_missed_changes_gets_the_full_state() {
    let updates = tracking_from(10);
    record(&updates, 20, WORKER, [1]);
    record(&updates, 30, OTHER, [2]);
    let full = Some((None, 30));
    let no_changes = Some((Some(vec![]), 30));
    let cases = [
        ("a new session", 0, full.clone()),
        ("resumes from before tracking began", 9, full.clone()),
        ("resumes before its last change", 19, full),
        ("resumes at its last change", 20, no_changes.clone()),
        ("resumes ahead of this replica", 31, no_changes),
    ];
    for (name, known_revision, want) in cases {
        let subscription = updates.subscribe(WORKER, Revision(known_revision), Revision(0));
        assert_eq!(next_update(&subscription), want, "{name}");
        assert_eq!(next_update(&subscription), None, "{name}: no second update");
    }
    let not_tracking = Arc::new(PendingUpdates::default());
    let subscription = not_tracking.subscribe(WORKER, Revision(5), Revision(0));
    assert_eq!(next_update(&subscription), None, "tracking has not begun");
    not_tracking.begin(image(), Revision(6), empty_history(6));
    assert_eq!(next_update(&subscription), Some((None, 6)));
}

#[test]
fn history_from_before_tracking_began_is_used() {
    let updates = Arc::new(PendingUpdates::default());
    let history = RecentHistory {
        start: Revision(3),
        last_change: BTreeMap::from([(WORKER, Revision(5))]),
    };
    updates.begin(image(), Revision(10), history);
    let (full, no_changes) = (Some((None, 10)), Some((Some(vec![]), 10)));
    let cases = [
        ("resumes at its last change", WORKER, 5, no_changes.clone()),
        ("resumes before its last change", WORKER, 4, full.clone()),
        ("resumes at the history's start", OTHER, 3, no_changes),
        ("resumes before the history's start", OTHER, 2, full),
    ];
    for (name, worker, known_revision, want) in cases {
        let subscription = updates.subscribe(worker, Revision(known_revision), Revision(0));
        assert_eq!(next_update(&subscription), want, "{name}");
    }
}

fn image_with_compacted_history() -> StateImage {
    let mut machine = Machine::genesis();
    let name = || "d".to_owned();
    let create = Command::from(CreateDatabase {
        name: name(),
        properties: Default::default(),
    });
    let alter = |number: usize| {
        let value = if number.is_multiple_of(2) { "a" } else { "b" }.repeat(PROPERTY_VALUE_BYTES_MAX);
        Command::from(AlterDatabase {
            name: name(),
            set: (0..50).map(|key| (format!("k{key}"), value.clone())).collect(),
            remove: Vec::new(),
        })
    };
    let alterations = WATCH_HISTORY_BYTES / (50 * PROPERTY_VALUE_BYTES_MAX);
    let commands = std::iter::once(create).chain((0..alterations + 2).map(alter));
    for (number, command) in (0..).zip(commands) {
        machine
            .apply(Index(number), &command.encode(number, None))
            .expect("applies");
    }
    machine.image()
}

#[test]
fn idle_worker_gets_a_new_revision_when_history_is_compacted() {
    let image = image_with_compacted_history();
    let (oldest, now) = (image.history_floor(), image.revision());
    let updates = tracking_from(oldest.0 - 1);
    let subscription = updates.subscribe(WORKER, Revision(oldest.0 - 1), Revision(0));
    assert_eq!(next_update(&subscription), Some((Some(vec![]), oldest.0 - 1)));
    let in_pool = updates
        .subscribe(OTHER, Revision(0), Revision(0))
        .without_revisions();
    assert_eq!(next_update(&in_pool), Some((None, oldest.0 - 1)));
    updates.record(Vec::new(), image.clone(), now);
    assert_eq!(next_update(&in_pool), None, "a pool's worker is not woken");
    assert_eq!(
        next_update(&subscription),
        Some((Some(vec![]), now.0)),
        "the worker must learn a revision that a new leader's history still covers"
    );
    updates.record(Vec::new(), image, now.next());
    assert_eq!(next_update(&subscription), None, "the revision is sent only once");
}

#[test]
fn backlog_overflows_into_a_full_update() {
    let updates = tracking_from(1);
    let subscription = updates.subscribe(WORKER, Revision(1), Revision(0));
    assert_eq!(next_update(&subscription), Some((Some(vec![]), 1)));
    record(&updates, 2, WORKER, [3, 1]);
    record(&updates, 3, OTHER, [7]);
    record(&updates, 4, WORKER, [1, 2]);
    assert_eq!(next_update(&subscription), Some((Some(vec![1, 2, 3]), 4)));
    record(&updates, 5, WORKER, 0..=4_096);
    assert_eq!(next_update(&subscription), Some((None, 5)));
    assert_eq!(next_update(&subscription), None);
}

#[test]
fn update_is_never_older_than_the_workers_own_writes() {
    let updates = tracking_from(1);
    let subscription = updates.subscribe(WORKER, Revision(1), Revision(2));
    assert_eq!(next_update(&subscription), None, "the state is too old");
    record(&updates, 2, OTHER, [1]);
    assert_eq!(next_update(&subscription), Some((Some(vec![]), 2)));
    subscription.resend([channel(3)], Revision(4));
    record(&updates, 3, WORKER, [1]);
    assert_eq!(next_update(&subscription), None, "too old for the resend");
    record(&updates, 4, OTHER, [1]);
    assert_eq!(next_update(&subscription), Some((Some(vec![1, 3]), 4)));
}

#[test]
fn image_is_refreshed_only_by_one_of_the_same_revision() {
    let mut machine = Machine::genesis();
    let revision = machine.image().revision();
    let updates = tracking_from(revision.0);
    let create = Command::from(CreateDatabase {
        name: "d".to_owned(),
        properties: Default::default(),
    });
    // The second entry is a duplicate, which is rejected without a new revision.
    let [first, second] = [0, 1].map(|index| {
        machine
            .apply(Index(index), &create.encode(1, None))
            .expect("applies");
        machine.image()
    });
    let image_of_update = || {
        let subscription = updates.subscribe(WORKER, Revision(0), Revision(0));
        subscription.take().expect("an update").image.applied_index()
    };
    updates.refresh_image(first.clone());
    assert_eq!(image_of_update(), None);
    updates.record(Vec::new(), first.clone(), first.revision());
    updates.refresh_image(second);
    assert_eq!(image_of_update(), Some(Index(1)));
}

#[test]
fn new_subscription_replaces_the_old_one() {
    let updates = tracking_from(1);
    let old = updates.subscribe(WORKER, Revision(0), Revision(0));
    let new = updates.subscribe(WORKER, Revision(0), Revision(0));
    assert!(old.take().is_none());
    drop(old);
    assert!(new.take().is_some());
    drop(new);
    assert!(updates.lock().subscriptions.is_empty());
}

#[test]
fn shard_leader_is_current_once_it_acknowledges_its_segment_maps() {
    let updates = tracking_from(1);
    let node = updates.subscribe(OTHER, Revision(1), Revision(0));
    let has_applied = |revision| node.have_applied_maps(&[WORKER], Revision(revision));
    assert!(has_applied(9), "a missing shard leader is not waited for");
    let leader = updates.subscribe(WORKER, Revision(1), Revision(0));
    assert!(
        has_applied(1) && !has_applied(2),
        "the shard leader is at the revision from which it resumed"
    );
    assert!(next_update(&leader).is_some());
    record(&updates, 5, OTHER, [1]);
    assert!(has_applied(5), "the change does not affect the leader");
    record(&updates, 6, WORKER, [1]);
    assert!(!has_applied(6), "the update is pending");
    let update = leader.take().expect("an update");
    assert!(!has_applied(6), "the update is being sent");
    leader.mark_sent(Some(update.revision));
    assert!(!has_applied(6), "the update is not acknowledged");
    leader.acknowledge_maps(Revision(99));
    assert!(has_applied(6));
    record(&updates, 7, WORKER, [1]);
    assert!(has_applied(6) && !has_applied(7));
}
