//! Reads the modules of a crate and the paths that each of them uses.
//!
//! The scan works on tokens, so it sees paths in expressions and macro bodies as well as in `use` items, and
//! ignores comments and strings. It skips `#[cfg(test)]` items. It cannot see a dependency that has no path,
//! such as a call of a method that another module adds to a type.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// A path split at `::`. A module is named by its path from the crate root, which is empty for the root.
pub(crate) type RustPath = Vec<String>;

/// What one module refers to. Paths are kept as they are written.
#[derive(Default)]
pub(crate) struct Module {
    pub(crate) file: PathBuf,
    /// Every path in `use` items and in code.
    pub(crate) paths: Vec<RustPath>,
    /// The path behind each name that a `use` item binds.
    pub(crate) bindings: BTreeMap<String, RustPath>,
    /// The paths of `pub use` items.
    pub(crate) exports: Vec<RustPath>,
}

pub(crate) fn read_crate(root: &Path) -> BTreeMap<RustPath, Module> {
    let mut scan = Scanner::default();
    scan.scan_file(root, &[]);
    scan.modules
}

#[derive(Default)]
struct Scanner {
    modules: BTreeMap<RustPath, Module>,
}

impl Scanner {
    fn scan_file(&mut self, file: &Path, module: &[String]) {
        let text = std::fs::read_to_string(file);
        let text = text.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let directory = if file.ends_with("mod.rs") || module.is_empty() {
            file.with_file_name("")
        } else {
            file.with_extension("")
        };
        self.scan_tokens(text.parse().expect("valid Rust"), file, &directory, module);
    }

    fn module(&mut self, module: &[String]) -> &mut Module {
        self.modules.entry(module.to_vec()).or_default()
    }

    /// Scans tokens of `module`, whose submodules are in `directory`.
    fn scan_tokens(&mut self, stream: TokenStream, file: &Path, directory: &Path, module: &[String]) {
        file.clone_into(&mut self.module(module).file);
        let tokens = without_test_items(stream);
        let mut rest = &tokens[..];
        let mut explicit_path = None;
        while let [token, after @ ..] = rest {
            let from_token = std::mem::replace(&mut rest, after);
            match (token, after) {
                (_, [TokenTree::Group(attribute), ..]) if token_is(token, "#") => {
                    let attribute: Vec<_> = attribute.stream().into_iter().collect();
                    if let [name, _, path] = &attribute[..]
                        && token_is(name, "path")
                    {
                        explicit_path = Some(file.with_file_name(path.to_string().trim_matches('"')));
                    }
                }
                (_, [TokenTree::Ident(name), body, after @ ..]) if token_is(token, "mod") => {
                    rest = after;
                    let child = [module, &[name.to_string()]].concat();
                    let directory = directory.join(name.to_string());
                    if let TokenTree::Group(body) = body {
                        self.scan_tokens(body.stream(), file, &directory, &child);
                    } else {
                        let flat = Some(directory.with_extension("rs")).filter(|flat| flat.exists());
                        let file = explicit_path.take().or(flat);
                        self.scan_file(&file.unwrap_or_else(|| directory.join("mod.rs")), &child);
                    }
                }
                (_, [keyword, tree @ ..]) if token_is(token, "pub") && token_is(keyword, "use") => {
                    let paths = parse_use_tree(&mut &tree[..]).into_iter().map(|(path, _)| path);
                    self.module(module).exports.extend(paths);
                }
                _ if token_is(token, "use") => {
                    for (path, name) in parse_use_tree(&mut rest) {
                        self.module(module).paths.push(path.clone());
                        self.module(module).bindings.insert(name, path);
                    }
                }
                // `pub(crate)` and `pub(in crate::x)` import nothing.
                (_, [TokenTree::Group(group), after @ ..])
                    if token_is(token, "pub") && is_visibility(group.stream()) =>
                {
                    rest = after;
                }
                (TokenTree::Ident(_), [first, second, ..])
                    if token_is(first, ":") && token_is(second, ":") =>
                {
                    rest = from_token;
                    let paths = parse_use_tree(&mut rest).into_iter().map(|(path, _)| path);
                    self.module(module).paths.extend(paths);
                }
                (TokenTree::Group(group), _) => self.scan_tokens(group.stream(), file, directory, module),
                _ => {}
            }
        }
    }
}

fn token_is(token: &TokenTree, text: &str) -> bool {
    !matches!(token, TokenTree::Group(_)) && token.to_string() == text
}

fn is_visibility(stream: TokenStream) -> bool {
    let tokens: Vec<_> = stream.into_iter().collect();
    tokens.len() == 1 || tokens.first().is_some_and(|first| token_is(first, "in"))
}

fn without_test_items(stream: TokenStream) -> Vec<TokenTree> {
    let mut kept: Vec<TokenTree> = Vec::new();
    let mut tokens = stream.into_iter();
    while let Some(token) = tokens.next() {
        if kept.last().is_some_and(|last| token_is(last, "#"))
            && token.to_string().replace(' ', "") == "[cfg(test)]"
        {
            kept.pop();
            tokens.find(|token| match token {
                TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
                _ => token_is(token, ";") || token_is(token, ","),
            });
        } else {
            kept.push(token);
        }
    }
    kept
}

/// Consumes a path or a `use` tree, and returns each full path in it with the name that it binds.
fn parse_use_tree(tokens: &mut &[TokenTree]) -> Vec<(RustPath, String)> {
    let mut path = Vec::new();
    loop {
        match *tokens {
            [TokenTree::Group(group), after @ ..] if group.delimiter() == Delimiter::Brace => {
                *tokens = after;
                let inner: Vec<_> = group.stream().into_iter().collect();
                let branches = inner.split(|token| token_is(token, ","));
                let leaves = branches.flat_map(|mut branch| parse_use_tree(&mut branch));
                let prefixed = leaves.map(|(tail, name)| match path.last() {
                    Some(last) if name == "self" => (path.clone(), String::clone(last)),
                    _ => ([&path[..], &tail[..]].concat(), name),
                });
                return prefixed.collect();
            }
            [part, after @ ..] if matches!(part, TokenTree::Ident(_)) || token_is(part, "*") => {
                path.push(part.to_string());
                *tokens = after;
            }
            _ => break,
        }
        match *tokens {
            [first, second, after @ ..] if token_is(first, ":") && token_is(second, ":") => *tokens = after,
            [keyword, alias, ..] if token_is(keyword, "as") => return vec![(path, alias.to_string())],
            _ => break,
        }
    }
    let name = path.last().cloned();
    name.map(|name| (path, name)).into_iter().collect()
}
