//! Runs the example programs that embed Quorate, as a user would.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::cluster::LONG_TIMEOUT;

/// The path of an example's executable, which Cargo builds before it runs the tests.
fn example(name: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let mut paths = test.ancestors().map(|above| above.join("examples").join(name));
    let path = paths.find(|path| path.is_file());
    path.unwrap_or_else(|| panic!("{name} is not built; `cargo test -p quorate` builds it"))
}

struct Example {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Example {
    fn start(name: &str, arguments: &[&str], directory: &Path) -> Self {
        let mut child = Command::new(example(name))
            .args(arguments)
            .env("TMPDIR", directory)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    async fn wait_for_line(&mut self, part: &str) -> String {
        let mut seen = Vec::new();
        let found = async {
            while let Some(line) = self.lines.next_line().await.unwrap() {
                if line.contains(part) {
                    return line;
                }
                seen.push(line);
            }
            panic!("the program ended without printing {part:?}; it printed {seen:#?}");
        };
        timeout(LONG_TIMEOUT, found)
            .await
            .expect("the line is printed in time")
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id().unwrap()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    async fn exit_code(&mut self) -> Option<i32> {
        timeout(LONG_TIMEOUT, self.child.wait())
            .await
            .unwrap()
            .unwrap()
            .code()
    }
}

fn fencing_token(line: &str) -> u64 {
    let number = line.split("fencing token ").nth(1).unwrap();
    number.split(',').next().unwrap().parse().unwrap()
}

/// Waits until one of the programs leads, and returns the line that it prints.
async fn next_leader(programs: &mut [Example]) -> String {
    let lines = programs
        .iter_mut()
        .map(|program| Box::pin(program.wait_for_line("fencing token")));
    futures_util::future::select_all(lines).await.0
}

#[tokio::test]
async fn the_three_in_one_example_moves_the_leaders_task_to_the_next_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut program = Example::start("three_in_one", &[], directory.path());
    program.wait_for_line("the cluster is ready").await;
    let first = program.wait_for_line("fencing token").await;
    program.wait_for_line("stopping ").await;
    let second = program.wait_for_line("fencing token").await;
    assert!(
        fencing_token(&second) > fencing_token(&first),
        "{first}, then {second}"
    );
    assert_ne!(first.split(' ').next(), second.split(' ').next());
    assert_eq!(program.exit_code().await, Some(0));
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        0,
        "nothing is left behind"
    );
}

#[tokio::test]
async fn the_one_per_process_example_survives_the_death_of_its_leader() {
    let directory = tempfile::tempdir().unwrap();
    let start = |number| Example::start("one_per_process", &[number], directory.path());
    let mut programs = vec![start("0"), start("1"), start("2")];
    // Wait until every program has installed its SIGINT handler; a leader can be elected before that.
    for program in &mut programs {
        program.wait_for_line("is the leader of term").await;
    }
    let line = next_leader(&mut programs).await;
    let leader = usize::from(line.as_bytes()["process-".len()] - b'0');
    let mut dead = programs.remove(leader);
    dead.signal(Signal::KILL);
    assert_eq!(dead.exit_code().await, None);
    let next = next_leader(&mut programs).await;
    assert!(fencing_token(&next) > fencing_token(&line), "{line}, then {next}");
    for program in &mut programs {
        program.signal(Signal::INT);
        assert_eq!(program.exit_code().await, Some(0));
    }
}

#[tokio::test]
async fn the_sharded_cache_example_fails_no_call_and_loses_no_write() {
    let directory = tempfile::tempdir().unwrap();
    let mut program = Example::start("sharded_cache", &[], directory.path());
    program.wait_for_line("kill -9 of a worker: all").await;
    program.wait_for_line("rolling restart: all").await;
    assert_eq!(program.exit_code().await, Some(0));
}
