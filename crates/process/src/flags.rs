//! Generates the clap flags of `quorate serve` from the table of replica settings.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
use quorate_config::{RawSettings, SETTINGS, Setting};

/// The heading of the settings in `--help`.
pub const HELP_HEADING: &str = "Settings";

/// The settings that were given as flags.
#[derive(Debug, Default)]
pub struct SettingFlags(pub RawSettings);

fn flag(setting: &Setting) -> Arg {
    let default = setting.default.map(|default| format!(" [default: {default}]"));
    let flag = Arg::new(setting.flag)
        .long(setting.flag)
        .value_name(setting.value_name)
        .value_parser(value_parser!(OsString))
        .help(format!(
            "{} [env: {}]{}",
            setting.help,
            setting.variable(),
            default.unwrap_or_default()
        ))
        .help_heading(HELP_HEADING);
    match setting.value_name {
        "BOOL" => flag.num_args(0..=1).default_missing_value("true"),
        "FILE" | "DIR" => flag.value_hint(ValueHint::AnyPath),
        "PRIORITY" => flag.allow_negative_numbers(true),
        _ => flag,
    }
}

impl clap::Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.iter().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in SETTINGS {
            if let Some(value) = matches.get_one::<OsString>(setting.flag) {
                self.0.set(setting.flag, value, format!("--{}", setting.flag));
            }
        }
        Ok(())
    }
}
