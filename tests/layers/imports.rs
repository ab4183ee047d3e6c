//! Finds the imports between the top-level modules of a crate.
//!
//! The scan works on tokens, so it sees paths in expressions and macro bodies as well as in `use` items, and
//! ignores comments and strings. It skips `#[cfg(test)]` items. It cannot see a dependency that has no path,
//! such as a call of a method that another module adds to a type.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The target of an import that leads to no single module: an item defined in `lib.rs`, or a glob.
pub(crate) const CRATE_ROOT: &str = "the crate root";

/// The top-level modules of a crate and the imports between them.
#[derive(Default)]
pub(crate) struct ImportGraph {
    pub(crate) modules: BTreeSet<String>,
    /// For each (importer, imported) pair, one example: the file and the name that it imports.
    pub(crate) edges: BTreeMap<(String, String), String>,
}

impl ImportGraph {
    /// Reads the crate whose `lib.rs` is in `source_dir`, or the module whose `mod.rs` is. The module must be
    /// directly below `src`. It is treated like a crate root, and imports from outside it are ignored.
    pub(crate) fn read(source_dir: &Path) -> Self {
        let mut scan = Scan::default();
        let mut root = source_dir.join("lib.rs");
        if !root.exists() {
            root.set_file_name("mod.rs");
            scan.root = vec![
                source_dir
                    .file_name()
                    .expect("a name")
                    .to_string_lossy()
                    .into_owned(),
            ];
        }
        scan.file(&root, &[]);
        let mut edges = BTreeMap::new();
        for (importer, name, file) in &scan.root_names_used {
            let imported = match scan.root_imports.get(name) {
                _ if scan.modules.contains(name) => name.as_str(),
                Some(origin) if scan.modules.contains(origin) => origin.as_str(),
                Some(_other_crate) => continue,
                None => CRATE_ROOT,
            };
            if imported != importer {
                let file = file.strip_prefix(source_dir).unwrap_or(file).display();
                edges
                    .entry((importer.clone(), imported.to_owned()))
                    .or_insert_with(|| format!("{file} uses crate::{name}"));
            }
        }
        Self {
            modules: scan.modules,
            edges,
        }
    }

    /// Returns a shortest chain of imports from one module to another, including both.
    pub(crate) fn chain<'a>(&'a self, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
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

#[derive(Default)]
struct Scan {
    /// The path from the crate root to the module that is scanned.
    root: Vec<String>,
    modules: BTreeSet<String>,
    /// Each name that the crate root imports or re-exports, and the module or crate that it comes from.
    root_imports: BTreeMap<String, String>,
    /// A top-level module, a name in the crate root that it uses, and the file that does so.
    root_names_used: Vec<(String, String, PathBuf)>,
}

impl Scan {
    fn file(&mut self, file: &Path, module: &[String]) {
        let text = std::fs::read_to_string(file);
        let text = text.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let directory = match file.ends_with("mod.rs") || module.is_empty() {
            true => file.with_file_name(""),
            false => file.with_extension(""),
        };
        self.tokens(text.parse().expect("valid Rust"), file, &directory, module);
    }

