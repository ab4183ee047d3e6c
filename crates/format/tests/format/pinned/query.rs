//! Pins the exact stored bytes of loaded collections, query replicas and resource groups.

use quorate_format::v1::answer::Outcome;
use quorate_format::v1::entry::Command;
use quorate_format::v1::*;

use super::{cached_result, entry, pin};

#[test]
fn query_records() {
    let replica = QueryReplica {
        id: 7,
        resource_group: "g".into(),
    };
    let row = LoadRow {
        all_but: true, // `partitions` lists the partitions that are not loaded.
        partitions: vec![3, 4],
        replicas: vec![replica],
        since_ms: 1000,
    };
    pin(&row, "010801120203041a05080712016720e807");
    let row = ArrivalRow {
        together: vec![300, 301], // Segments to load, which jointly replace the `replaced` segments.
        replaced: vec![7],
    };
    pin(&row, "010a04ac02ad02120107");
    let row = ResourceGroupRow {
        created_at_ms: 1000,
        replicas: 2,
    };
    pin(&row, "0108e8071002");
    let resource_group = "g".into();
    pin(&NodeGroupRow { resource_group }, "010a0167");
    let row = BalanceRow {
        paused: true,
        since_ms: 1000,
    };
    pin(&row, "01080110e807");
}

#[test]
fn load_and_transfer_commands() {
    let command = |command| {
        let command = Some(command);
        entry(Command::Query(QueryCommand { command }))
    };
    let load = LoadCollection {
        database: "d".into(),
        collection: "c".into(),
        partitions: vec!["p".into()],
        replicas: 2,
        resource_groups: vec!["g".into()],
    };
    pin(
        &command(query_command::Command::Load(load)),
        "0108e8071001aa02100a0e0a01641201631a017020022a0167",
    );
    let transfer = TransferReplicas {
        database: "d".into(),
        collection: "c".into(),
        from: "a".into(),
        to: "b".into(),
        replicas: 1,
    };
    pin(
        &command(query_command::Command::TransferReplicas(transfer)),
        "0108e8071001aa0210320e0a01641201631a01612201622801",
    );
    let reply = QueryReply {
        reply: Some(query_reply::Reply::Loaded(2)),
    };
    let result = cached_result(Outcome::Query(reply));
    pin(&result, "01aa02020802");
}
