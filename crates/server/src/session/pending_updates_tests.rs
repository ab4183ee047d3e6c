//! Who is told what, and who searches by what.

use quorate_replica::machine::{AlterDatabase, CollectionId, Command, CreateDatabase, Machine};
use quorate_types::Index;
use quorate_types::limits::{PROPERTY_VALUE_BYTES_MAX, WATCH_HISTORY_BYTES};

use super::*;

const W: WorkerId = WorkerId(7);
const OTHER: WorkerId = WorkerId(8);

fn channel(shard: u32) -> Work {
    Work::DataChannel {
        collection: CollectionId(1),
        shard,
    }
}

fn image() -> Image {
    Machine::genesis().image()
}

/// Nobody had news before `until`, or it is forgotten.
fn forgotten(until: u64) -> RecentHistory {
    RecentHistory {
        after: Revision(until),
        last: BTreeMap::new(),
    }
}

fn begun(until: u64) -> Arc<PendingUpdates> {
    let all = Arc::new(PendingUpdates::default());
    all.begin(image(), Revision(until), forgotten(until));
    all
}

fn change(all: &PendingUpdates, revision: u64, worker: WorkerId, shards: impl IntoIterator<Item = u32>) {
    let news = shards.into_iter().map(|shard| {
        let news = WorkNews::Work(channel(shard));
        (Revision(revision), worker, news)
    });
    all.hear(news.collect(), image(), Revision(revision));
}

/// What is told next: everything, or these shards; and up to where the worker knows everything then.
fn told(subscription: &Subscription) -> Option<(Option<Vec<u32>>, u64)> {
    let update = subscription.take()?;
    subscription.told(None);
    let shards = update.news.iter().map(|news| match news {
        WorkNews::Work(Work::DataChannel { shard, .. }) => *shard,
        other => panic!("{other:?}"),
    });
    let shards = shards.collect();
    Some(((!update.anew).then_some(shards), update.until.0))
}

#[test]
fn who_knows_everything_is_told_nothing_and_who_does_not_everything() {
    let all = begun(10);
    change(&all, 20, W, [1]);
    change(&all, 30, OTHER, [2]);
    let anew = Some((None, 30));
    let nothing = Some((Some(vec![]), 30));
    let cases = [
        ("a new session", 0, anew.clone()),
        ("from before we listened", 9, anew.clone()),
        ("before its last change", 19, anew),
        ("after it", 20, nothing.clone()),
        ("ahead of us", 31, nothing),
    ];
    for (name, knows, want) in cases {
        let subscription = all.subscribe(W, Revision(knows), Revision(0));
        assert_eq!(told(&subscription), want, "{name}");
        assert_eq!(told(&subscription), None, "{name}: once");
    }
    let early = Arc::new(PendingUpdates::default());
    let subscription = early.subscribe(W, Revision(5), Revision(0));
    assert_eq!(told(&subscription), None, "nothing is known yet");
    early.begin(image(), Revision(6), forgotten(6));
    assert_eq!(told(&subscription), Some((None, 6)));
}

#[test]
fn what_a_replica_remembers_from_before_it_began_counts() {
    let all = Arc::new(PendingUpdates::default());
    let past = RecentHistory {
        after: Revision(3),
        last: BTreeMap::from([(W, Revision(5))]),
    };
    all.begin(image(), Revision(10), past);
    let (anew, nothing) = (Some((None, 10)), Some((Some(vec![]), 10)));
    let cases = [
        ("its last change", W, 5, nothing.clone()),
        ("less", W, 4, anew.clone()),
        ("all since a change that is forgotten", OTHER, 3, nothing),
        ("less than is remembered", OTHER, 2, anew),
    ];
    for (name, worker, knows, want) in cases {
        let subscription = all.subscribe(worker, Revision(knows), Revision(0));
        assert_eq!(told(&subscription), want, "{name}");
    }
}

/// A state that has forgotten its first changes.
fn image_without_a_past() -> Image {
    let mut machine = Machine::genesis();
    let name = || "d".to_owned();
    let create = Command::CreateDatabase(CreateDatabase {
        name: name(),
        properties: Default::default(),
    });
    let alter = |number: usize| {
        let value = if number.is_multiple_of(2) { "a" } else { "b" }.repeat(PROPERTY_VALUE_BYTES_MAX);
        Command::AlterDatabase(AlterDatabase {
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
fn who_has_no_news_for_long_is_given_word() {
    let image = image_without_a_past();
    let (floor, now) = (image.history_floor(), image.revision());
    let all = begun(floor.0 - 1);
    let subscription = all.subscribe(W, Revision(floor.0 - 1), Revision(0));
    assert_eq!(told(&subscription), Some((Some(vec![]), floor.0 - 1)));
    all.hear(Vec::new(), image.clone(), now);
    assert_eq!(
        told(&subscription),
        Some((Some(vec![]), now.0)),
        "whoever begins now knows nothing of the time before"
    );
    all.hear(Vec::new(), image, now.next());
    assert_eq!(told(&subscription), None, "once");
}

#[test]
fn changes_wait_in_a_bounded_set() {
    let all = begun(1);
    let subscription = all.subscribe(W, Revision(1), Revision(0));
    assert_eq!(told(&subscription), Some((Some(vec![]), 1)));
    change(&all, 2, W, [3, 1]);
    change(&all, 3, OTHER, [7]);
    change(&all, 4, W, [1, 2]);
    assert_eq!(told(&subscription), Some((Some(vec![1, 2, 3]), 4)));
    change(&all, 5, W, 0..=4_096);
    assert_eq!(told(&subscription), Some((None, 5)));
    assert_eq!(told(&subscription), None);
}

#[test]
fn nobody_is_told_of_a_state_that_is_behind_what_it_did() {
    let all = begun(1);
    let subscription = all.subscribe(W, Revision(1), Revision(2));
    assert_eq!(told(&subscription), None, "its session is not in it yet");
    change(&all, 2, OTHER, [1]);
    assert_eq!(told(&subscription), Some((Some(vec![]), 2)));
    subscription.again([channel(3)], Revision(4));
    change(&all, 3, W, [1]);
    assert_eq!(told(&subscription), None, "its report is not in it yet");
    change(&all, 4, OTHER, [1]);
    assert_eq!(told(&subscription), Some((Some(vec![1, 3]), 4)));
}

#[test]
fn a_later_listener_takes_over() {
    let all = begun(1);
    let old = all.subscribe(W, Revision(0), Revision(0));
    let new = all.subscribe(W, Revision(0), Revision(0));
    assert!(old.take().is_none());
    drop(old);
    assert!(new.take().is_some());
    drop(new);
    assert!(all.lock().subscriptions.is_empty());
}

#[test]
fn a_leader_searches_by_what_it_has_seen() {
    let all = begun(1);
    let node = all.subscribe(OTHER, Revision(1), Revision(0));
    let search = |since| node.search_by(&[W], Revision(since));
    assert!(search(9), "there is no such worker");
    let leader = all.subscribe(W, Revision(1), Revision(0));
    assert!(search(1) && !search(2), "it knows what it knew when it resumed");
    assert!(told(&leader).is_some());
    change(&all, 5, OTHER, [1]);
    assert!(search(5), "nothing of it was news to the leader");
    change(&all, 6, W, [1]);
    assert!(!search(6), "it was not told");
    let update = leader.take().expect("news");
    assert!(!search(6), "it is being told");
    leader.told(Some(update.until));
    assert!(!search(6), "it has not said that it searches so");
    leader.seen(Revision(99));
    assert!(search(6));
    change(&all, 7, W, [1]);
    assert!(search(6) && !search(7));
}
