//! `quorate workers`, `explain` and `move`.

use std::time::Duration;

use quorate_client::v1;
use serde_json::Value;

use crate::house::House;

fn lines(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn channels_are_explained_moved_and_leave_a_drained_worker() {
    let house = House::of(1).await;
    let client = house.cluster.client().unwrap();
    let mut sessions = Vec::new();
    for name in ["d1", "d2"] {
        let mut worker = v1::Worker {
            name: name.to_owned(),
            address: "127.0.0.1:1".to_owned(),
            ..Default::default()
        };
        worker.set_kind(v1::WorkerKind::DataNode);
        let session = client.session(worker, Duration::from_secs(60));
        sessions.push(session.open().await.unwrap());
    }
    let field = ["--field", "id:int64,primary", "--field", "v:float_vector,dim=8"];
    house.works(&[&["catalog", "collection", "create", "books"], &field[..]].concat());
    let explained = || house.json(&["explain", "books", "--shard", "0"]);
    let given = async {
        while explained()["standing"] != "given" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::house::PATIENCE, given).await.unwrap();
    let holder = explained()["holder"].as_str().unwrap().to_owned();
    let other = if holder == "d1" { "d2" } else { "d1" };

    let listed = house.works(&["workers", "list"]);
    assert!(listed.starts_with("WORKER  KIND"), "{listed}");
    let given = lines(&house.works(&["workers", "describe", &holder, "--output", "json"]));
    assert_eq!(
        (given.len(), &given[0]["kind"]),
        (1, &Value::from("data_channel"))
    );
    assert_eq!(
        house.works(&["workers", "describe", other, "--output", "json"]),
        ""
    );

    let explanation = house.works(&["explain", "books"]);
    let others = "No segment or index task is waiting for a worker; to explain a segment, run: quorate explain \
         books --segment ID\n";
    assert!(
        explanation.starts_with("data_channel 0: given\n") && explanation.ends_with(others),
        "{explanation}"
    );

    let to = [
        &["move", "books", "--shard", "0", "--kind", "data-node", "--to"][..],
        &[other],
    ]
    .concat();
    let moved = house.json(&to);
    assert_eq!(
        (&moved["standing"], &moved["next"]),
        (&"moving".into(), &other.into())
    );
    let rejected = house.refused(&["move", "books", "--shard", "0", "--to", &holder]);
    assert!(rejected.contains("not moved"), "{rejected}");

    // The holder never confirms the release, so the drain times out.
    let kept = house.refused(&["workers", "drain", &holder, "--wait", "--deadline-ms", "900"]);
    assert!(kept.contains("has data_channel 0 of collection"), "{kept}");
    house.works(&["workers", "resume", &holder]);
    house.works(&["workers", "drain", other]);
    let states = || -> Vec<String> {
        let workers = lines(&house.works(&["workers", "list", "--output", "json"]));
        workers
            .iter()
            .map(|worker| worker["state"].as_str().unwrap().to_owned())
            .collect()
    };
    assert!(
        states().iter().any(|state| state.starts_with("drain")),
        "{:?}",
        states()
    );
    house.works(&["workers", "resume", other]);
    assert_eq!(states(), ["working", "working"]);

    let absent = house.refused(&["workers", "drain", "nobody"]);
    assert!(
        absent.contains("no live worker that accepts assignments is named nobody"),
        "{absent}"
    );
    let absent = house.refused(&["explain", "books", "--segment", "77"]);
    assert!(absent.contains("there is no segment 77"), "{absent}");
    for session in sessions {
        session.close().await.unwrap();
    }
    client.close().await;
}
