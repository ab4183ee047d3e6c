//! Which top-level module of a crate may import which.

use std::path::{Path, PathBuf};

use crate::imports::ImportGraph;

/// Source directories under `crates/`, each with its top-level modules from the lowest to the highest. A
/// module may import only those listed before it.
#[rustfmt::skip]
const MODULE_ORDER: &[(&str, &[&str])] = &[
    ("client/src", &[
        // Connections.
        "error", "status_text", "credentials", "login", "transport", "topology",
        // Calls and retries.
        "call", "write_request", "request_ids", "core", "handle", "pages", "range_batcher", "methods",
        // Services.
        "root", "stale", "data", "query", "indexes", "workers", "cluster", "snapshots", "ids", "timestamps",
        "writes", "watch", "catalog", "assignments", "session", "roles",
        // Entry points.
        "client", "builder", "worker",
    ]),
    ("planner/src", &[
        // The data of a run.
        "limits", "profile", "backoff", "state", "workers", "replica_split", "context", "selection",
        // The rules.
        "maintenance", "placement", "resource_groups", "drain", "misplaced", "balance",
        "explain",
    ]),
    ("proxy/src", &[
        "limits", "metrics", "budget", "grpc",
        // The replicas.
        "connection", "selector", "replicas", "request_ids", "caller", "upstream", "call", "tokens", "duplex",
        // The services.
        "leases", "fence", "client", "responder", "watches", "watch", "keep_alive", "contest", "observe", "gateway",
        "routes", "server",
    ]),
    ("replica/src", &["base", "state", "consensus", "requests", "services", "backup", "recover", "replica"]),
    ("replica/src/base", &[
        "profile", "config", "fault", "tasks", "leadership", "unavailable", "decided", "metrics",
    ]),
    ("replica/src/state", &["quota", "applied", "digests", "watch"]),
    ("replica/src/consensus", &[
        "term", "raft", "transport", "liveness", "failover", "membership", "divergence", "leader_tracker",
        "handle", "copies", "inbound", "start",
    ]),
    ("replica/src/requests", &[
        "admission", "batcher", "messages", "routing", "proposer", "read_index", "forward",
    ]),
    ("replica/src/replica", &[
        "group", "formation", "peer_server", "shared", "assemble", "start", "handle", "auth", "backups", "status",
        "reports",
    ]),
];

/// Returns every upward import, cycle, unlisted module and listed module that does not exist.
fn violations(source_dir: &Path, order: &[&str]) -> Vec<String> {
    let graph = ImportGraph::read(source_dir);
    let rank = |module: &str| order.iter().position(|listed| *listed == module);
    let unlisted = graph.modules.iter().filter(|module| rank(module).is_none());
    let mut found: Vec<_> = unlisted.map(|module| format!("{module} is not listed")).collect();
    let missing = order.iter().filter(|module| !graph.modules.contains(**module));
    found.extend(missing.map(|module| format!("{module} is listed but does not exist")));
    for ((importer, imported), example) in &graph.edges {
        // The crate root and unlisted modules count as the highest.
        if rank(imported).unwrap_or(usize::MAX) >= rank(importer).unwrap_or(usize::MAX) {
            found.push(match graph.chain(imported, importer) {
                Some(chain) => format!("cycle {importer} -> {}: {example}", chain.join(" -> ")),
                None => format!("{importer} imports upward from {imported}: {example}"),
            });
        }
    }
    found
}

#[test]
fn modules_import_only_lower_modules() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
    let mut found = Vec::new();
    for (source_dir, order) in MODULE_ORDER {
        let violations = violations(&crates.join(source_dir), order);
        found.extend(violations.iter().map(|line| format!("{source_dir}: {line}")));
    }
    assert!(found.is_empty(), "see MODULE_ORDER:\n{}", found.join("\n"));
}

/// The Rust files in `directory` and below it that use openraft.
fn users_of_openraft(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(users_of_openraft(&path));
        } else {
            let text = std::fs::read_to_string(&path).expect("a text file");
            if text.contains("openraft::") || text.contains("openraft_rt::") {
                found.push(path);
            }
        }
    }
    found
}

