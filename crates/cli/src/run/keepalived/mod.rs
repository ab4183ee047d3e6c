//! `quorate run --from-keepalived`: translates a keepalived.conf to a TOML file for `quorate run --config`,
//! and reports each statement that it does not apply as written.
//! Each VRRP instance becomes a role: a service with one elected active host.

mod report;
mod role;
mod syntax;
mod translator;

use std::path::Path;

use quorate_types::limits::ELECTED_ROLES_MAX;

use self::syntax::Statement;
use super::file;
use crate::exit::Failure;
use crate::output::{self, text::escape_control_chars};

/// The translation repeats a script wherever it is tracked, so a long line could multiply.
const LINE_BYTES_MAX: usize = 4096;

pub(super) fn print_translation(path: &Path) -> Result<(), Failure> {
    let statements = read(path).map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?;
    let (tables, notes) = translator::translate(&statements);
    let mut comments = String::new();
    for (line, note) in &notes {
        output::print_note(&format!("{}:{line}: {note}", path.display()));
        comments += &format!("# Line {line}: {}\n", escape_control_chars(note));
    }
    if tables.is_empty() {
        let error = format!("{} has no vrrp_instance that can be translated", path.display());
        return Err(Failure::Failed(error));
    }
    output::write(&format!("{comments}{tables}"))
}

fn read(path: &Path) -> Result<Vec<Statement>, String> {
    let text = quorate_text_file::read(path, file::BYTES_MAX).map_err(|error| error.to_string())?;
    if let Some(index) = text.lines().position(|line| line.len() > LINE_BYTES_MAX) {
        return Err(format!("line {} has more than {LINE_BYTES_MAX} bytes", index + 1));
    }
    let statements = syntax::parse(&text);
    let instances = statements
        .iter()
        .filter(|statement| statement.keyword() == "vrrp_instance");
    if instances.count() > ELECTED_ROLES_MAX {
        return Err(format!(
            "it has more than {ELECTED_ROLES_MAX} instances, which is a cluster's limit for roles"
        ));
    }
    Ok(statements)
}
