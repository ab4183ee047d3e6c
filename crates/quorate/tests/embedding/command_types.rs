//! Changes to a command's types. Each line of the table in docs/build/http-service.md has a test.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use quorate::{Builder, Command, CommandError, Handle, KeyScope, NotExecuted, Table, TestCoordinator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cluster::{Cluster, LONG, NUMBERS};
use crate::commands::cause;

trait Data: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {}
impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Data for T {}

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Clone, Serialize, Deserialize)] $item)* };
}

types! {
    enum Seat { Aisle }
    enum MoreSeats { Aisle, Window }
    struct First { id: u64, note: Option<String>, seat: Seat }
    struct WithOption { id: u64, note: Option<String>, seat: Seat, zone: Option<String> }
    struct WithDefault { id: u64, note: Option<String>, seat: Seat, #[serde(default)] sticky: bool }
    struct WithoutNote { id: u64, seat: Seat }
    struct Renamed { id: u64, #[serde(rename = "note")] comment: Option<String>, seat: Seat }
    struct Aliased { id: u64, #[serde(alias = "note")] comment: Option<String>, seat: Seat }
    struct WithRequired { id: u64, note: Option<String>, seat: Seat, price: u64 }
    struct WithoutId { note: Option<String>, seat: Seat }
    struct WithVariant { id: u64, note: Option<String>, seat: MoreSeats }
    struct WithTextId { id: String, note: Option<String>, seat: Seat }
}

/// What one build gets of a value from the other.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Works,
    LosesNote,
    Fails,
}
use Outcome::{Fails, LosesNote, Works};

fn outcome(received: &impl Serialize) -> Outcome {
    if json!(received).to_string().contains("vegan") {
        Works
    } else {
        LosesNote
    }
}

/// Sends `value` from a build that has the type `W` to one that has `R`: as a request, a response, an error and a row.
async fn send<W: Data, R: Data>(value: W) -> [Outcome; 4] {
    let (respond, reject) = (value.clone(), value.clone());
    let coordinator = TestCoordinator::start(|builder| {
        builder
            .command(
                Command::<R, R>::new("take").allow_unknown_fields(),
                |_, request| Ok(request.clone()),
            )
            .command(Command::<(), W>::new("respond"), move |_, ()| Ok(respond.clone()))
            .command(Command::<(), (), W>::new("reject"), move |_, ()| {
                Err(CommandError::Rejected(reject.clone()))
            })
            .command(Command::<(), Option<R>>::new("read"), |tx, ()| {
                Ok(tx.get(Table::new("rows"), "a")?)
            })
    });
    let coordinator = coordinator.await.unwrap();
    let handle = coordinator.handle();
    let request = match handle.call(Command::<W, R>::new("take"), &value).await {
        Ok(received) => outcome(&received),
        Err(CommandError::NotExecuted(NotExecuted::Unsupported, _)) => Fails,
        Err(error) => panic!("{error}"),
    };
    let mut results = Vec::new();
    for name in ["respond", "reject"] {
        results.push(match handle.call(Command::<(), R, R>::new(name), &()).await {
            Ok(received) | Err(CommandError::Rejected(received)) => outcome(&received),
            Err(CommandError::Unknown(_)) => Fails,
            Err(CommandError::NotExecuted(_, why)) => panic!("{why}"),
        });
    }
    let write = coordinator
        .leader()
        .transact(|tx| tx.insert(Table::new("rows"), "a", &value));
    write.await.unwrap();
    let row = match handle.call(Command::<(), Option<R>>::new("read"), &()).await {
        Ok(received) => outcome(&received),
        Err(CommandError::NotExecuted(NotExecuted::Failed, _)) => Fails,
        Err(error) => panic!("{error}"),
    };
    [request, results[0], results[1], row]
}

/// `members` are what a value of the second build has beside, or instead of, those of the first.
async fn check<Second: Data>(members: Value, old_to_new: Outcome, new_to_old: Outcome) {
    let mut value = json!({ "id": 1, "note": "vegan", "seat": "Aisle" });
    let first = First::deserialize(&value).unwrap();
    value
        .as_object_mut()
        .unwrap()
        .extend(members.as_object().unwrap().clone());
    let second = Second::deserialize(&value).unwrap();
    assert_eq!(Box::pin(send::<First, Second>(first)).await, [old_to_new; 4]);
    assert_eq!(Box::pin(send::<Second, First>(second)).await, [new_to_old; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_new_field_with_a_default_works_both_ways() {
    check::<WithOption>(json!({ "zone": "b" }), Works, Works).await;
    check::<WithDefault>(json!({}), Works, Works).await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_optional_field_fails_no_call() {
    check::<WithoutNote>(json!({}), LosesNote, LosesNote).await;
}

#[tokio::test(start_paused = true)]
async fn a_rename_that_keeps_the_json_works_both_ways() {
    check::<Renamed>(json!({}), Works, Works).await;
}

#[tokio::test(start_paused = true)]
async fn an_alias_hides_the_value_from_the_old_build() {
    check::<Aliased>(json!({}), Works, LosesNote).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_variant_fails_once_it_is_used() {
    check::<WithVariant>(json!({}), Works, Works).await;
    check::<WithVariant>(json!({ "seat": "Window" }), Works, Fails).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_required_field_fails_in_the_new_build() {
    check::<WithRequired>(json!({ "price": 5 }), Fails, Works).await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_required_field_fails_in_the_old_build() {
    check::<WithoutId>(json!({}), Works, Fails).await;
}

#[tokio::test(start_paused = true)]
async fn another_type_fails_in_both_builds() {
    check::<WithTextId>(json!({ "id": "1" }), Fails, Fails).await;
}

const fn count<R>() -> Command<R, u64> {
    Command::new("count").allow_unknown_fields()
}

fn counting<R: Data>(builder: Builder) -> Builder {
    builder.command(count::<R>(), |tx, _| {
        let count = tx.get(NUMBERS, "count")?.unwrap_or(0) + 1;
        tx.put(NUMBERS, "count", &count);
        Ok(count)
    })
}

/// As the HTTP handler of a build whose request is `R`.
async fn post<R: Data>(handle: &Handle, key: &str, body: &str) -> Result<u64, CommandError> {
    let request: R = serde_json::from_str(body).unwrap();
    handle
        .call_with_fingerprint(count(), KeyScope::Global, Some(key), body.as_bytes(), &request)
        .await
}

#[tokio::test]
async fn changed_types_roll_out_and_back_and_each_key_counts_once() {
    const BODY: &str = r#"{"id":1,"note":"vegan","seat":"Aisle"}"#;
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    for number in 0..3 {
        cluster.restart_with(number, counting::<First>).await;
    }
    let mut is_new = [false; 3];
    for (step, number) in (1..).zip([0, 1, 2, 2, 1, 0]) {
        is_new[number] ^= true;
        let build = if is_new[number] {
            counting::<WithDefault>
        } else {
            counting::<First>
        };
        cluster.restart_with(number, build).await;
        // Replica 1 leads with each build, beside followers with the other.
        if !cluster.leads(1) {
            cluster.transfer_to(1).await;
        }
        // The last key is new, and all replicas get it at once.
        for key in 1..=step {
            let calls = (0..3).map(async |at| {
                let (handle, key) = (cluster.at(at).handle().with_timeout(LONG), key.to_string());
                match is_new[at] {
                    true => post::<WithDefault>(&handle, &key, BODY).await,
                    false => post::<First>(&handle, &key, BODY).await,
                }
            });
            assert_eq!(join_all(calls).await, [Ok(key), Ok(key), Ok(key)], "step {step}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_fingerprints_decide_if_both_calls_have_one_and_otherwise_the_json() {
    type Patch = BTreeMap<String, Option<u64>>;
    let other = Command::<Patch, u64>::new("other");
    let coordinator =
        TestCoordinator::start(|builder| counting::<Patch>(builder).command(other, |_, _| Ok(0)));
    let coordinator = coordinator.await.unwrap();
    let (handle, reused) = (coordinator.handle(), Some(NotExecuted::KeyReused));

    assert_eq!(post::<Patch>(&handle, "null", r#"{"a":null}"#).await, Ok(1));
    assert_eq!(
        cause(post::<Patch>(&handle, "null", r#"{"b":null}"#).await),
        reused
    );
    let (body, patch) = (r#"{"a":1}"#, Patch::from([("a".to_owned(), Some(1))]));

    // A key from before the program passed fingerprints.
    assert_eq!(
        handle
            .call_with_key(count(), KeyScope::Global, Some("old"), &patch)
            .await,
        Ok(2)
    );
    assert_eq!(post::<Patch>(&handle, "old", body).await, Ok(2));
    assert_eq!(cause(post::<Patch>(&handle, "old", r#"{"a":2}"#).await), reused);

    // A key from before a rollback to such a build.
    assert_eq!(post::<Patch>(&handle, "new", body).await, Ok(3));
    assert_eq!(
        handle
            .call_with_key(count(), KeyScope::Global, Some("new"), &patch)
            .await,
        Ok(3)
    );
    assert_eq!(
        cause(
            handle
                .call_with_key(count(), KeyScope::Global, Some("new"), &Patch::new())
                .await
        ),
        reused
    );

    let of_other =
        handle.call_with_fingerprint(other, KeyScope::Global, Some("new"), body.as_bytes(), &patch);
    assert_eq!(cause(of_other.await), reused);
    for request in [patch, Patch::new()] {
        let with_empty =
            handle.call_with_fingerprint(count(), KeyScope::Global, Some("empty"), b"", &request);
        assert_eq!(with_empty.await, Ok(4));
    }
}
