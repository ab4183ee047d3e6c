//! No crate has an import cycle, the layers of `replica` import only downward, and pools do not use the vector
//! database.

use std::path::{Path, PathBuf};

use crate::crates::crate_roots;
use crate::imports::{PARENT, import_graphs, imports};

/// The top-level modules of `replica`, from the lowest to the highest.
#[rustfmt::skip]
const REPLICA_LAYERS: &[&str] =
    &["base", "state", "consensus", "requests", "services", "backup", "recover", "replica"];

/// Returns every import that is part of a cycle, at any depth of the module tree.
fn cycles(root: &Path) -> Vec<String> {
    let graphs = import_graphs(root);
    graphs.values().flat_map(|graph| graph.cycles()).collect()
}

/// Returns every upward import between top-level modules, and every difference between them and `layers`.
fn layer_violations(root: &Path, layers: &[&str]) -> Vec<String> {
    let graph = &import_graphs(root)[&Vec::new()];
    let rank = |module: &str| layers.iter().chain([&PARENT]).position(|layer| *layer == module);
    let unlisted = graph.names.iter().filter(|module| rank(module).is_none());
    let mut found: Vec<_> = unlisted.map(|module| format!("{module} is not listed")).collect();
    let missing = layers.iter().filter(|layer| !graph.names.contains(**layer));
    found.extend(missing.map(|layer| format!("{layer} is listed but does not exist")));
    for ((importer, imported), example) in &graph.edges {
        if rank(importer).is_some_and(|own| rank(imported) > Some(own)) {
            found.push(format!("{importer} imports upward from {imported}: {example}"));
        }
    }
    found
}

#[test]
fn no_crate_has_an_import_cycle() {
    let mut found = Vec::new();
    for (name, root) in crate_roots() {
        found.extend(cycles(&root).iter().map(|cycle| format!("{name}: {cycle}")));
    }
    assert!(found.is_empty(), "import cycles:\n{}", found.join("\n"));
}

#[test]
fn the_layers_of_replica_import_only_downward() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/replica/src/lib.rs");
    let found = layer_violations(&root, REPLICA_LAYERS);
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Returns every import from a `vector` module by a module of pools, at any depth of the module tree.
fn pool_imports_of_vector(root: &Path) -> Vec<String> {
    let serves_pools =
        |name: &String| name.starts_with("pool") || ["work", "routes", "copies", "policy"].contains(&&**name);
    imports(root)
        .into_iter()
        .filter(|(importer, ..)| importer.iter().any(serves_pools))
        .filter(|(_, imported, _)| imported.iter().any(|name| name == "vector"))
        .map(|(importer, _, path)| format!("{} uses {path}", importer.join("::")))
        .collect()
}

#[test]
fn pools_do_not_import_the_vector_database() {
    for (name, root) in crate_roots() {
        let found = pool_imports_of_vector(&root);
        assert!(found.is_empty(), "{name}: {found:#?}");
    }
    let through_a_re_export = [
        ("low/mod.rs", "mod pools; mod vector; pub use vector::Segment;"),
        ("low/pools.rs", "use super::Segment;"),
        ("low/vector.rs", ""),
    ];
    assert_eq!(
        check_example(&through_a_re_export, pool_imports_of_vector),
        ["low::pools uses super::Segment"]
    );
}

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

/// Checks a crate in which `high` imports `middle` and `middle` imports `low`, after replacing some files.
fn check_example(replaced: &[(&str, &str)], check: impl Fn(&Path) -> Vec<String>) -> Vec<String> {
    let root = "mod low; mod middle; pub mod high; pub struct InRoot; pub use other::External;
                pub use self::high::{Top, inner::{Deep as Renamed}}; #[cfg(test)] mod fixture;";
    let files = [
        ("lib.rs", root),
        ("low/mod.rs", "mod nested; mod beside;"),
        ("low/nested.rs", ""),
        ("low/beside.rs", ""),
        ("middle.rs", "use crate::low::Bottom;"),
        ("high.rs", "use crate::middle::Middle;"),
    ];
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(directory.path().join("low")).expect("a directory");
    for (file, text) in files.iter().chain(replaced) {
        std::fs::write(directory.path().join(file), text).expect("a file");
    }
    check(&directory.path().join("lib.rs"))
}

#[test]
fn a_cycle_is_found_however_the_import_is_written() {
    for text in [
        "use crate::high::Top;",
        "use crate::{low::Bottom, high::{self, Top}};",
        "use super::super::high;",
        "use super::{super::high::*};",
        "mod inline { use super::super::super::high; }",
        "fn f() { println!(\"{}\", crate::high::f::<u8>()); }",
        "macro_rules! m { () => { $crate::high::f() } }",
        "#[cfg(test)] mod tests {} use crate::high;",
        "pub(crate) struct S(pub(super) crate::Top);",
        "use crate::Renamed as Again;",
    ] {
        let found = check_example(&[("low/nested.rs", text)], cycles);
        let expected = "low -> high -> middle -> low: low/nested.rs uses ";
        assert!(
            found.iter().any(|line| line.starts_with(expected)),
            "{text}: {found:?}"
        );
    }
}

#[test]
fn a_cycle_inside_a_module_is_found() {
    let siblings = [
        ("low/nested.rs", "use crate::low::beside::Beside;"),
        ("low/beside.rs", "use super::nested::Nested;"),
    ];
    assert_eq!(
        check_example(&siblings, cycles),
        [
            "beside -> nested -> beside: low/beside.rs uses super::nested::Nested",
            "nested -> beside -> nested: low/nested.rs uses crate::low::beside::Beside",
        ]
    );
    let parent_and_child = [
        ("low/mod.rs", "mod nested; fn f() { nested::g() }"),
        ("low/nested.rs", "use super::f;"),
    ];
    assert_eq!(
        check_example(&parent_and_child, cycles),
        [
            "nested -> self -> nested: low/nested.rs uses super::f",
            "self -> nested -> self: low/mod.rs uses nested::g",
        ]
    );
}

#[test]
fn an_upward_import_is_found_without_a_cycle() {
    assert_eq!(
        check_example(&[], |root| layer_violations(root, &["low", "high", "middle"])),
        ["high imports upward from middle: high.rs uses crate::middle::Middle"]
    );
    assert_eq!(
        check_example(&[], |root| layer_violations(root, &["low", "middle", "gone"])),
        ["high is not listed", "gone is listed but does not exist"]
    );
}

#[test]
fn tests_comments_and_other_crates_are_not_imports() {
    let text = "/// See [`crate::high`].
                pub(crate) const S: &str = \"crate::high\";
                use crate::External;
                use high::Top;
                #[cfg(test)] #[path = \"absent.rs\"] mod tests;
                #[cfg(test)] fn f() { crate::high::f() }";
    let found = check_example(&[("low/nested.rs", text)], cycles);
    assert!(found.is_empty(), "{found:?}");
}
