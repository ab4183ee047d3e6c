//! Invalid input to `quorate serve` gives one clear line on standard error and an exit code, and changes
//! nothing.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use quorate_local::State;

use crate::support::{LONG, PROGRAM, Running, ended};

const LIST: &str = "a=127.0.0.1:1/2/3,b=127.0.0.1:4/5/6,c=127.0.0.1:7/8/9";

/// Runs `quorate` until it ends by itself.
fn quorate(directory: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut child = Command::new(PROGRAM)
        .args(arguments)
        // Turn off the log, whose lines (about this machine's limits, for example) are not under test.
        .env("QUORATE_LOG", "off")
        .envs(environment.iter().copied())
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let since = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if since.elapsed() > LONG {
            child.kill().unwrap();
            panic!("{arguments:?} does not exit");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    child.wait_with_output().unwrap()
}

/// Checks that standard error is a single line, and returns it.
fn one_line(case: &str, output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let lines: Vec<&str> = stderr.lines().collect();
    assert_eq!(lines.len(), 1, "{case}: {stderr}");
    assert!(
        lines[0].starts_with("quorate: ") && lines[0].len() < 700,
        "{case}: {stderr}"
    );
    assert_eq!(output.stdout, b"", "{case}");
    lines[0].to_owned()
}

#[test]
fn invalid_flags_and_settings_are_reported_in_one_line() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    file("unknown.toml", "nmae = \"a\"\n");
    file("broken.toml", "name = \"a");
    file("kind.toml", "drain_ms = \"soon\"\n");
    file("profile.toml", "profile = \"fast\"\n");
    file("two.toml", "replicas = [\"a=x\", \"b=y\"]\nname = \"a\"\n");
    file("empty.toml", "");
    std::fs::create_dir(directory.path().join("directory.toml")).unwrap();
    let long = "x".repeat(100_000);
    let long_name = format!("{long}=127.0.0.1");
    let replicas = ["--replicas", LIST, "--name", "a"];
    type Case<'a> = (&'a str, &'a [&'a str], &'a [(&'a str, &'a str)], &'a str);
    let cases: &[Case<'_>] = &[
        (
            "a name without a list",
            &["--name", "a"],
            &[],
            "no replicas are listed",
        ),
        ("an unknown flag", &["--replica", LIST], &[], "--replica"),
        ("a flag without its value", &["--name"], &[], "--name"),
        ("a word too many", &["a"], &[], "a"),
        ("not a number", &["--drain-ms", "soon"], &[], "soon"),
        ("a number below zero", &["--drain-ms", "-1"], &[], "-1"),
        (
            "a number too large",
            &["--drain-ms", "99999999999999999999"],
            &[],
            "99999999999999999999",
        ),
        (
            "a time beyond its limit",
            &["--drain-ms", "999999999999"],
            &[],
            "--drain-ms",
        ),
        (
            "an empty list",
            &["--replicas", "", "--name", "a"],
            &[],
            "the list is empty",
        ),
        (
            "a list of two",
            &["--replicas", "a=x,b=y", "--name", "a"],
            &[],
            "list 1, 3 or 5",
        ),
        (
            "a list of four",
            &["--replicas", "a=x,b=y,c=z,d=w", "--name", "a"],
            &[],
            "list 1, 3 or 5",
        ),
        (
            "a name twice",
            &["--replicas", "a=x,a=y,b=z", "--name", "a"],
            &[],
            "listed twice",
        ),
        (
            "an address twice",
            &["--replicas", "a=x,b=x,c=z", "--name", "a"],
            &[],
            "listed twice",
        ),
        (
            "no ports",
            &["--replicas", "a=x:1,b=y,c=z", "--name", "a"],
            &[],
            "three ports",
        ),
        (
            "a name that is not listed",
            &["--replicas", LIST, "--name", "z"],
            &[],
            "not in the list",
        ),
        (
            "an empty name",
            &["--replicas", LIST, "--name", ""],
            &[],
            "name is empty",
        ),
        (
            "an oversized name",
            &["--replicas", LIST, "--name", &long],
            &[],
            "100000 bytes",
        ),
        (
            "an oversized name in the list",
            &["--replicas", &long_name, "--name", "a"],
            &[],
            "100000 bytes",
        ),
        (
            "a name with a space",
            &["--replicas", LIST, "--name", "a b"],
            &[],
            "' '",
        ),
        (
            "an unknown profile",
            &["--profile", "fast"],
            &[],
            "lan, zone or region",
        ),
        ("an empty profile", &["--profile", ""], &[], "lan, zone or region"),
        (
            "an unknown log format",
            &["--log-format", "xml"],
            &[],
            "choose text or json",
        ),
        ("a broken filter", &["--log", "info,=,=x=y"], &[], "log"),
        (
            "a file that is not there",
            &["--config", "missing.toml"],
            &[],
            "missing.toml",
        ),
        (
            "a directory instead of a file",
            &["--config", "directory.toml"],
            &[],
            "is not a file",
        ),
        (
            "an empty file",
            &["--config", "empty.toml"],
            &[],
            "no replicas are listed",
        ),
        (
            "an unknown key",
            &["--config", "unknown.toml"],
            &[],
            "unknown key \"nmae\"",
        ),
        (
            "a file that is cut off",
            &["--config", "broken.toml"],
            &[],
            "line 1",
        ),
        (
            "a key of another type",
            &["--config", "kind.toml"],
            &[],
            "expected a duration",
        ),
        (
            "an unknown profile in a file",
            &["--config", "profile.toml"],
            &[],
            "lan, zone or region",
        ),
        (
            "a list of two in a file",
            &["--config", "two.toml"],
            &[],
            "list 1, 3 or 5",
        ),
        (
            "an unknown profile in the environment",
            &[],
            &[("QUORATE_PROFILE", "fast")],
            "lan, zone or region",
        ),
        (
            "a number in the environment",
            &[],
            &[("QUORATE_DRAIN_MS", "soon")],
            "soon",
        ),
        (
            "a list of two in the environment",
            &[],
            &[("QUORATE_REPLICAS", "a=x,b=y"), ("QUORATE_NAME", "a")],
            "1, 3 or 5",
        ),
        (
            "port zero",
            &["--replicas", "a=127.0.0.1:0/2/3", "--name", "a"],
            &[],
            "three ports",
        ),
    ];
    for (case, arguments, environment, want) in cases {
        // Add a valid replica list, unless the case is about the list.
        let about_the_list = arguments.contains(&"--replicas")
            || environment.iter().any(|(key, _)| *key == "QUORATE_REPLICAS")
            || want.contains("replicas are listed")
            || want.contains("list 1, 3 or 5");
        let more: &[&str] = if about_the_list { &[] } else { &replicas };
        let all = [&["serve"], *arguments, more].concat();
        let output = quorate(directory.path(), &all, environment);
        let line = one_line(case, &output);
        assert!(line.contains(want), "{case}: {line}");
        assert_eq!(output.status.code(), Some(2), "{case}: {line}");
    }
    let left: Vec<_> = std::fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert!(
        !left.contains(&"quorate-data".into()),
        "nothing was made: {left:?}"
    );
    let output = quorate(directory.path(), &["serv"], &[]);
    assert!(one_line("an unknown command", &output).contains("serv"));
    assert_eq!(output.status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unavailable_directories_and_ports_are_reported() {
    let cluster = Running::start(3).await;
    let taken = &cluster.processes()[0];
    let directory = tempfile::tempdir().unwrap();
    let a_file = directory.path().join("file");
    std::fs::write(&a_file, "x").unwrap();
    // The replica opens its own ports, and only root may open those below 1024.
    let ports = quorate_local::free_ports(3).unwrap();
    let (peers, liveness) = (ports[1], ports[2]);
    let list = |client: &str| format!("a={client}/{peers}/{liveness},b=127.0.0.1:4/5/6,c=127.0.0.1:7/8/9");
    let port_taken = list(&taken.client_address());
    let free = list(&format!("127.0.0.1:{}", ports[0]));
    let (file, data) = (
        a_file.display().to_string(),
        taken.data_dir().display().to_string(),
    );
    let below = a_file.join("data").display().to_string();
    let cases = [
        ("a port in use", port_taken.as_str(), "fresh", "in use", 1),
        (
            "a file instead of a directory",
            &free,
            &file,
            "is not a directory",
            1,
        ),
        ("a directory below a file", &free, &below, "director", 1),
        (
            "a directory that cannot be written",
            &free,
            "/proc/quorate-data",
            "/proc/quorate-data",
            1,
        ),
        ("a directory in use", &free, &data, "is in use by", 1),
        ("no directory", &free, "", "--data-dir", 2),
    ];
    for (case, list, data, want, code) in cases {
        let arguments = [
            "serve",
            "--replicas",
            list,
            "--name",
            "a",
            "--data-dir",
            data,
            "--http",
            "off",
            "--log",
            "off",
        ];
        let arguments = [arguments.as_slice(), &["--bind", "127.0.0.1"]].concat();
        let output = quorate(directory.path(), &arguments, &[]);
        let line = one_line(case, &output);
        assert!(line.contains(want), "{case}: {line}");
        assert_eq!(output.status.code(), Some(code), "{case}: {line}");
    }
    cluster.agree().await;
}

/// A replica that starts with another replica's directory must not vote. It must report the error and exit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_directory_of_another_replica_is_rejected() {
    let others = Running::start(3).await;
    let foreign = tempfile::tempdir().unwrap();
    for process in others.processes() {
        process.terminate().unwrap();
        ended(process).await;
        std::fs::rename(process.data_dir(), foreign.path().join(process.name())).unwrap();
    }
    drop(others);

    let cluster = Running::start(3).await;
    let load = cluster.load("strangers").await;
    load.progress(100, LONG).await.unwrap();
    let victim = cluster.followers().await[0];
    victim.kill().unwrap();
    ended(victim).await;
    let own = foreign.path().join("own");
    std::fs::rename(victim.data_dir(), &own).unwrap();
    let other = ["a", "b", "c"]
        .into_iter()
        .find(|name| *name != victim.name())
        .unwrap();

    let assert_rejected = async |case: &str, want: &str| {
        victim.start().unwrap();
        ended(victim).await;
        let tail = victim.log_tail();
        let last = tail.lines().last().unwrap_or_default();
        assert!(
            last.starts_with("quorate: ") && last.contains(want),
            "{case}: {last}"
        );
        assert_eq!(
            victim.state(),
            State::Exited("exit status: 4".to_owned()),
            "{case}: {last}"
        );
    };
    // The directory of another replica.
    std::fs::rename(foreign.path().join(other), victim.data_dir()).unwrap();
    assert_rejected("of another replica", &format!("belongs to replica {other}")).await;
    std::fs::rename(victim.data_dir(), foreign.path().join(other)).unwrap();
    // The directory of the replica with the same name in another cluster.
    std::fs::rename(foreign.path().join(victim.name()), victim.data_dir()).unwrap();
    assert_rejected("of another cluster", "another cluster").await;
    std::fs::remove_dir_all(victim.data_dir()).unwrap();

    load.progress(100, LONG).await.unwrap();
    std::fs::rename(&own, victim.data_dir()).unwrap();
    victim.start().unwrap();
    cluster.ready(LONG).await.unwrap();
    cluster.check_load_without_failures(load).await;
}

