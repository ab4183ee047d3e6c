//! Checks the allowed dependencies between the workspace's crates against `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::source::read_crate;

/// Every crate, and the workspace crates that it may depend on outside of tests.
const ALLOWED_DEPS: &[(&str, &[&str])] = &[
    ("quorate-types", &[]),
    ("quorate-host", &[]),
    ("quorate-text-file", &[]),
    ("quorate-tls", &["quorate-host", "quorate-text-file"]),
    ("quorate-format", &["quorate-types"]),
    ("quorate-state", &["quorate-types", "quorate-format"]),
    (
        "quorate-kv",
        &["quorate-types", "quorate-format", "quorate-state"],
    ),
    (
        "quorate-coordinator",
        &["quorate-types", "quorate-format", "quorate-state"],
    ),
    (
        "quorate-machine",
        &[
            "quorate-types",
            "quorate-format",
            "quorate-state",
            "quorate-kv",
            "quorate-coordinator",
        ],
    ),
    (
        "quorate-import",
        &["quorate-types", "quorate-state", "quorate-kv", "quorate-machine"],
    ),
    ("quorate-planner", &["quorate-types", "quorate-coordinator"]),
    (
        "quorate-store",
        &["quorate-types", "quorate-host", "quorate-format"],
    ),
    (
        "quorate-replica",
        &[
            "quorate-import",
            "quorate-types",
            "quorate-host",
            "quorate-format",
            "quorate-store",
            "quorate-state",
            "quorate-kv",
            "quorate-coordinator",
            "quorate-machine",
            "quorate-planner",
        ],
    ),
    ("quorate-api", &["quorate-types"]),
    (
        "quorate-server",
        &[
            "quorate-types",
            "quorate-host",
            "quorate-api",
            "quorate-replica",
            "quorate-state",
            "quorate-kv",
            "quorate-coordinator",
            "quorate-machine",
        ],
    ),
    (
        "quorate-coordinator-api",
        &[
            "quorate-types",
            "quorate-host",
            "quorate-api",
            "quorate-replica",
            "quorate-server",
            "quorate-state",
            "quorate-kv",
            "quorate-coordinator",
            "quorate-machine",
            "quorate-planner",
        ],
    ),
    (
        "quorate-etcd",
        &[
            "quorate-import",
            "quorate-types",
            "quorate-host",
            "quorate-tls",
            "quorate-api",
            "quorate-replica",
            "quorate-state",
            "quorate-kv",
            "quorate-machine",
        ],
    ),
    (
        "quorate-client",
        &[
            "quorate-types",
            "quorate-host",
            "quorate-text-file",
            "quorate-tls",
            "quorate-api",
        ],
    ),
    (
        "quorate-local",
        &["quorate-types", "quorate-tls", "quorate-client"],
    ),
    (
        "quorate-bench",
        &[
            "quorate-types",
            "quorate-host",
            "quorate-api",
            "quorate-tls",
            "quorate-client",
            "quorate-local",
        ],
    ),
    ("quorate-supervisor", &["quorate-client"]),
    ("quorate-workers", &["quorate-host", "quorate-client"]),
    (
        "quorate-bench-etcd",
        &[
            "quorate-types",
            "quorate-host",
            "quorate-api",
            "quorate-bench",
            "quorate-local",
        ],
    ),
    (
        "quorate-config",
        &[
            "quorate-types",
            "quorate-text-file",
            "quorate-tls",
            "quorate-replica",
            "quorate-etcd",
        ],
    ),
    (
        "quorate-process",
        &[
            "quorate-types",
            "quorate-store",
            "quorate-config",
            "quorate-client",
        ],
    ),
    ("quorate-bench-commands", &["quorate", "quorate-local"]),
    ("tickets", &["quorate"]),
    ("tickets-second", &["quorate"]),
    ("scheduler", &["quorate", "quorate-client"]),
    (
        "quorate",
        &[
            "quorate-import",
            "quorate-client",
            "quorate-coordinator",
            "quorate-local",
            "quorate-process",
            "quorate-state",
            "quorate-config",
            "quorate-types",
            "quorate-host",
            "quorate-tls",
            "quorate-store",
            "quorate-replica",
            "quorate-server",
            "quorate-coordinator-api",
            "quorate-etcd",
            "quorate-kv",
            "quorate-machine",
        ],
    ),
    (
        "quorate-proxy",
        &[
            "quorate-host",
            "quorate-types",
            "quorate-tls",
            "quorate-api",
            "quorate-replica",
            "quorate-server",
            "quorate-etcd",
        ],
    ),
    (
        "quorate-kubernetes",
        &[
            "quorate-types",
            "quorate-host",
            "quorate-tls",
            "quorate-api",
            "quorate-client",
            "quorate-config",
            "quorate",
        ],
    ),
    (
        "quorate-cli",
        &[
            "quorate-types",
            "quorate-host",
            "quorate-tls",
            "quorate-client",
            "quorate-config",
            "quorate-import",
            "quorate-process",
            "quorate-kubernetes",
            "quorate-local",
            "quorate-bench",
            "quorate-proxy",
            "quorate-server",
            "quorate-supervisor",
            "quorate-text-file",
            "quorate-workers",
            "quorate",
        ],
    ),
    ("quorate-test-network", &["quorate-host"]),
    ("quorate-wait", &[]),
    // The test crates may depend on any workspace crate.
    ("quorate-testkit", &["*"]),
    ("quorate-fuzz", &["*"]),
    ("quorate-snippets", &["*"]),
    ("quorate-tests", &["*"]),
];

