//! Tests of the errors for invalid usage, and for addresses at which no cluster runs.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;

use crate::test_cluster::{quorate, run, run_quorate};

/// An address where nothing listens: a port that was just released.
fn unused_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

#[test]
fn invalid_usage_exits_with_2() {
    let create = ["catalog", "collection", "create", "a"];
    let many = vec!["127.0.0.1:1"; 17].join(",");
    let cases: Vec<(Vec<&str>, &str)> = vec![
        (vec!["stats"], "status"),
        (vec!["catalog"], "Usage"),
        (vec!["leader"], "Usage"),
        (vec!["status", "--seeds", ""], "the list is empty"),
        (vec!["status", "--seeds", "a:1,,b:2"], "an empty entry"),
        (vec!["status", "--seeds", "a:99999"], "the port is not a number"),
        (vec!["status", "--seeds", "https://127.0.0.1:1"], "needs TLS"),
        (
            vec!["status", "--seeds", "http://127.0.0.1:1", "--tls-ca", "f"],
            "has no TLS",
        ),
        (vec!["config", "--name", "a"], "only with --check"),
        (vec!["status", "--seeds", &many], "17 given; the maximum is 16"),
        (vec!["status", "--deadline-ms", "0"], "from 1 to 86400000"),
        (vec!["status", "--deadline-ms", "-1"], "unexpected argument"),
        (
            vec!["status", "--deadline-ms", "18446744073709551616"],
            "expected a duration",
        ),
        (vec!["status", "--output", "yaml"], "possible values: table, json"),
        (vec!["status", "extra"], "unexpected argument"),
        (vec!["leader", "transfer", "--to", ""], "a value is required"),
        (create.to_vec(), "--field <NAME:TYPE[,OPTION]...>"),
        (
            [&create[..], &["--field", "id"]].concat(),
            "missing type; write NAME:TYPE",
        ),
        (
            [&create[..], &["--field", "id:int"]].concat(),
            "\"int\" is not a type; use one of bool",
        ),
        (
            [&create[..], &["--field", "v:float_vector,dim=99999999999"]].concat(),
            "dim=99999999999 is not a number",
        ),
        (
            [&create[..], &["--field", "id:int64", "--schema", "f"]].concat(),
            "cannot be used with",
        ),
        (
            [&create[..], &["--schema", "/nowhere/schema.json"]].concat(),
            "--schema /nowhere/schema.json: cannot be read",
        ),
        (
            [&create[..], &["--schema", "/"]].concat(),
            "--schema /: cannot be read",
        ),
        (
            [&create[..], &["--field", "id:int64", "--shards", "-1"]].concat(),
            "unexpected argument",
        ),
        (
            [&create[..], &["--field", "id:int64", "--shards", "4294967296"]].concat(),
            "4294967296 is not in",
        ),
        (
            [&create[..], &["--field", "id:int64", "--consistency", "weak"]].concat(),
            "possible values: strong",
        ),
        (
            [&create[..], &["--field", "id:int64", "--property", "a"]].concat(),
            "missing value; write KEY=VALUE",
        ),
        (
            [
                &create[..],
                &["--field", "id:int64", "--property", "a=1", "--property", "a=2"],
            ]
            .concat(),
            "given twice",
        ),
        (vec!["catalog", "collection", "describe"], "<NAME>"),
        (
            vec!["catalog", "collection", "describe", ""],
            "a value is required",
        ),
        (
            vec!["catalog", "collection", "describe", "a", "--id", "1"],
            "cannot be used with",
        ),
        (
            vec!["catalog", "collection", "describe", "--id", "0"],
            "0 is not in 1..",
        ),
        (vec!["catalog", "database", "alter", "a"], "--set <KEY=VALUE>"),
        (vec!["watch", "--kind", "segment"], "possible values: database"),
        (vec!["watch", "--from-revision", "0"], "0 is not in 1.."),
        (
            vec!["watch", "--from-revision", "1", "--with-state"],
            "cannot be used with",
        ),
        (vec!["sessions", "list", "--kind", "x"], "possible values: proxy"),
        (vec!["load"], "<COLLECTION>"),
        (vec!["load", ""], "a value is required"),
        (vec!["load", "books", "--replicas", "0"], "0 is not in 1.."),
        (vec!["release", "books", "--partition", ""], "a value is required"),
        (vec!["loaded", "segments", "books"], "--replica <ID>"),
        (
            vec!["resource-group", "transfer-replica", "books", "--replicas", "0"],
            "0 is not in 1..",
        ),
        (vec!["segment", "flush"], "--all"),
        (vec!["segment", "drop", "--collection", "a"], "<IDS>"),
        (vec!["channel", "describe", "--collection", "a"], "<SHARD>"),
    ];
    for (arguments, want) in cases {
        let output = run_quorate(&arguments);
        assert_eq!(
            (output.code, output.out.as_str()),
            (Some(2), ""),
            "{arguments:?}: {output:?}"
        );
        assert!(output.err.contains(want), "{arguments:?}: {}", output.err);
    }
}

