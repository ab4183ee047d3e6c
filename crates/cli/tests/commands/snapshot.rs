//! Tests of `quorate snapshot` and `quorate recover`, including that a rejected command changes nothing.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::Value;

use crate::test_cluster::{TestCluster, file_names, quorate, run, run_quorate, words};

const REPLICAS: &str = "a=127.0.0.1:1/2/3,b=127.0.0.1:4/5/6,c=127.0.0.1:7/8/9"; // Three ports each.

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Asserts that a failed restore has left only its marker, and removes that.
fn assert_only_marked(target: &Path, case: &str) {
    assert_eq!(file_names(target), ["UNFINISHED_RESTORE"], "{case}");
    fs::remove_dir_all(target).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_saved_inspected_and_restored_and_bad_input_is_rejected() {
    let cluster = TestCluster::start(1).await;
    let scratch = tempfile::tempdir().unwrap();
    let path_of = |name: &str| scratch.path().join(name);
    let good = path_of("good.snap");

    let saved = cluster.json(&["snapshot", "save", text(&good)]);
    assert_eq!(saved["bytes"], fs::metadata(&good).unwrap().len());
    let page = cluster.succeeds(&["snapshot", "save", text(&good), "--force"]);
    assert!(page.contains("checksums") && page.contains("valid"), "{page}");
    fs::create_dir(path_of("directory")).unwrap();
    let before = file_names(scratch.path());
    let cases = [
        (
            "the file exists",
            "good.snap",
            "exists; name another file, or replace it with --force",
        ),
        ("a directory", "directory", "is not a file name"),
        ("no such directory", "none/file", "cannot write"),
    ];
    for (case, name, want) in cases {
        let line = cluster.fails(&["snapshot", "save", text(&path_of(name))]);
        assert!(line.contains(want), "{case}: {line}");
        assert_eq!(file_names(scratch.path()), before, "{case}");
    }
    let no_server = [
        "snapshot",
        "save",
        text(&path_of("new")),
        "--seeds",
        "127.0.0.1:1",
        "--deadline-ms",
        "200",
    ]
    .map(str::to_owned);
    let no_server = no_server.each_ref().map(String::as_str);
    run_quorate(&no_server).assert_failed(3, &no_server);
    assert_eq!(file_names(scratch.path()), before);

    let found = run_quorate(&["snapshot", "inspect", text(&good), "--output", "json"]);
    let found: Value = serde_json::from_str(&found.out).unwrap();
    assert_eq!(found["cluster_id"], saved["cluster_id"]);
    let intact = fs::read(&good).unwrap();
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 4;
    let identity = fs::read(cluster.local.processes()[0].data_dir().join("IDENTITY")).unwrap();
    let cases = [
        ("empty", vec![], "it is empty"),
        ("truncated", intact[..intact.len() - 1].to_vec(), "ends too early"),
        ("truncated in the header", intact[..10].to_vec(), "ends too early"),
        ("a flipped bit", flipped, "does not match"),
        (
            "an extra byte",
            [&intact[..], b"x"].concat(),
            "has trailing bytes",
        ),
        ("another file type", identity, "it is not a Quorate snapshot"),
    ];
    let bad = path_of("bad.snap");
    let target = path_of("target");
    for (case, bytes, want) in cases {
        fs::write(&bad, bytes).unwrap();
        let inspect = ["snapshot", "inspect", text(&bad)];
        let restore = restore(text(&bad), text(&target), "a", REPLICAS);
        for arguments in [&inspect[..], &restore] {
            let output = run_quorate(arguments);
            output.assert_failed(1, arguments);
            assert!(
                output.err.contains(want) && output.out.is_empty(),
                "{case}: {output:?}"
            );
        }
        assert_only_marked(&target, case);
    }
    for path in ["none.snap", "directory"] {
        let path = path_of(path);
        let arguments = ["snapshot", "inspect", text(&path)];
        run_quorate(&arguments).assert_failed(1, &arguments);
    }

    let usage = [
        (
            "a name that is not in the replica list",
            restore(text(&good), text(&target), "z", REPLICAS),
            "not in the list",
        ),
        (
            "an empty replica list",
            restore(text(&good), text(&target), "a", ""),
            "the list is empty",
        ),
        (
            "two replicas",
            restore(text(&good), text(&target), "a", "a=x,b=y"),
            "list 1, 3 or 5",
        ),
        (
            "a bad name",
            restore(text(&good), text(&target), "a b", REPLICAS),
            "has ' '",
        ),
    ];
    for (case, arguments, want) in usage {
        let output = run_quorate(&arguments);
        output.assert_failed(2, &arguments);
        assert!(output.err.contains(want), "{case}: {output:?}");
        assert_only_marked(&target, case);
    }
    let data = cluster.local.processes()[0].data_dir();
    for (case, directory) in [("in use", data.as_path()), ("not empty", scratch.path())] {
        let arguments = restore(text(&good), text(directory), "a", REPLICAS);
        let output = run_quorate(&arguments);
        output.assert_failed(1, &arguments);
        assert!(output.err.contains("is not empty"), "{case}: {output:?}");
    }
    assert!(
        !data.join("UNFINISHED_RESTORE").exists(),
        "a replica's directory is not marked"
    );
    let arguments = restore(text(&good), text(&target), "b", REPLICAS);
    let output = run_quorate(&arguments);
    assert_eq!((output.code, output.err.as_str()), (Some(0), ""));
    assert!(
        output.out.contains("is replica b (node 2) of the new cluster"),
        "{output:?}"
    );
    run_quorate(&arguments).assert_failed(1, &arguments);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dash_is_standard_input_or_output() {
    let cluster = TestCluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let (backup, target) = (directory.path().join("backup"), directory.path().join("data"));
    let mut save = cluster.command(&["snapshot", "save", "-"]);
    save.current_dir(directory.path())
        .stdout(fs::File::create(&backup).unwrap());
    let saved = run(save);
    assert!(saved.code == Some(0) && saved.err.contains("saved "), "{saved:?}");

    let piped = |arguments: &[&str], temporary: &Path| {
        let mut command = quorate(arguments);
        command
            .stdin(fs::File::open(&backup).unwrap())
            .env("TMPDIR", temporary);
        run(command)
    };
    let found = piped(&["snapshot", "inspect", "-", "-o", "json"], directory.path());
    let found: Value = serde_json::from_str(&found.out).unwrap();
    assert_eq!(found["bytes"], fs::metadata(&backup).unwrap().len());
    let restored = piped(
        &restore("-", text(&target), "b", REPLICAS),
        &directory.path().join("missing"),
    );
    assert!(restored.out.contains("is replica b (node 2)"), "{restored:?}");
    assert_eq!(
        file_names(directory.path()),
        ["backup", "data"],
        "no temporary file is left"
    );

    let empty = run_quorate(&["snapshot", "inspect", "-"]);
    empty.assert_failed(1, &[]);
    assert!(empty.err.contains("standard input"), "{empty:?}");

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut save = cluster.command(&["snapshot", "save", "-"]);
    save.stdout(writer);
    run(save).assert_failed(1, &["a backup into a closed pipe"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_raises_the_revision_unless_a_flag_decides() {
    let cluster = TestCluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let (backup, data) = (directory.path().join("backup"), directory.path().join("data"));
    cluster.succeeds(&["snapshot", "save", text(&backup)]);
    let restored = |name, list, flags: &[&str]| {
        let output = run_quorate(
            &[
                &restore(text(&backup), text(&data), name, list),
                flags,
                &["-o", "json"],
            ]
            .concat(),
        );
        assert_eq!(output.code, Some(0), "{output:?}");
        fs::remove_dir_all(&data).unwrap();
        let view: Value = serde_json::from_str(&output.out).unwrap();
        (
            (
                view["etcd_revision"].as_i64().unwrap(),
                view["raises_revision"] == true,
            ),
            view["cluster_id"].clone(),
        )
    };

    let first = restored("a", REPLICAS, &[]);
    assert_eq!(first.0, (1, true));
    let reversed = Vec::from_iter(REPLICAS.rsplit(',')).join(",");
    assert_eq!(restored("b", &reversed, &[]), first);
    let kept = restored("a", REPLICAS, &["--keep-history"]);
    assert_eq!(kept.0, (1, false));
    assert_ne!(kept.1, first.1, "hosts that disagree form no cluster");
    let bumped = restored("a", REPLICAS, &["--bump-revision=5", "--mark-compacted"]);
    assert_eq!(bumped.0, (6, false));
}

fn restore<'a>(file: &'a str, data_dir: &'a str, name: &'a str, list: &'a str) -> [&'a str; 9] {
    [
        "snapshot",
        "restore",
        file,
        "--data-dir",
        data_dir,
        "--name",
        name,
        "--replicas",
        list,
    ]
}

#[test]
fn invalid_recovery_is_rejected_and_changes_nothing() {
    let scratch = tempfile::tempdir().unwrap();
    let (none, empty, file) = (
        scratch.path().join("none"),
        scratch.path().join("empty"),
        scratch.path().join("file"),
    );
    fs::create_dir(&empty).unwrap();
    fs::write(&file, b"mine").unwrap();
    let recover = |directory, more: &[&'static str]| {
        let mut arguments = vec!["recover", "--data-dir", directory, "--name", "a"];
        arguments.extend(more);
        arguments
    };
    let force = "--force-new-cluster";
    let cases = [
        (
            "not forced",
            recover(text(&none), &["--yes"]),
            2,
            "--force-new-cluster",
        ),
        (
            "no such directory",
            recover(text(&none), &[force, "--yes"]),
            1,
            "holds no replica data",
        ),
        (
            "empty",
            recover(text(&empty), &[force, "--yes"]),
            1,
            "holds no replica data",
        ),
        (
            "a file",
            recover(text(&file), &[force, "--yes"]),
            1,
            "is not a directory",
        ),
        (
            "a list without this replica",
            recover(text(&none), &[force, "--replicas", "b=x"]),
            2,
            "list a alone",
        ),
        (
            "a list of three replicas",
            recover(text(&none), &[force, "--replicas", REPLICAS]),
            2,
            "list a alone",
        ),
        (
            "a malformed list",
            recover(text(&none), &[force, "--replicas", "a"]),
            2,
            "the '=' is missing",
        ),
    ];
    for (case, arguments, code, want) in cases {
        let output = run_quorate(&arguments);
        output.assert_failed(code, &arguments);
        assert!(output.err.contains(want), "{case}: {output:?}");
    }
    assert!(!none.exists());
    assert_eq!(file_names(&empty), Vec::<String>::new());
    assert_eq!(fs::read(&file).unwrap(), b"mine");
}

/// Asserts that only the owner can access `path` and everything below it.
fn assert_private(path: &Path) {
    let metadata = fs::metadata(path).unwrap();
    let want = if metadata.is_dir() { 0o700 } else { 0o600 };
    assert_eq!(metadata.permissions().mode() & 0o777, want, "{path:?}");
    if metadata.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            assert_private(&entry.unwrap().path());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_data_directories_are_accessible_only_to_their_owner() {
    let cluster = TestCluster::start(1).await;
    let directory = tempfile::tempdir().unwrap();
    let [backup, restored] = ["b.snap", "restored"].map(|name| directory.path().join(name));
    cluster.succeeds(&["snapshot", "save", text(&backup)]);
    let output = run_quorate(&restore(text(&backup), text(&restored), "a", REPLICAS));
    assert_eq!(output.code, Some(0), "{output:?}");
    for path in [backup, restored, cluster.local.processes()[0].data_dir()] {
        assert_private(&path);
    }
}

#[test]
fn a_snapshot_of_etcd_is_inspected_and_restored() {
    let intact = include_bytes!("../../../import/tests/snapshots/etcd-3.5.db");
    let directory = tempfile::tempdir().unwrap();
    let (file, target) = (directory.path().join("etcd.db"), directory.path().join("data"));
    let json = |arguments: &[&str]| {
        let output = run_quorate(&[arguments, &["--output", "json"]].concat());
        assert_eq!(output.code, Some(0), "{output:?}");
        serde_json::from_str::<Value>(&output.out).unwrap()
    };
    let restore_args = restore(text(&file), text(&target), "a", REPLICAS);
    let with = |flags: &[&'static str]| [&restore_args[..], flags].concat();

    let mut flipped = intact.to_vec();
    flipped[intact.len() / 2] ^= 4;
    for (bytes, want) in [
        (&flipped[..], "SHA-256 does not match"),
        (&intact[..intact.len() / 2], "it is truncated"),
        (&intact[..intact.len() - 32], "add --skip-hash-check"),
    ] {
        fs::write(&file, bytes).unwrap();
        let output = run_quorate(&restore_args);
        output.assert_failed(1, &restore_args);
        assert!(output.err.contains(want), "{output:?}");
        assert_only_marked(&target, want);
    }
    let running_etcd = fs::File::open(&file).unwrap();
    running_etcd.lock().unwrap();
    assert!(
        run_quorate(&with(&["--skip-hash-check"]))
            .err
            .contains("etcd is still using it")
    );
    running_etcd.unlock().unwrap();
    let unchecked = json(&with(&["--skip-hash-check"]));
    fs::remove_dir_all(&target).unwrap();

    fs::write(&file, intact).unwrap();
    let found = json(&["snapshot", "inspect", text(&file)]);
    for (field, want) in [("etcd_revision", 11), ("keys", 104), ("leases", 1), ("users", 3)] {
        assert_eq!(found[field], want, "{field}");
    }
    assert_eq!(json(&restore_args), unchecked);
    assert_eq!(unchecked["content_digest"], found["content_digest"]);
    assert_eq!(unchecked["raises_revision"], true);
    fs::remove_dir_all(&target).unwrap();
    assert_eq!(json(&with(&["--keep-history"]))["raises_revision"], false);
    fs::remove_dir_all(&target).unwrap();

    for flags in [
        &["--bump-revision", "1000"][..],
        &["--mark-compacted"],
        &["--bump-revision", "1000", "--mark-compacted", "--keep-history"],
        &["--bump-revision", "0", "--mark-compacted"],
        &["--bump-revision", "9223372036854775807", "--mark-compacted"],
    ] {
        assert_eq!(run_quorate(&with(flags)).code, Some(2), "{flags:?}");
        assert!(!target.join("IDENTITY").exists(), "{flags:?}");
    }
    let bumped = json(&with(&["--bump-revision", "1000", "--mark-compacted"]));
    assert_eq!(bumped["etcd_revision"], 1011);
    assert_ne!(bumped["cluster_id"], unchecked["cluster_id"]);
}

#[test]
fn a_restore_into_the_wrong_directory_causes_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let (file, volume) = (directory.path().join("etcd.db"), directory.path().join("volume"));
    let data = volume.join("data");
    fs::write(
        &file,
        include_bytes!("../../../import/tests/snapshots/etcd-3.5.db"),
    )
    .unwrap();
    let restore_to = |target: &Path| {
        let mut command = quorate(&restore(text(&file), text(target), "a", REPLICAS));
        command.env("QUORATE_DATA_DIR", &data);
        let output = run(command);
        assert_eq!(output.code, Some(0), "{output:?}");
        output.err
    };
    let warnings = restore_to(&volume);
    assert!(
        warnings.contains(&format!("`quorate serve` uses {}", text(&data))),
        "{warnings}"
    );

    let recover = [
        "recover",
        "--force-new-cluster",
        "--yes",
        "--name",
        "a",
        "--data-dir",
        text(&data),
    ];
    let output = run_quorate(&recover);
    output.assert_failed(1, &recover);
    // The error says that `data` holds no replica data, but its parent `volume` does.
    assert!(output.err.contains("volume does; use"), "{output:?}");

    let warnings = restore_to(&data);
    assert!(
        warnings.contains("volume is a replica's data directory"),
        "{warnings}"
    );
    assert!(!warnings.contains("`quorate serve` uses"), "{warnings}");
}

#[test]
fn a_restore_takes_what_its_flags_omit_from_the_settings_of_serve() {
    let snapshot = include_bytes!("../../../import/tests/snapshots/etcd-3.5.db");
    let (list, both) = (
        format!("QUORATE_REPLICAS={REPLICAS}"),
        "QUORATE_CONFIG=full.toml QUORATE_DATA_DIR=variable",
    );
    let listed = format!("{list} QUORATE_NAME=c QUORATE_DATA_DIR=variable");
    for (variables, flags, want) in [
        ("QUORATE_CONFIG=full.toml", "", Some("file is replica b (node 2)")),
        (
            "",
            "--config full.toml --name a",
            Some("file is replica a (node 1)"),
        ),
        (both, "", Some("variable is replica b (node 2)")),
        (both, "--data-dir flag", Some("flag is replica b (node 2)")),
        (&listed, "", Some("variable is replica c (node 3)")),
        ("", "", Some("default.etcd is replica default (node 1)")),
        ("QUORATE_CONFIG=partial.toml", "", None),
        ("QUORATE_DATA_DIR=variable", "", None),
        (
            "QUORATE_CONFIG=full.toml",
            "--name a --initial-cluster a=http://127.0.0.1:2",
            None,
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8]| fs::write(directory.path().join(name), content).unwrap();
        let partial = format!(
            "name = 'b'\nreplicas = {:?}\n",
            Vec::from_iter(REPLICAS.split(','))
        );
        write("etcd.db", snapshot);
        write("partial.toml", partial.as_bytes());
        write("full.toml", format!("{partial}data_dir = 'file'\n").as_bytes());
        let mut command = quorate(&words(&format!("snapshot restore etcd.db {flags}")));
        command.current_dir(directory.path());
        command.envs(
            variables
                .split(' ')
                .filter_map(|variable| variable.split_once('=')),
        );
        let output = run(command);
        if let Some(want) = want {
            assert!(output.out.contains(want), "{variables} {flags}: {output:?}");
        } else {
            output.assert_failed(2, &[variables, flags]);
            assert!(output.err.contains("with --data-dir"), "{output:?}");
            assert_eq!(
                file_names(directory.path()),
                ["etcd.db", "full.toml", "partial.toml"]
            );
        }
    }
}
