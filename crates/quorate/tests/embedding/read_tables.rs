//! `ReadTables`.

use quorate::{ReadTables, StoreError, Table, TestCoordinator};

use crate::cluster::NUMBERS;

fn count(rows: impl Iterator<Item = Result<(String, u64), StoreError>>) -> Option<usize> {
    Some(rows.collect::<Result<Vec<_>, _>>().ok()?.len())
}

fn check(tables: &impl ReadTables) {
    assert_eq!(tables.get(NUMBERS, "a/007"), Ok(Some(7)));
    assert_eq!(tables.get(NUMBERS, "a/"), Ok(None));
    assert_eq!(tables.data_version(), Ok(3));
    assert_eq!(
        tables.prefix(NUMBERS, "a/1").next(),
        Some(Ok(("a/100".to_owned(), 100)))
    );
    // The undecodable row follows these directly.
    assert_eq!(count(tables.prefix(NUMBERS, "a/")), Some(151));
    assert_eq!(count(tables.prefix(NUMBERS, "")), None);
    assert_eq!(count(tables.range(NUMBERS, "a/010".."a/020")), Some(10));
    assert_eq!(count(tables.range(NUMBERS, ..="a/020")), Some(21));
    assert_eq!(count(tables.range(NUMBERS, "a/020".."a/010")), Some(0));
    assert_eq!(count(tables.range(NUMBERS, "b"..)), Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_and_a_snapshot_read_the_same() {
    let coordinator = TestCoordinator::start(|builder| builder.data_version(3))
        .await
        .unwrap();
    coordinator.store().raise_data_version(3).await.unwrap();
    let write = coordinator.leader().transact(|tx| {
        for number in 0..150 {
            tx.put(NUMBERS, &format!("a/{number:03}"), &number);
        }
        tx.put(NUMBERS, "a/\u{10ffff}z", &0);
        tx.put(Table::new("numbers"), "a0", &"text".to_owned());
        tx.put(Table::new("numbers2"), "b", &1);
        check(tx);
        Ok(())
    });
    write.await.unwrap();
    check(&coordinator.store().read().await.unwrap());
}
