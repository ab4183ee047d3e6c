//! An older build's writes to the rows of a newer one.

use quorate::{StoreError, Table, TestCoordinator, Transaction, unstable};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cluster::{NUMBERS, write};

#[derive(Serialize, Deserialize)]
struct Topic {
    size: u64,
}

const TOPIC: Topic = Topic { size: 2 };
const TOPICS: Table<Topic> = Table::new("topics");
const ARCHIVE: Table<Topic> = Table::new("archive");
const STORED: Table<Value> = Table::new("topics");

/// Returns the result of `change` on the row `a`, and that row afterwards.
async fn change_row(
    coordinator: &TestCoordinator,
    row: &Value,
    change: fn(&mut Transaction<'_>, Table<Topic>),
    table: Table<Topic>,
) -> (Result<(), StoreError>, Option<Value>) {
    let leader = coordinator.leader();
    write(leader, |tx| tx.put(STORED, "a", row)).await.unwrap();
    let result = write(leader, |tx| change(tx, table)).await;
    let row = leader.store().get(STORED, "a").await.unwrap();
    (result, row.map(|row| row.value))
}

const UPDATE: fn(&mut Transaction<'_>, Table<Topic>) = |tx, table| tx.put(table, "a", &TOPIC);
const RECREATE: fn(&mut Transaction<'_>, Table<Topic>) = |tx, table| {
    tx.delete(table, "a");
    tx.put(table, "a", &TOPIC);
};

#[tokio::test(start_paused = true)]
async fn an_update_or_a_move_erases_only_a_field_that_the_table_has_removed() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let newer = json!({ "size": 1, "rack": "r" });
    let changes: [fn(&mut Transaction<'_>, Table<Topic>); 4] = [
        UPDATE,
        RECREATE,
        |tx, table| {
            tx.delete(table, "a");
            tx.put(ARCHIVE, "a", &TOPIC);
        },
        |tx, table| {
            tx.put(table, "b", &TOPIC);
            tx.delete(table, "a");
        },
    ];
    for change in changes {
        let (result, row) = change_row(&coordinator, &newer, change, TOPICS).await;
        let error = result.unwrap_err().to_string();
        assert!(
            error.contains("the field .rack of the row /tables/topics/a"),
            "{error}"
        );
        assert_eq!(row.as_ref(), Some(&newer));

        let removed = TOPICS.removed_fields(&["rack"]);
        for (old, table) in [(&newer, removed), (&json!({ "size": 1, "rack": null }), TOPICS)] {
            let (result, row) = change_row(&coordinator, old, change, table).await;
            assert_eq!(result, Ok(()));
            assert_ne!(row.as_ref(), Some(old));
        }
    }
    let status = unstable::replica_of_store(coordinator.leader().store()).status();
    assert!(status.warnings.join("\n").contains("Table::removed_fields"));

    let delete = |tx: &mut Transaction<'_>, table: Table<Topic>| {
        tx.delete(table, "a");
        tx.put(NUMBERS, "topics", &0);
    };
    assert_eq!(
        change_row(&coordinator, &newer, delete, TOPICS).await,
        (Ok(()), None)
    );
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_row_is_replaced_only_after_a_delete() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let newer = json!({ "size": "large" });
    let (result, row) = change_row(&coordinator, &newer, UPDATE, TOPICS).await;
    assert!(
        matches!(result, Err(StoreError::Undecodable { .. })),
        "{result:?}"
    );
    assert_eq!(row.as_ref(), Some(&newer));
    assert_eq!(
        change_row(&coordinator, &newer, RECREATE, TOPICS).await,
        (Ok(()), Some(json!({ "size": 2 })))
    );
}
