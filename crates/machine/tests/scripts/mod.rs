//! Golden scripts: runs commands, and compares their results and events with the script file.
//!
//! A script (`scripts/**/*.script`) is a transcript. A line that starts with `> ` is a command, and `#`
//! starts a comment. The other lines up to the next command are its expected output. `REWRITE_SCRIPTS=1 cargo
//! test -p quorate-machine --test machine scripts` records the current output. Review the diff before you
//! commit it.
//!
//! A command is a name, positional arguments and `key=value` arguments. It may be prefixed with `at <ms>`
//! (the proposer's clock) and `as <client>#<sequence>/<floor>` (a request id, where the floor is the lowest
//! sequence number still awaited). `run.rs` lists the commands.

#![allow(clippy::disallowed_methods)]

mod parse;
mod run;
mod show;

use std::fs;
use std::path::{Path, PathBuf};

use parse::ScriptLine;
use run::Runner;

fn find_scripts(dir: &Path, found: &mut Vec<PathBuf>) {
    let mut entries: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            find_scripts(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "script") {
            found.push(path);
        }
    }
}

/// Returns the script with the machine's current output.
fn run_script(script: &str) -> String {
    let mut runner = Runner::new();
    let mut out = String::new();
    for line in script.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            out.push_str(line);
            out.push('\n');
            for output in runner.run(&ScriptLine::parse(command)) {
                out.push_str(output.trim_end());
                out.push('\n');
            }
        } else if line.is_empty() || line.starts_with('#') {
            out.push_str(line);
            out.push('\n');
        }
    }
    out
}

#[test]
fn scripts_match_their_recorded_output() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
    let mut found = Vec::new();
    find_scripts(&root, &mut found);
    assert!(found.len() >= 8, "{} scripts in {}", found.len(), root.display());
    let rewrite = std::env::var_os("REWRITE_SCRIPTS").is_some();
    let mut mismatches = Vec::new();
    for path in found {
        let script = fs::read_to_string(&path).unwrap();
        let actual_script = run_script(&script);
        if rewrite {
            fs::write(&path, actual_script).unwrap();
        } else if actual_script != script {
            let differs = |(actual, expected): &(&str, &str)| actual != expected;
            let first = actual_script.lines().zip(script.lines()).find(differs);
            mismatches.push(format!(
                "{}: the first difference, as (actual, expected), is {first:?}",
                path.display()
            ));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
