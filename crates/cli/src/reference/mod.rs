//! Generates the pages in docs/reference, and fails when one is out of date. `QUORATE_UPDATE_DOCS=1` rewrites
//! them.

mod cli;
mod configuration;
mod metrics;

use std::path::Path;

const UPDATE: &str = "QUORATE_UPDATE_DOCS=1 cargo test -p quorate-cli --lib reference";

fn check(name: &str, page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs/reference")
        .join(name);
    let page = format!("<!-- Generated; do not edit. To update: {UPDATE} -->\n{page}");
    if std::env::var_os("QUORATE_UPDATE_DOCS").is_some_and(|value| value == "1") {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, &page).unwrap();
    }
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    let mut lines = stored.lines().zip(page.lines());
    let difference = lines.find(|(stored, generated)| stored != generated);
    assert!(
        stored == page,
        "docs/reference/{name} is out of date; run {UPDATE}\n{difference:#?}"
    );
}

fn table_row(cells: &[&str]) -> String {
    let cell = |text: &&str| {
        Vec::from_iter(text.split_whitespace())
            .join(" ")
            .replace('|', "\\|")
    };
    format!("| {} |\n", cells.iter().map(cell).collect::<Vec<_>>().join(" | "))
}

fn table_header(titles: &[&str]) -> String {
    table_row(titles) + &table_row(&vec!["---"; titles.len()])
}

/// Formats each word as Markdown inline code, and joins them with commas.
fn as_code(words: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let words = words.into_iter().map(|word| format!("`{word}`"));
    words.collect::<Vec<_>>().join(", ")
}

#[test]
fn cli_page_is_up_to_date() {
    check("cli.md", &cli::page());
}

#[test]
fn configuration_page_is_up_to_date() {
    check("configuration.md", &configuration::page());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "most `process_*` metrics need Linux")]
async fn metrics_page_is_up_to_date() {
    check("metrics.md", &metrics::page().await);
}
