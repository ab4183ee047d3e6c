//! Checks that feature levels stay in the state, which replays old logs, and in the replica, which raises the
//! level and refuses commands above it. No other crate may serve differently at an older level.

use std::fs;
use std::path::Path;

use crate::source::read_crate;

const ALLOWED: [&str; 5] = ["state", "kv", "coordinator", "machine", "replica"];
/// It reads from the level which release has written the data, before the replica starts.
const START_CHECK: &str = "quorate/src/lockout.rs";

#[test]
fn only_the_state_and_the_replica_name_feature_levels() {
    let mut users = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates")).expect("the crates") {
        let directory = entry.expect("a crate").path();
        let root = directory.join("src/lib.rs");
        if !root.is_file() {
            continue;
        }
        let is_allowed = ALLOWED.iter().any(|name| directory.ends_with(name));
        for module in read_crate(&root).into_values() {
            let names_a_level = |path: &Vec<String>| path.iter().take(2).eq(["quorate_state", "feature"]);
            if module.paths.iter().any(names_a_level) {
                users.push((is_allowed, module.file));
            }
        }
    }
    assert!(!users.is_empty(), "the scan has found no use at all");
    users.retain(|(is_allowed, file)| !is_allowed && !file.ends_with(START_CHECK));
    assert!(users.is_empty(), "{users:#?}");
}