/// Corruption that a checksum detects stops only the affected replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_in_the_log_stops_that_replica_alone() {
    let cluster = Running::start(3).await;
    let load = cluster.load("damage").await;
    load.progress(300, LONG).await.unwrap();
    let victim = cluster.followers().await[0];
    victim.terminate().unwrap();
    ended(victim).await;
    let chunks = std::fs::read_dir(victim.data_dir().join("log")).unwrap();
    let chunks = chunks.map(|entry| entry.unwrap().path());
    let chunk = chunks
        .max_by_key(|path| std::fs::metadata(path).unwrap().len())
        .unwrap();
    let good = std::fs::read(&chunk).unwrap();
    let mut damaged = good.clone();
    damaged[good.len() / 2] ^= 1;
    std::fs::write(&chunk, damaged).unwrap();

    victim.start().unwrap();
    ended(victim).await;
    let tail = victim.log_tail();
    let last = tail.lines().last().unwrap_or_default();
    let name = chunk.file_name().unwrap().to_string_lossy().into_owned();
    assert!(last.starts_with("quorate: ") && last.contains(&name), "{last}");
    assert_eq!(
        victim.state(),
        State::Exited("exit status: 1".to_owned()),
        "{last}"
    );
    load.progress(100, LONG).await.unwrap();

    std::fs::write(&chunk, good).unwrap();
    victim.start().unwrap();
    cluster.ready(LONG).await.unwrap();
    cluster.check_load_without_failures(load).await;
}
