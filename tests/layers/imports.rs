//! Finds the imports between the modules of a crate, and the cycles among them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use crate::source::{Module, RustPath, read_crate};

/// Stands for a module's own items, in the graph of its submodules.
pub(crate) const PARENT: &str = "self";

/// The imports between the submodules of one module. A submodule includes everything below it.
#[derive(Default)]
pub(crate) struct ImportGraph {
    pub(crate) names: BTreeSet<String>,
    /// For each (importer, imported) pair, one example: the file and the path that it uses.
    pub(crate) edges: BTreeMap<(String, String), String>,
}

/// Returns the graph of each module that has submodules, in the crate whose root file is `root`.
pub(crate) fn import_graphs(root: &Path) -> BTreeMap<RustPath, ImportGraph> {
    let modules = read_crate(root);
    let source_dir = root.parent().expect("a directory");
    let mut graphs: BTreeMap<RustPath, ImportGraph> = BTreeMap::new();
    for (importer, module) in &modules {
        if let [parent @ .., name] = &importer[..] {
            graphs
                .entry(parent.to_vec())
                .or_default()
                .names
                .insert(name.clone());
        }
        for path in &module.paths {
            let Some(imported) = resolve(&modules, importer, path) else {
                continue;
            };
            // Ignore imports within one file, such as those of an inline module.
            if modules[&imported].file == module.file {
                continue;
            }
            let shared = importer.iter().zip(&imported).take_while(|(a, b)| a == b).count();
            let sibling = |module: &[String]| module.get(shared).map_or(PARENT, String::as_str).to_owned();
            let file = module.file.strip_prefix(source_dir).unwrap_or(&module.file);
            let edges = &mut graphs.entry(importer[..shared].to_vec()).or_default().edges;
            edges
                .entry((sibling(importer), sibling(&imported)))
                .or_insert_with(|| format!("{} uses {}", file.display(), path.join("::")));
        }
    }
    graphs
}

/// Returns each import of the crate as the importing module, the imported module and the path as written.
pub(crate) fn imports(root: &Path) -> Vec<(RustPath, RustPath, String)> {
    let modules = read_crate(root);
    let mut found = Vec::new();
    for (importer, module) in &modules {
        for path in &module.paths {
            let imported = resolve(&modules, importer, path);
            found.extend(imported.map(|imported| (importer.clone(), imported, path.join("::"))));
        }
    }
    found
}

/// Returns the module that defines what `path` names in `from`, following re-exports. Returns `None` for an
/// item of another crate.
fn resolve(modules: &BTreeMap<RustPath, Module>, from: &[String], path: &[String]) -> Option<RustPath> {
    let mut current = from.to_vec();
    for (position, segment) in path.iter().enumerate() {
        let child = [&current[..], std::slice::from_ref(segment)].concat();
        match segment.as_str() {
            "crate" => current.clear(),
            "super" => _ = current.pop(),
            "self" => {}
            _ if modules.contains_key(&child) => current = child,
            name => {
                // `use name::name;` binds the name that it starts with, so following it would never end.
                let binding = modules[&current]
                    .bindings
                    .get(name)
                    .filter(|target| target[0] != name);
                return match binding {
                    Some(target) => resolve(modules, &current, &[target, &path[position + 1..]].concat()),
                    None => (position > 0).then_some(current),
                };
            }
        }
    }
    Some(current)
}

impl ImportGraph {
    /// Returns one line for each import that is part of a cycle.
    pub(crate) fn cycles(&self) -> Vec<String> {
        let in_cycle = self.edges.iter().filter_map(|((importer, imported), example)| {
            let return_path = self.shortest_chain(imported, importer)?;
            Some(format!("{importer} -> {}: {example}", return_path.join(" -> ")))
        });
        in_cycle.collect()
    }

    /// Returns a shortest chain of imports from one module to another, including both.
    fn shortest_chain<'a>(&'a self, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
        let mut chains = VecDeque::from([vec![from]]);
        let mut visited = BTreeSet::from([from]);
        while let Some(chain) = chains.pop_front() {
            let last = *chain.last()?;
            if last == to {
                return Some(chain);
            }
            for (importer, imported) in self.edges.keys() {
                if importer == last && visited.insert(imported.as_str()) {
                    chains.push_back([&chain[..], &[imported.as_str()]].concat());
                }
            }
        }
        None
    }
}
