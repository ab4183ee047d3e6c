//! Rules that hold for the flags of every subcommand.

use std::any::TypeId;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Command};

use super::environment::Environment;
use super::value;

/// The variable of `--seeds`, and the one named after its alias.
pub(crate) const SEEDS_VARIABLES: [&str; 2] = ["QUORATE_SEEDS", "QUORATE_ENDPOINTS"];

/// Applies the rules to `command` and its subcommands.
pub(crate) fn with_common_rules(command: Command, environment: &Environment) -> Command {
    command
        .mut_args(|flag| adjust(flag, environment))
        .mut_subcommands(|command| with_common_rules(command, environment))
}

fn adjust(mut flag: Arg, environment: &Environment) -> Arg {
    if !flag.get_possible_values().is_empty() && flag.get_action().takes_values() {
        flag = flag.ignore_case(true);
    }
    if flag.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        flag = flag.value_parser(PathBufValueParser::new().try_map(value::path));
    }
    // The spellings of kubectl and etcdctl.
    if flag.get_long() == Some("output") {
        flag = flag
            .short('o')
            .visible_short_alias('w')
            .visible_alias("write-out");
    }
    let Some(variable) = flag.get_env().map(|name| name.to_string_lossy().into_owned()) else {
        return flag;
    };
    let [seeds, endpoints] = SEEDS_VARIABLES;
    match environment.get(&variable) {
        Some(_) => {}
        None if variable == seeds && environment.get(endpoints).is_some() => flag = flag.env(endpoints),
        // The parser would take an empty variable for a value.
        None if std::env::var_os(&variable).is_some() => flag = flag.env(None),
        None => {}
    }
    flag.hide_env_values(true)
}
