//! A crate may read only files below its own directory at build time, because `cargo package` includes no
//! others. A file from elsewhere must be symlinked into the crate. The `install` stage of tests/full builds
//! the real packages.

use std::fs;
use std::path::{Component, Path, PathBuf};

/// The string literals in `source` that name a file outside the crate. `file` is relative to the crate's
/// directory.
fn outside_paths(file: &Path, source: &str) -> Vec<String> {
    let directory = file.parent().expect("a file has a directory");
    let mut starts: Vec<usize> = ["include!(", "include_str!(", "include_bytes!(", "#[path"]
        .iter()
        .flat_map(|marker| source.match_indices(marker).map(|(start, _)| start))
        .collect();
    // A build script runs in the crate's directory and may open any path that it names.
    if file == Path::new("build.rs") {
        starts.extend(source.match_indices("\"..").map(|(start, _)| start));
    }
    let mut paths = Vec::new();
    for start in starts {
        let mut literals = source[start..].split('"').skip(1).step_by(2);
        let (base, path) = match literals.next() {
            Some("CARGO_MANIFEST_DIR") => (
                Path::new(""),
                literals.next().map(|path| path.trim_start_matches('/')),
            ),
            path => (directory, path),
        };
        paths.extend(
            path.filter(|path| is_outside(&base.join(path)))
                .map(str::to_owned),
        );
    }
    paths
}

fn is_outside(path: &Path) -> bool {
    let depth = path
        .components()
        .try_fold(0_usize, |depth, component| match component {
            Component::Normal(_) => Some(depth + 1),
            Component::CurDir => Some(depth),
            Component::ParentDir => depth.checked_sub(1),
            Component::RootDir | Component::Prefix(_) => None,
        });
    depth.is_none()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory");
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

pub(crate) fn rust_files(path: PathBuf) -> Vec<PathBuf> {
    if path.is_dir() {
        entries(&path).into_iter().flat_map(rust_files).collect()
    } else if path.is_file() && path.extension().is_some_and(|extension| extension == "rs") {
        vec![path]
    } else {
        Vec::new()
    }
}

#[test]
fn every_package_contains_the_files_that_its_build_reads() {
    let mut problems = Vec::new();
    for root in entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates")) {
        if !root.join("LICENSE").is_file() {
            problems.push(format!("{} has no link to LICENSE", root.display()));
        }
        let sources = ["src", "build", "build.rs"].map(|name| root.join(name));
        for file in sources.into_iter().flat_map(rust_files) {
            let source = fs::read_to_string(&file).expect("a source file");
            for path in outside_paths(file.strip_prefix(&root).expect("in the crate"), &source) {
                problems.push(format!("{} reads {path}; link it into the crate", file.display()));
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn paths_outside_a_crate_are_found() {
    let cases = [
        ("src/lib.rs", r#"include_str!("../README.md")"#, None),
        (
            "src/lib.rs",
            r#"include!(concat!(env!("OUT_DIR"), "/a.rs"))"#,
            None,
        ),
        (
            "src/a/b.rs",
            r#"include_bytes!("../../../c")"#,
            Some("../../../c"),
        ),
        ("src/lib.rs", r#"#[path = "../../d.rs"]"#, Some("../../d.rs")),
        (
            "src/a/b.rs",
            r#"include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../e"))"#,
            Some("../e"),
        ),
        ("build.rs", r#"PathBuf::from("proto")"#, None),
        ("build.rs", r#"PathBuf::from("../../proto")"#, Some("../../proto")),
    ];
    for (file, source, expected) in cases {
        assert_eq!(
            outside_paths(Path::new(file), source),
            Vec::from_iter(expected),
            "{source}"
        );
    }
}
