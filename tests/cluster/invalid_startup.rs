//! On invalid input, `quorate serve` prints one clear error line, exits with a code, and changes nothing.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::support::{
    LONG_TIMEOUT, QUORATE_BIN, TestCluster, assert_exit_code, kill, terminate, wait_for_exit,
};

const REPLICAS: &str = "a=127.0.0.1:1/2/3,b=127.0.0.1:4/5/6,c=127.0.0.1:7/8/9";

fn quorate(directory: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut child = Command::new(QUORATE_BIN)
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
    let started = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if started.elapsed() > LONG_TIMEOUT {
            child.kill().unwrap();
            panic!("{arguments:?} does not exit");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    child.wait_with_output().unwrap()
}

fn single_stderr_line(case: &str, output: &Output) -> String {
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
    let replicas = ["--replicas", REPLICAS, "--name", "a"];
    // Each case is an input, and a part of the error that it must cause.
    let flags: &[(&[&str], &str)] = &[
        (&["--name", "a"], "no replicas are listed"),
        (&["--replica", REPLICAS], "--replica"),
        (&["--name"], "--name"),
        (&["a"], "a"),
        (&["--drain-ms", "soon"], "soon"),
        (&["--drain-ms", "-1"], "-1"),
        (&["--drain-ms", "99999999999999999999"], "99999999999999999999"),
        (&["--drain-ms", "999999999999"], "--drain-ms"),
        (&["--replicas", "", "--name", "a"], "the list is empty"),
        (&["--replicas", "a=x,b=y", "--name", "a"], "list 1, 3 or 5"),
        (
            &["--replicas", "a=x,b=y,c=z,d=w", "--name", "a"],
            "list 1, 3 or 5",
        ),
        (&["--replicas", "a=x,a=y,b=z", "--name", "a"], "listed twice"),
        (&["--replicas", "a=x,b=x,c=z", "--name", "a"], "listed twice"),
        (&["--replicas", "a=x:1,b=y,c=z", "--name", "a"], "three ports"),
        (&["--replicas", REPLICAS, "--name", "z"], "not in the list"),
        (&["--replicas", REPLICAS, "--name", ""], "name is empty"),
        (&["--replicas", REPLICAS, "--name", &long], "100000 bytes"),
        (&["--replicas", &long_name, "--name", "a"], "100000 bytes"),
        (&["--replicas", REPLICAS, "--name", "a b"], "' '"),
        (&["--replicas", "a=x", "--name", "a"], "`quorate secret create "),
        (&["--bind", "0.0.0.0"], "`quorate secret create "),
        (
            &["--secret-file", "missing"],
            "secret file missing cannot be read",
        ),
        (&["--secret-file", "empty.toml"], "is empty"),
        (&["--profile", "fast"], "lan, zone or region"),
        (&["--profile", ""], "lan, zone or region"),
        (&["--log-format", "xml"], "choose text or json"),
        (&["--log", "info,=,=x=y"], "log"),
        (&["--config", "missing.toml"], "missing.toml"),
        (&["--config", "directory.toml"], "is not a file"),
        (&["--config", "empty.toml"], "no replicas are listed"),
        (&["--config", "unknown.toml"], "unknown key \"nmae\""),
        (&["--config", "broken.toml"], "line 1"),
        (&["--config", "kind.toml"], "expected a duration"),
        (&["--config", "profile.toml"], "lan, zone or region"),
        (&["--config", "two.toml"], "list 1, 3 or 5"),
        (&["--replicas", "a=127.0.0.1:0/2/3", "--name", "a"], "three ports"),
    ];
    let variables: &[(&[(&str, &str)], &str)] = &[
        (&[("QUORATE_PROFILE", "fast")], "lan, zone or region"),
        (&[("QUORATE_SECRET", "short")], "fewer than 32 characters"),
        (&[("QUORATE_DRAIN_MS", "soon")], "soon"),
        (
            &[("QUORATE_REPLICAS", "a=x,b=y"), ("QUORATE_NAME", "a")],
            "1, 3 or 5",
        ),
    ];
    let flags = flags.iter().map(|(flags, want)| (*flags, &[][..], want));
    let variables = variables.iter().map(|(set, want)| (&[][..], *set, want));
    for (arguments, environment, want) in flags.chain(variables) {
        let case = format!("{arguments:?} {environment:?}");
        let case = &case[..case.len().min(200)];
        // Add a valid replica list, unless the case is about the list.
        let about_the_list = arguments.contains(&"--replicas")
            || environment.iter().any(|(key, _)| *key == "QUORATE_REPLICAS")
            || want.contains("replicas are listed")
            || want.contains("list 1, 3 or 5");
        let more: &[&str] = if about_the_list { &[] } else { &replicas };
        let all = [&["serve"], arguments, more].concat();
        let output = quorate(directory.path(), &all, environment);
        let line = single_stderr_line(case, &output);
        assert!(line.contains(want), "{case}: {line}");
        assert_eq!(output.status.code(), Some(2), "{case}: {line}");
    }
    assert!(!directory.path().join("quorate-data").exists());
    let output = quorate(directory.path(), &["serv"], &[]);
    assert!(single_stderr_line("an unknown command", &output).contains("serv"));
    assert_eq!(output.status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unavailable_directories_and_ports_are_reported() {
    let cluster = TestCluster::start(3).await;
    let running = &cluster.processes()[0];
    let directory = tempfile::tempdir().unwrap();
    let a_file = directory.path().join("file");
    std::fs::write(&a_file, "x").unwrap();
    // Replica `a` binds its ports, so they must be free and unprivileged. `b` and `c` are never started.
    let ports = quorate_local::free_ports(3).unwrap();
    let (peers, liveness) = (ports[1], ports[2]);
    let list = |client: &str| format!("a={client}/{peers}/{liveness},b=127.0.0.1:4/5/6,c=127.0.0.1:7/8/9");
    let port_taken = list(&running.client_address());
    let free = list(&format!("127.0.0.1:{}", ports[0]));
    let (file, data) = (
        a_file.display().to_string(),
        running.data_dir().display().to_string(),
    );
    let below_file = a_file.join("data").display().to_string();
    let cases = [
        ("a port in use", port_taken.as_str(), "fresh", "in use", 1),
        (
            "a file instead of a directory",
            &free,
            &file,
            "is not a directory",
            1,
        ),
        ("a directory below a file", &free, &below_file, "director", 1),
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
        let serve = ["serve", "--replicas", list, "--name", "a", "--data-dir", data];
        let local = ["--http", "off", "--log", "off", "--bind", "127.0.0.1"];
        let arguments = [&serve[..], &local].concat();
        let output = quorate(directory.path(), &arguments, &[]);
        let line = single_stderr_line(case, &output);
        assert!(line.contains(want), "{case}: {line}");
        assert_eq!(output.status.code(), Some(code), "{case}: {line}");
    }
    let unset = [
        "serve",
        "--replicas",
        &free,
        "--name",
        "a",
        "--http",
        "off",
        "--log",
        "off",
        "--bind",
        "127.0.0.1",
    ];
    let output = quorate(directory.path(), &unset, &[]);
    assert!(single_stderr_line("unset", &output).contains("--data-dir"));
    assert_eq!(output.status.code(), Some(2));
    assert!(!directory.path().join("quorate-data").exists());
    cluster.assert_converged().await;
}

/// A replica that starts with another replica's directory must not vote. It must report the error and exit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_directory_of_another_replica_is_rejected() {
    let others = TestCluster::start(3).await;
    let foreign = tempfile::tempdir().unwrap();
    for process in others.processes() {
        terminate(process).await;
        std::fs::rename(process.data_dir(), foreign.path().join(process.name())).unwrap();
    }
    drop(others);

    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("foreign").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    let victim = cluster.followers().await[0];
    kill(victim).await;
    let own_data = foreign.path().join("own");
    std::fs::rename(victim.data_dir(), &own_data).unwrap();
    let other = ["a", "b", "c"]
        .into_iter()
        .find(|name| *name != victim.name())
        .unwrap();

    let assert_rejected = async |case: &str, want: &str| {
        victim.start().unwrap();
        wait_for_exit(victim).await;
        let tail = victim.log_tail();
        let last = tail.lines().last().unwrap_or_default();
        assert!(
            last.starts_with("quorate: ") && last.contains(want),
            "{case}: {last}"
        );
        assert_exit_code(victim, 4);
    };
    std::fs::rename(foreign.path().join(other), victim.data_dir()).unwrap();
    assert_rejected("another replica's data", &format!("belongs to replica {other}")).await;
    std::fs::rename(victim.data_dir(), foreign.path().join(other)).unwrap();
    // The directory of the replica with the same name in another cluster.
    std::fs::rename(foreign.path().join(victim.name()), victim.data_dir()).unwrap();
    assert_rejected("another cluster's data", "another cluster").await;
    std::fs::remove_dir_all(victim.data_dir()).unwrap();

    load.progress(100, LONG_TIMEOUT).await.unwrap();
    std::fs::rename(&own_data, victim.data_dir()).unwrap();
    cluster.restart(victim).await;
    cluster.check_workload_without_failures(load).await;
}
