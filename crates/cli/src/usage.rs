//! Shortens clap's errors to one line of bounded length, like every other error.

use clap::error::ErrorKind;

use crate::exit::Failure;

/// Longer lines are cut.
const LINE_CHARS_MAX: usize = 400;

/// Converts an error of clap. If help or the version was requested, prints it and exits instead.
pub(crate) fn to_failure(error: &clap::Error) -> Failure {
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => error.exit(),
        _ => Failure::Usage(one_line(&error.to_string())),
    }
}

/// Joins clap's error message into one line, without the usage section.
fn one_line(rendered: &str) -> String {
    let is_before_usage =
        |line: &&str| !line.starts_with("Usage:") && !line.starts_with("For more information");
    let lines = rendered.lines().take_while(is_before_usage);
    let parts: Vec<&str> = lines.map(str::trim).filter(|line| !line.is_empty()).collect();
    let line = parts.join("; ").replace(":; ", ": ");
    let line = line.strip_prefix("error: ").unwrap_or(&line);
    let printable = |c: char| if c.is_control() { '?' } else { c };
    let mut short: String = line.chars().take(LINE_CHARS_MAX).map(printable).collect();
    if line.chars().nth(LINE_CHARS_MAX).is_some() {
        short.push_str("...");
    }
    short + " (see --help)"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_error_is_joined_into_one_line() {
        let huge = format!(
            "error: invalid value '{}' for '--drain-ms <MS>'",
            "9".repeat(100_000)
        );
        let cases = [
            (
                "error: unexpected argument '--replica' found\n\n  tip: a similar argument exists: '--replicas'\n\n\
                 Usage: quorate serve --replicas <LIST>\n\nFor more information, try '--help'.\n",
                "unexpected argument '--replica' found; tip: a similar argument exists: '--replicas' (see --help)",
            ),
            (
                "error: the following required arguments were not provided:\n  <FILE>\n\nUsage: quorate\n",
                "the following required arguments were not provided: <FILE> (see --help)",
            ),
            ("error: a \u{1b}[31mcolour\u{7}\n", "a ?[31mcolour? (see --help)"),
        ];
        for (rendered, want) in cases {
            assert_eq!(one_line(rendered), want);
        }
        assert!(one_line(&huge).len() < 500);
    }
}