#[test]
fn invalid_schema_file_is_reported_in_one_line_with_the_error_location() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("schema.json");
    let path = file.to_str().unwrap();
    let cases: Vec<(Vec<u8>, &str)> = vec![
        (vec![], "is not a schema: EOF"),
        (b"{\"fields\": [\n{\"name\": 1}]}".to_vec(), "at line 2 column"),
        (vec![0xff; 100], "line 1 is not valid UTF-8"),
        (b"\xff\xfe{\0}\0".to_vec(), "is not a schema: missing field"),
        (
            vec![b'['; 2_000_000],
            "is too large: it has more than 1638400 bytes",
        ),
    ];
    for (content, want) in cases {
        fs::write(&file, content).unwrap();
        let arguments = ["catalog", "collection", "create", "a", "--schema", path];
        let output = run_quorate(&arguments);
        output.assert_failed(2, &arguments);
        assert!(output.err.contains(want), "{}", output.err);
    }
}

#[test]
fn unreachable_cluster_exits_with_3_and_names_the_address() {
    let address = unused_address();
    let commands: &[&[&str]] = &[
        &["status"],
        &["leader", "show"],
        &["leader", "transfer"],
        &["catalog", "database", "list"],
        &["catalog", "database", "list", "--stale"],
        &["catalog", "collection", "drop", "a"],
        &["sessions", "list"],
        &["load", "books", "--wait"],
        &["release", "books"],
        &["loaded", "list"],
        &["resource-group", "list"],
        &["balance", "pause"],
        &["watch"],
    ];
    for command in commands {
        let arguments = [command, &["--seeds", &address, "--deadline-ms", "300"][..]].concat();
        let output = run_quorate(&arguments);
        output.assert_failed(3, &arguments);
        assert_eq!(output.out, "", "{arguments:?}");
        assert!(output.err.contains(&address), "{arguments:?}: {}", output.err);
        assert!(
            output.err.contains("--seeds"),
            "the error suggests a fix: {}",
            output.err
        );
    }
    // The same address from the environment.
    let mut command = quorate(&["leader", "show", "--deadline-ms", "300"]);
    command.env("QUORATE_SEEDS", &address);
    let output = run(command);
    assert_eq!(output.code, Some(3));
    assert!(output.err.contains(&address), "{}", output.err);
}

#[test]
fn a_server_that_is_not_quorate_is_reported_in_one_line() {
    // Responds to every connection with terminal escape sequences.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            let _ = stream.write_all(b"HTTP/1.1 400 \x1b[2J\x1b]0;owned\x07 Bad\r\n\r\n\x9b31m\n\n\n");
            let _ = stream.read(&mut [0; 1024]);
        }
    });
    for command in [
        &["status"][..],
        &["leader", "show"],
        &["catalog", "collection", "list", "--stale"],
        &["watch"],
    ] {
        let arguments = [command, &["--seeds", &address, "--deadline-ms", "500"][..]].concat();
        let output = run_quorate(&arguments);
        output.assert_failed(3, &arguments);
    }
}

#[test]
fn the_help_of_each_client_command_has_an_example() {
    let mut paths: Vec<Vec<&str>> = vec![
        vec!["status"],
        vec!["watch"],
        vec!["catalog"],
        vec!["load"],
        vec!["release"],
    ];
    let leaves: &[(&[&str], &[&str])] = &[
        (&["leader"], &["show", "transfer"]),
        (&["sessions"], &["list"]),
        (&["segment"], &["list", "describe", "flush", "drop"]),
        (&["channel"], &["list", "describe"]),
        (
            &["loaded"],
            &["list", "state", "partitions", "replicas", "leaders", "segments"],
        ),
        (
            &["resource-group"],
            &[
                "create",
                "drop",
                "list",
                "describe",
                "transfer-node",
                "transfer-replica",
            ],
        ),
        (&["balance"], &["pause", "resume", "status"]),
        (
            &["catalog", "database"],
            &["create", "drop", "alter", "describe", "has", "list"],
        ),
        (
            &["catalog", "collection"],
            &["create", "drop", "alter", "rename", "describe", "has", "list"],
        ),
        (
            &["catalog", "partition"],
            &["create", "drop", "describe", "has", "list"],
        ),
        (
            &["catalog", "alias"],
            &["create", "drop", "alter", "describe", "has", "list"],
        ),
    ];
    for (group, commands) in leaves {
        paths.extend(commands.iter().map(|command| [group, &[*command][..]].concat()));
    }
    for path in paths {
        let output = run_quorate(&[&path[..], &["--help"]].concat());
        assert_eq!((output.code, output.err.as_str()), (Some(0), ""), "{path:?}");
        let example = format!("quorate {}", path.join(" "));
        let mentions = output.out.lines().filter(|line| line.contains(&example)).count();
        assert!(
            mentions >= 2,
            "{path:?}: the help must show the usage and an example: {}",
            output.out
        );
        for flag in ["--seeds", "--output", "--deadline-ms"] {
            assert!(output.out.contains(flag), "{path:?}: {flag}");
        }
    }
}