/// The crates with a stable API. What they re-export is part of it.
const STABLE_CRATES: &[&str] = &["quorate", "quorate-client"];
/// Crates that the pure (deterministic, I/O-free) crates must not depend on, even indirectly.
const BANNED_IN_PURE_CRATES: &[&str] = &["tokio", "tonic", "openraft", "sled", "rand", "tracing", "hyper"];
const BANNED_IN_LIBRARY: &[&str] = &["crossterm"];
/// External crates that only the listed workspace crates may depend on directly.
const RESTRICTED_DEPS: &[(&str, &[&str])] = &[
    ("sled", &["quorate-store"]),
    ("raft-log", &[]),
    ("openraft", &["quorate-replica"]),
    ("bincode", &["quorate-format"]),
    (
        "clap",
        &[
            "quorate",
            "quorate-process",
            "scheduler",
            "tickets",
            "tickets-second",
            "quorate-cli",
            "quorate-bench-etcd",
        ],
    ),
    ("encoding_rs", &["quorate-text-file"]),
    ("rustls", &["quorate-tls"]),
    ("ring", &["quorate-etcd", "quorate-tls"]),
    ("tokio-rustls", &["quorate-tls"]),
];

struct Workspace {
    /// The names of each workspace package's normal dependencies, by package name.
    direct_deps: BTreeMap<String, BTreeSet<String>>,
    /// The package name and the root file of each of our libraries and binaries.
    roots: Vec<(String, PathBuf)>,
    /// `names` maps each package id to its name, and `edges` to the ids of its normal dependencies.
    names: BTreeMap<String, String>,
    edges: BTreeMap<String, BTreeSet<String>>,
}

fn host_triple() -> String {
    let output = Command::new("rustc").arg("-vV").output().expect("rustc runs");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let host = stdout.lines().find_map(|line| line.strip_prefix("host: "));
    host.expect("rustc prints its host").to_owned()
}

fn workspace() -> Workspace {
    // Limit the query to this platform: it runs offline, and a new machine has fetched nothing else.
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--locked", "--offline"])
        .args(["--filter-platform", &host_triple()])
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "cargo metadata: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON");
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();

    let members: BTreeSet<String> = list(&metadata["workspace_members"]).iter().map(text).collect();
    let mut direct_deps = BTreeMap::new();
    let mut roots = Vec::new();
    let mut names = BTreeMap::new();
    for package in list(&metadata["packages"]) {
        let (id, name) = (text(&package["id"]), text(&package["name"]));
        if members.contains(&id) {
            let normal = |dependency: &&Value| dependency["kind"].is_null();
            let dependencies = list(&package["dependencies"]);
            let dependencies = dependencies
                .iter()
                .filter(normal)
                .map(|dependency| text(&dependency["name"]));
            direct_deps.insert(name.clone(), dependencies.collect());
            for target in list(&package["targets"]) {
                if target["kind"][0] == "lib" || target["kind"][0] == "bin" {
                    roots.push((name.clone(), text(&target["src_path"]).into()));
                }
            }
        }
        names.insert(id, name);
    }
    let mut edges = BTreeMap::new();
    for node in list(&metadata["resolve"]["nodes"]) {
        let is_normal = |dependency: &&Value| {
            list(&dependency["dep_kinds"])
                .iter()
                .any(|kind| kind["kind"].is_null())
        };
        let dependencies = list(&node["deps"]);
        let dependencies = dependencies
            .iter()
            .filter(is_normal)
            .map(|dependency| text(&dependency["pkg"]));
        edges.insert(text(&node["id"]), dependencies.collect());
    }
    Workspace {
        direct_deps,
        roots,
        names,
        edges,
    }
}

