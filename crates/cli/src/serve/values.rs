//! Settings as they were given, before parsing. Each remembers its origin, so that an error can name it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};

use super::table::{SETTINGS, Setting};
use crate::input::environment::Environment;
use crate::input::value;
use crate::output::text::cut;

/// The heading of the settings in help.
pub(crate) const HEADING: &str = "Settings";
/// Longer values are cut in errors.
const SHOWN_CHARS_MAX: usize = 60;

/// Values by the name of their flag.
#[derive(Debug, Default)]
pub(crate) struct Values(BTreeMap<&'static str, Given>);

#[derive(Debug, Clone)]
struct Given {
    value: OsString,
    /// The flag, the variable, or the key and its line.
    origin: String,
}

impl Values {
    pub(crate) fn from_environment(environment: &Environment) -> Self {
        let mut values = Self::default();
        for setting in SETTINGS {
            if let Some(value) = environment.get(&setting.variable()) {
                values.insert(setting, value, setting.variable());
            }
        }
        values
    }

    pub(super) fn insert(&mut self, setting: &Setting, value: impl Into<OsString>, origin: String) {
        let value = value.into();
        self.0.insert(setting.flag, Given { value, origin });
    }

    pub(crate) fn set(&mut self, flag: &str, value: impl Into<OsString>, origin: String) {
        self.insert(setting(flag), value, origin);
    }

    /// Returns the origin of the value, if there was one.
    pub(crate) fn remove(&mut self, flag: &str) -> Option<String> {
        self.0.remove(flag).map(|given| given.origin)
    }

    /// These values, and those of `fallback` where there are none.
    pub(crate) fn or(mut self, mut fallback: Self) -> Self {
        fallback.0.append(&mut self.0);
        fallback
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.0.contains_key(setting(flag).flag)
    }

    /// Parses a setting that has a default.
    pub(super) fn parse<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        Ok(self
            .optional(flag, parse)?
            .expect("the table has a default for this setting"))
    }

    /// Parses a setting, without the white space around it.
    pub(super) fn optional<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.read(flag, |value| {
            parse(value.to_str().ok_or("it is not UTF-8")?.trim())
        })
    }

    pub(super) fn path(&self, flag: &str) -> Result<Option<PathBuf>, String> {
        self.read(flag, |path| value::path(path.into()))
    }

    fn read<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&OsString) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let default = setting(flag).default.map(|default| Given {
            value: default.into(),
            origin: format!("--{flag}"),
        });
        let Some(Given { value, origin }) = self.0.get(flag).cloned().or(default) else {
            return Ok(None);
        };
        let shown = cut(&value.to_string_lossy(), SHOWN_CHARS_MAX);
        parse(&value)
            .map(Some)
            .map_err(|why| format!("invalid value {shown:?} for {origin}: {why}"))
    }
}

fn setting(flag: &str) -> &'static Setting {
    let found = SETTINGS.iter().find(|setting| setting.flag == flag);
    found.expect("the flag is in the table")
}

fn flag(setting: &Setting) -> Arg {
    let default = setting.default.map(|default| format!(" [default: {default}]"));
    let flag = Arg::new(setting.flag)
        .long(setting.flag)
        .value_name(setting.value)
        .value_parser(value_parser!(OsString))
        .help(format!(
            "{} [env: {}]{}",
            setting.help,
            setting.variable(),
            default.unwrap_or_default()
        ))
        .help_heading(HEADING);
    match setting.value {
        "BOOL" => flag.num_args(0..=1).default_missing_value("true"),
        "FILE" | "DIR" => flag.value_hint(ValueHint::AnyPath),
        _ => flag,
    }
}

impl clap::Args for Values {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.iter().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Values {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut values = Self::default();
        values.update_from_arg_matches(matches)?;
        Ok(values)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in SETTINGS {
            if let Some(value) = matches.get_one::<OsString>(setting.flag) {
                self.insert(setting, value, format!("--{}", setting.flag));
            }
        }
        Ok(())
    }
}
