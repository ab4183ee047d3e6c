//! Checks that `cargo test --workspace` can reuse everything that `cargo dev` has compiled.

use std::collections::BTreeSet;
use std::process::Command;

/// Each package of a build, with its features.
fn packages(selection: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--locked",
            "--offline",
            "--prefix=none",
            "--format={p} {f}",
        ])
        .args(selection.split(' '))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn the_tests_turn_on_no_feature_that_the_local_cluster_is_built_without() {
    // Build scripts and macros get features of their own, so the second pass leaves them out.
    for edges in ["normal,build", "normal,no-proc-macro"] {
        let tests = packages(&format!("--workspace --edges=dev,{edges}"));
        let dev = packages(&format!(
            "-p quorate-cli --features same-as-tests --edges={edges}"
        ));
        let rebuilt: Vec<_> = dev.difference(&tests).collect();
        assert!(
            rebuilt.is_empty(),
            "add the tests' features of these to `same-as-tests` in crates/cli/Cargo.toml: {rebuilt:#?}"
        );
    }
}