/// The package name and the root file of each library and binary in the workspace.
pub(crate) fn crate_roots() -> Vec<(String, PathBuf)> {
    workspace().roots
}

impl Workspace {
    /// The names of everything that `package` depends on, directly or not.
    fn all_dependencies(&self, package: &str) -> BTreeSet<&str> {
        let mut reached = BTreeSet::new();
        let mut next: Vec<&String> = self
            .names
            .iter()
            .filter(|(_, name)| *name == package)
            .map(|(id, _)| id)
            .collect();
        while let Some(id) = next.pop() {
            for dependency in self.edges.get(id).into_iter().flatten() {
                if reached.insert(dependency) {
                    next.push(dependency);
                }
            }
        }
        reached.into_iter().map(|id| self.names[id].as_str()).collect()
    }
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let workspace = workspace();
    let rules: BTreeMap<&str, &[&str]> = ALLOWED_DEPS.iter().copied().collect();
    for (name, dependencies) in &workspace.direct_deps {
        let allowed = rules
            .get(name.as_str())
            .unwrap_or_else(|| panic!("{name} has no rule in tests/layers/crates.rs"));
        for dependency in dependencies
            .iter()
            .filter(|dependency| workspace.direct_deps.contains_key(*dependency))
        {
            let is_allowed = allowed.contains(&"*") || allowed.contains(&dependency.as_str());
            assert!(is_allowed, "{name} must not depend on {dependency}");
        }
    }
    for (name, _) in ALLOWED_DEPS {
        assert!(
            workspace.direct_deps.contains_key(*name),
            "the rule for {name} is about a crate that does not exist"
        );
    }
}

/// A re-export hands a crate's items to everything that depends on the re-exporting crate.
#[test]
fn no_re_export_gets_around_the_rules() {
    let workspace = workspace();
    let mut found = BTreeSet::new();
    for (name, root) in &workspace.roots {
        if STABLE_CRATES.contains(&name.as_str()) {
            continue;
        }
        let modules = read_crate(root);
        let exports = modules.values().flat_map(|module| {
            let origin =
                |path: &Vec<String>| module.bindings.get(&path[0]).unwrap_or(path)[0].replace('_', "-");
            module.exports.iter().map(origin)
        });
        for origin in exports.filter(|origin| workspace.direct_deps[name].contains(origin)) {
            let restricted = RESTRICTED_DEPS.iter().find(|(external, _)| *external == origin);
            for (user, allowed) in ALLOWED_DEPS
                .iter()
                .filter(|(_, allowed)| allowed.contains(&name.as_str()))
            {
                let forbidden = match restricted {
                    Some((_, users)) => !users.contains(user),
                    None => {
                        workspace.direct_deps.contains_key(&origin) && !allowed.contains(&origin.as_str())
                    }
                };
                if forbidden {
                    found.insert(format!("{name} re-exports {origin} to {user}"));
                }
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn machine_and_planner_are_pure_and_the_library_has_no_command_line() {
    let workspace = workspace();
    for (package, banned_crates) in [
        ("quorate-state", BANNED_IN_PURE_CRATES),
        ("quorate-kv", BANNED_IN_PURE_CRATES),
        ("quorate-coordinator", BANNED_IN_PURE_CRATES),
        ("quorate-machine", BANNED_IN_PURE_CRATES),
        ("quorate-planner", BANNED_IN_PURE_CRATES),
        ("quorate", BANNED_IN_LIBRARY),
    ] {
        let reached = workspace.all_dependencies(package);
        for banned in banned_crates {
            assert!(!reached.contains(banned), "{package} depends on {banned}");
        }
    }
}

#[test]
fn restricted_dependencies_are_used_only_by_the_listed_crates() {
    let workspace = workspace();
    for (dependency, allowed_users) in RESTRICTED_DEPS {
        for (name, dependencies) in &workspace.direct_deps {
            let is_used = dependencies.contains(*dependency);
            assert!(
                !is_used || allowed_users.contains(&name.as_str()),
                "{name} depends on {dependency}; only {allowed_users:?} may"
            );
        }
    }
}