#[test]
fn only_the_consensus_layer_uses_openraft() {
    let source_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/replica/src");
    let (inside, outside): (Vec<_>, Vec<_>) = users_of_openraft(&source_dir)
        .into_iter()
        .partition(|file| file.starts_with(source_dir.join("consensus")));
    assert!(!inside.is_empty() && outside.is_empty(), "{outside:?}");
}

#[test]
fn a_cycle_inside_a_module_is_found() {
    let directory = tempfile::tempdir().expect("a directory");
    let layer = directory.path().join("layer");
    std::fs::create_dir(&layer).expect("a directory");
    for (file, text) in [
        ("mod.rs", "mod low; mod high;"),
        ("low.rs", "use crate::layer::high::Top;"),
        ("high.rs", "use super::low::Bottom; use crate::other::Outside;"),
    ] {
        std::fs::write(layer.join(file), text).expect("a file");
    }
    assert_eq!(
        violations(&layer, &["low", "high"]),
        ["cycle low -> high -> low: low.rs uses crate::high"]
    );
}

/// Checks a crate of three modules, in which `high` imports `middle`, after replacing one of its files.
fn check_example(file: &str, text: &str, order: &[&str]) -> Vec<String> {
    let root = "mod low; mod middle; pub mod high; pub struct InRoot; pub use other::External;
                pub use self::high::{Top, inner::{Deep as Renamed}}; #[cfg(test)] mod fixture;";
    let files = [
        ("lib.rs", root),
        ("low/mod.rs", "mod nested;"),
        ("low/nested.rs", ""),
        ("middle.rs", "use crate::low::Bottom;"),
        ("high.rs", "use crate::middle::Middle;"),
        (file, text),
    ];
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(directory.path().join("low")).expect("a directory");
    for (file, text) in files {
        std::fs::write(directory.path().join(file), text).expect("a file");
    }
    violations(directory.path(), order)
}

const EXAMPLE_ORDER: &[&str] = &["low", "middle", "high"];

#[test]
fn a_cycle_is_found_however_the_import_is_written() {
    for (text, name) in [
        ("use crate::high::Top;", "high"),
        ("use crate::{low::Bottom, high::{self, Top}};", "high"),
        ("use super::super::high;", "high"),
        ("use super::{super::high::*};", "high"),
        ("mod inline { use super::super::super::high; }", "high"),
        ("fn f() { println!(\"{}\", crate::high::f::<u8>()); }", "high"),
        ("macro_rules! m { () => { $crate::high::f() } }", "high"),
        ("#[cfg(test)] mod tests {} use crate::high;", "high"),
        ("pub(crate) struct S(pub(super) crate::Top);", "Top"),
        ("use crate::Renamed as Again;", "Renamed"),
    ] {
        let expected = format!("cycle low -> high -> middle -> low: low/nested.rs uses crate::{name}");
        let found = check_example("low/nested.rs", text, EXAMPLE_ORDER);
        assert_eq!(found, [expected], "{text}");
    }
}

#[test]
fn an_upward_import_is_found_without_a_cycle() {
    assert_eq!(
        check_example("low/nested.rs", "", &["low", "high", "middle"]),
        ["high imports upward from middle: high.rs uses crate::middle"]
    );
    for (text, name) in [
        ("use crate::InRoot;", "InRoot"),
        ("use super::*;", "*"),
        ("use crate as root;", "self"),
    ] {
        let expected = format!("middle imports upward from the crate root: middle.rs uses crate::{name}");
        assert_eq!(check_example("middle.rs", text, EXAMPLE_ORDER), [expected]);
    }
}

#[test]
fn the_list_must_match_the_modules() {
    assert_eq!(
        check_example("low/nested.rs", "", &["low", "middle", "gone"]),
        ["high is not listed", "gone is listed but does not exist"]
    );
}

#[test]
fn tests_comments_and_other_crates_are_not_imports() {
    let text = "/// See [`crate::high`].
                pub(crate) const S: &str = \"crate::high\";
                use crate::External;
                use super::high;
                #[cfg(test)] #[path = \"absent.rs\"] mod tests;
                #[cfg(test)] fn f() { crate::high::f() }";
    let found = check_example("low/nested.rs", text, EXAMPLE_ORDER);
    assert!(found.is_empty(), "{found:?}");
}
