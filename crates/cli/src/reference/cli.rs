//! Generates the command line reference from the clap definitions.

use clap::{Arg, Command};
use quorate_config::environment::Environment;

use super::{as_code, table_header, table_row};
use crate::{connect, serve};

pub(super) fn page() -> String {
    let mut root = crate::command(&Environment::default()).disable_help_subcommand(true);
    root.build();
    let mut page = format!("# Command line\n\n{}\n\n", root.get_about().unwrap());
    page += &table_header(&["Command", "Description"]);
    for command in root.get_subcommands() {
        let name = command.get_name();
        let about = command.get_about().unwrap().to_string();
        page += &table_row(&[&format!("[`{name}`](#quorate-{name})"), &about]);
    }
    page += &format!("\n```text\n{}\n```\n", root.get_after_help().unwrap());
    page += "\n## Connection flags\n\nEvery command that connects to a cluster takes these flags.\n\n";
    let status = root.find_subcommand("status").unwrap();
    let is_connection_flag = |flag: &&Arg| flag.get_help_heading() == Some(connect::HELP_HEADING);
    page += &table(status.get_arguments().filter(is_connection_flag));
    for command in root.get_subcommands() {
        section(command, "quorate", &mut page);
    }
    page
}

fn section(command: &Command, parent: &str, page: &mut String) {
    let path = format!("{parent} {}", command.get_name());
    let level = if parent == "quorate" { "##" } else { "###" };
    let about = command.get_long_about().or(command.get_about()).unwrap();
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    *page += &format!(
        "\n{level} {path}\n\n{}.\n\n```text\n{usage}\n",
        about.to_string().trim_end_matches('.')
    );
    if let Some(notes) = command.get_after_help() {
        *page += &format!("\n{notes}\n");
    }
    *page += "```\n";
    let shared = [
        (connect::HELP_HEADING, "the [connection flags](#connection-flags)"),
        (
            serve::flags::HELP_HEADING,
            "every [setting](configuration.md#settings) as a flag",
        ),
    ];
    let is_shared = |flag: &Arg| {
        shared
            .iter()
            .any(|(heading, _)| flag.get_help_heading() == Some(heading))
    };
    if !command.has_subcommands() {
        let own = command
            .get_arguments()
            .filter(|flag| !flag.is_hide_set() && flag.get_id() != "help");
        let own: Vec<_> = own
            .filter(|flag| !is_shared(flag) || only_inherits_heading(flag))
            .collect();
        if !own.is_empty() {
            *page += &format!("\n{}", table(own.into_iter()));
        }
        for (heading, link) in shared {
            if command
                .get_arguments()
                .any(|flag| flag.get_help_heading() == Some(heading))
            {
                *page += &format!("\nTakes {link}.\n");
            }
        }
    }
    for command in command.get_subcommands() {
        section(command, &path, page);
    }
}

/// Whether `flag` has the help heading of the connection flags without being one of them. clap gives that
/// heading to every flag that is declared after the flattened `ConnectionFlags`.
fn only_inherits_heading(flag: &Arg) -> bool {
    let connection = <connect::ConnectionFlags as clap::Args>::augment_args(Command::new(""));
    flag.get_help_heading() == Some(connect::HELP_HEADING)
        && connection
            .get_arguments()
            .all(|shared| shared.get_id() != flag.get_id())
}

fn table<'a>(flags: impl Iterator<Item = &'a Arg>) -> String {
    table_header(&["Argument", "Description"]) + &flags.map(flag_row).collect::<String>()
}

fn flag_row(flag: &Arg) -> String {
    let shorts = flag.get_short_and_visible_aliases().unwrap_or_default();
    let aliases = flag.get_visible_aliases().unwrap_or_default();
    let names = [flag.to_string()]
        .into_iter()
        .chain(aliases.iter().map(|alias| format!("--{alias}")))
        .chain(shorts.iter().map(|short| format!("-{short}")));
    let help = flag.get_long_help().or(flag.get_help());
    let mut sentences =
        Vec::from_iter(help.map(|help| help.to_string().trim_end_matches('.').replace('<', "&lt;")));
    if flag.get_action().takes_values() {
        let values = flag.get_possible_values();
        if !values.is_empty() {
            let names = as_code(values.iter().map(|value| value.get_name()));
            sentences.push(format!("Values: {names}"));
        }
        let defaults = flag.get_default_values().iter().filter(|value| !value.is_empty());
        let defaults = as_code(defaults.map(|value| value.display()));
        if !defaults.is_empty() && !flag.is_hide_default_value_set() {
            sentences.push(format!("Default: {defaults}"));
        }
    }
    sentences.extend(
        flag.get_env()
            .map(|name| format!("Environment: `{}`", name.display())),
    );
    let description: String = sentences.iter().map(|sentence| format!("{sentence}. ")).collect();
    table_row(&[&as_code(names), &description])
}
