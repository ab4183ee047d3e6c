//! Turns the code blocks of the README and the manual into source files. README.md here has the rules.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const ROOT: &str = "../../..";

struct Block {
    language: String,
    /// The number of the line that opens the block.
    line: usize,
    /// The last line of text before the block.
    caption: String,
    code: String,
}

fn main() -> Result {
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut modules = String::new();
    for page in [pages(&watched("README.md"))?, pages(&watched("docs"))?].concat() {
        let blocks = blocks(&fs::read_to_string(&page)?);
        let rust = blocks.iter().filter(|block| block.language.starts_with("rust"));
        match &*page.strip_prefix(ROOT)?.to_string_lossy() {
            "docs/build/tutorial.md" => write_tutorial(&out.join("tutorial"), &blocks)?,
            "docs/build/recipes.md" => write_module(&out.join("recipes.rs"), rust)?,
            "docs/build/steering.md" => write_module(&out.join("steering.rs"), rust)?,
            "docs/build/targets.md" => write_module(&out.join("targets.rs"), rust)?,
            name => {
                for block in rust {
                    modules += &write_snippet(&out, name, block)?;
                }
                if name == "README.md" {
                    write_proto(&out.join("counter.proto"), &blocks)?;
                }
            }
        }
    }
    assert!(!modules.is_empty(), "no page has a Rust snippet");
    fs::write(out.join("pages.rs"), modules)?;

    // Snippets name this at compile time.
    println!("cargo::rustc-env=CARGO_BIN_EXE_scheduler=scheduler");
    Ok(())
}

fn watched(path: &str) -> PathBuf {
    println!("cargo::rerun-if-changed={ROOT}/{path}");
    Path::new(ROOT).join(path)
}

fn pages(path: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            found.extend(pages(&entry?.path())?);
        }
    } else if path.extension().is_some_and(|extension| extension == "md") {
        found.push(path.to_owned());
    }
    Ok(found)
}

fn blocks(page: &str) -> Vec<Block> {
    let (mut blocks, mut caption) = (Vec::new(), "");
    let mut lines = (1..).zip(page.lines());
    while let Some((line, text)) = lines.next() {
        if let Some(language) = text.trim().strip_prefix("```") {
            let inside = lines.by_ref().take_while(|(_, text)| text.trim() != "```");
            blocks.push(Block {
                language: language.to_owned(),
                line,
                caption: std::mem::take(&mut caption).to_owned(),
                code: inside.flat_map(|(_, text)| [text, "\n"]).collect(),
            });
        } else if !text.is_empty() {
            caption = text;
        }
    }
    blocks
}

fn write_tutorial(directory: &Path, blocks: &[Block]) -> Result {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    fs::create_dir_all(directory.join("src"))?;
    for block in blocks {
        match block
            .caption
            .strip_prefix('`')
            .and_then(|rest| rest.strip_suffix("`:"))
        {
            Some(file) => fs::write(directory.join(file), "\n".repeat(block.line) + &block.code)?,
            None => assert!(
                block.language != "rust",
                "line {} of the tutorial names no file",
                block.line
            ),
        }
    }
    compile_proto(&directory.join("ticker.proto"))
}

fn write_module<'a>(file: &Path, blocks: impl Iterator<Item = &'a Block>) -> Result {
    Ok(fs::write(
        file,
        String::from_iter(blocks.map(|block| &*block.code)),
    )?)
}

fn write_proto(file: &Path, blocks: &[Block]) -> Result {
    let block = blocks.iter().find(|block| block.language == "proto");
    fs::write(file, &block.ok_or("the README has no proto block")?.code)?;
    compile_proto(file)
}

/// Returns the declaration of the snippet's module. Its file has the line numbers of the page.
fn write_snippet(out: &Path, page: &str, block: &Block) -> Result<String> {
    let module = format!("{}_{}", page.replace(['/', '-', '.'], "_"), block.line);
    let file = out.join(format!("{module}.rs"));
    fs::write(&file, as_items(block))?;
    Ok(format!("#[path = {file:?}] mod {module};\n"))
}

fn as_items(block: &Block) -> String {
    // A program has one allocator, and the tutorial installs it.
    let code = "\n".repeat(block.line) + &block.code.replace("quorate::use_allocator!();", "");
    let first_line = block.code.lines().next().unwrap_or_default();
    if first_line.starts_with("use ") && code.contains("fn main()") {
        return code;
    }
    let declarations = include_str!("variables.txt").lines();
    let variables = String::from_iter(declarations.flat_map(|line| ["let ", line, " = any(); "]));
    let body = format!("{variables} let _ = {{ {code} }}; Ok(())");
    format!("use crate::context::*; async fn snippet() -> Result<(), TaskError> {{ {body} }}")
}

fn compile_proto(file: &Path) -> Result {
    let descriptors = protox::compile([file], file.parent())?;
    Ok(tonic_prost_build::configure()
        .build_transport(false)
        .compile_fds(descriptors)?)
}