    /// Scans tokens of `module`, whose submodules are in `directory`.
    fn tokens(&mut self, stream: TokenStream, file: &Path, directory: &Path, module: &[String]) {
        let tokens = without_test_items(stream);
        let mut rest = &tokens[..];
        let mut explicit_path = None;
        while let [token, after @ ..] = rest {
            rest = after;
            match (token, after) {
                (_, [TokenTree::Group(attribute), ..]) if is(token, "#") => {
                    let attribute: Vec<_> = attribute.stream().into_iter().collect();
                    if let [name, _, path] = &attribute[..]
                        && is(name, "path")
                    {
                        explicit_path = Some(file.with_file_name(path.to_string().trim_matches('"')));
                    }
                }
                (_, [TokenTree::Ident(name), body, after @ ..]) if is(token, "mod") => {
                    rest = after;
                    let child = [module, &[name.to_string()]].concat();
                    self.modules.insert(child[0].clone());
                    let directory = directory.join(name.to_string());
                    if let TokenTree::Group(body) = body {
                        self.tokens(body.stream(), file, &directory, &child);
                    } else {
                        let flat = Some(directory.with_extension("rs")).filter(|flat| flat.exists());
                        let file = explicit_path.take().or(flat);
                        self.file(&file.unwrap_or_else(|| directory.join("mod.rs")), &child);
                    }
                }
                _ if module.is_empty() && is(token, "use") => {
                    for (path, name) in expand(&mut rest) {
                        let origin = path.into_iter().find(|part| part != "crate" && part != "self");
                        self.root_imports.extend(origin.map(|origin| (name, origin)));
                    }
                    self.root_imports.remove("*");
                }
                // `pub(crate)` and `pub(in crate::x)` import nothing.
                (_, [TokenTree::Group(group), after @ ..])
                    if is(token, "pub") && is_visibility(group.stream()) =>
                {
                    rest = after;
                }
                _ if !module.is_empty() && (is(token, "crate") || is(token, "super")) => {
                    rest = &tokens[tokens.len() - after.len() - 1..];
                    for (path, _) in expand(&mut rest) {
                        let name = name_in_root(&path, &self.root, module);
                        let used = name.map(|name| (module[0].clone(), name, file.to_owned()));
                        self.root_names_used.extend(used);
                    }
                }
                (TokenTree::Group(group), _) => self.tokens(group.stream(), file, directory, module),
                _ => {}
            }
        }
    }
}

fn is(token: &TokenTree, text: &str) -> bool {
    !matches!(token, TokenTree::Group(_)) && token.to_string() == text
}

fn is_visibility(stream: TokenStream) -> bool {
    let tokens: Vec<_> = stream.into_iter().collect();
    tokens.len() == 1 || tokens.first().is_some_and(|first| is(first, "in"))
}

fn without_test_items(stream: TokenStream) -> Vec<TokenTree> {
    let mut kept: Vec<TokenTree> = Vec::new();
    let mut tokens = stream.into_iter();
    while let Some(token) = tokens.next() {
        if kept.last().is_some_and(|last| is(last, "#"))
            && token.to_string().replace(' ', "") == "[cfg(test)]"
        {
            kept.pop();
            tokens.find(|token| match token {
                TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
                _ => is(token, ";") || is(token, ","),
            });
        } else {
            kept.push(token);
        }
    }
    kept
}

/// Consumes a path or a `use` tree, and returns each full path in it with the name that it binds.
fn expand(tokens: &mut &[TokenTree]) -> Vec<(Vec<String>, String)> {
    let mut path = Vec::new();
    loop {
        match *tokens {
            [TokenTree::Group(group), after @ ..] if group.delimiter() == Delimiter::Brace => {
                *tokens = after;
                let inner: Vec<_> = group.stream().into_iter().collect();
                let branches = inner.split(|token| is(token, ","));
                let leaves = branches.flat_map(|mut branch| expand(&mut branch));
                let prefixed = leaves.map(|(tail, name)| ([&path[..], &tail[..]].concat(), name));
                return prefixed.collect();
            }
            [part, after @ ..] if matches!(part, TokenTree::Ident(_)) || is(part, "*") => {
                path.push(part.to_string());
                *tokens = after;
            }
            _ => break,
        }
        match *tokens {
            [first, second, after @ ..] if is(first, ":") && is(second, ":") => *tokens = after,
            [keyword, alias, ..] if is(keyword, "as") => return vec![(path, alias.to_string())],
            _ => break,
        }
    }
    let name = path.last().cloned();
    name.map(|name| (path, name)).into_iter().collect()
}

/// The name that `path` looks up in `root`, if any, when it is written in `module` below that root.
fn name_in_root(path: &[String], root: &[String], module: &[String]) -> Option<String> {
    let mut absolute = [root, module].concat();
    for part in path {
        match part.as_str() {
            "crate" => absolute.clear(),
            "super" => _ = absolute.pop(),
            _ => absolute.push(part.clone()),
        }
    }
    let name = absolute.strip_prefix(root)?.first();
    Some(name.map_or("self", String::as_str).to_owned())
}
