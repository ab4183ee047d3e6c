//! Groups the commands of `quorate --help` by task. clap can list subcommands only under one heading.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: &[(&str, &[&str])] = &[
    ("Try it out", &["dev", "worker", "bench"]),
    (
        "Run replicas",
        &["serve", "etcd", "proxy", "config", "secret", "kubernetes"],
    ),
    (
        "Operate a cluster",
        &["status", "clients", "leader", "member", "table", "watch"],
    ),
    ("Back up and recover", &["snapshot", "recover", "fork"]),
    ("Run a program as active and standby", &["run", "role", "fence"]),
    (
        "Manage workers and their work",
        &["pool", "workers", "sessions", "explain", "move", "balance"],
    ),
    (
        "Manage a vector database",
        &[
            "catalog",
            "index",
            "load",
            "release",
            "loaded",
            "segment",
            "channel",
            "resource-group",
        ],
    ),
    ("About this program", &["version", "completions", "man"]),
];

pub(crate) fn with_grouped_commands(root: Command) -> Command {
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{heading}:");
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let _ = writeln!(
                template,
                "  {name:<16}{}",
                about.expect("a listed command exists")
            );
        }
    }
    template += "  help            Print this message, or the help of a command\n";
    root.help_template(template + "\nOptions:\n{options}{after-help}")
}
