//! Adjusts the clap flags of every subcommand in the same way: case-insensitive values, path validation,
//! aliases of `--output`, and the handling of environment variables.

use std::any::TypeId;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Command};
use quorate_config::environment::{Environment, SEEDS_VARIABLES};
use quorate_config::value;

pub(crate) fn normalize_flags(command: Command, environment: &Environment) -> Command {
    command
        .mut_args(|flag| adjust(flag, environment))
        .mut_subcommands(|command| normalize_flags(command, environment))
}

fn adjust(mut flag: Arg, environment: &Environment) -> Arg {
    if !flag.get_possible_values().is_empty() && flag.get_action().takes_values() {
        flag = flag.ignore_case(true);
    }
    if flag.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        flag = flag.value_parser(PathBufValueParser::new().try_map(value::path));
    }
    // Also accept the spellings of kubectl (`-o`) and etcdctl (`-w`, `--write-out`).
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
        // The variable is set but empty. Ignore it, because clap would treat it as a value.
        None if std::env::var_os(&variable).is_some() => flag = flag.env(None),
        None => {}
    }
    flag.hide_env_values(true)
}
