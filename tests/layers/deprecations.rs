//! No crate keeps an item only for older programs, or hides its use of one.

use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::packages::rust_files;

/// Whether an attribute names `deprecated`. Comments and strings do not count.
fn has_deprecation(tokens: TokenStream, is_attribute: bool) -> bool {
    let mut follows_hash = false;
    tokens.into_iter().any(|token| {
        let may_open_attribute = std::mem::take(&mut follows_hash);
        match token {
            TokenTree::Punct(punct) => {
                follows_hash = punct.as_char() == '#' || (may_open_attribute && punct.as_char() == '!');
                false
            }
            TokenTree::Group(group) => {
                let opens_attribute = may_open_attribute && group.delimiter() == Delimiter::Bracket;
                has_deprecation(group.stream(), is_attribute || opens_attribute)
            }
            TokenTree::Ident(name) => is_attribute && name == "deprecated",
            TokenTree::Literal(_) => false,
        }
    })
}

fn deprecates(source: &str) -> bool {
    source.contains("deprecated") && has_deprecation(source.parse().expect("valid Rust"), false)
}

#[test]
fn no_crate_deprecates_an_item_or_allows_a_deprecated_one() {
    let mut files = rust_files(Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates"));
    assert!(!files.is_empty());
    files.retain(|file| deprecates(&fs::read_to_string(file).expect("a source file")));
    // rustls deprecates its ring provider, for the lack of post-quantum key exchange.
    files.retain(|file| !file.ends_with("tls/src/provider.rs"));
    assert!(
        files.is_empty(),
        "delete the old items, and change their callers: {files:#?}"
    );
}

#[test]
fn only_attributes_count() {
    for (attribute, want) in [
        ("deprecated", true),
        (r#"deprecated(note = "use `b`")"#, true),
        ("allow(unused, deprecated)", true),
        ("cfg_attr(test, expect(deprecated))", true),
        (r#"doc = "a deprecated address""#, false),
    ] {
        for source in [
            format!("#[{attribute}] fn a() {{}}"),
            format!("mod a {{ #![{attribute}] }}"),
        ] {
            assert_eq!(deprecates(&source), want, "{source}");
        }
    }
    assert!(!deprecates(
        "#[inline] fn a(deprecated: usize) { b[deprecated]; }"
    ));
}
