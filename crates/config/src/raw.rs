//! Settings as they were given, before parsing. Each remembers its origin, so that an error can name it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use crate::environment::Environment;
use crate::table::{SETTINGS, Setting};
use crate::value::{self, excerpt};

/// Unparsed settings, by the name of their flag.
#[derive(Debug, Default)]
pub struct RawSettings(BTreeMap<&'static str, RawValue>);

#[derive(Debug, Clone)]
struct RawValue {
    value: OsString,
    /// Where the value was set: the flag, the variable, or the file key and its line.
    origin: String,
}

impl RawSettings {
    pub(crate) fn from_environment(environment: &Environment) -> Self {
        let mut values = Self::default();
        for setting in SETTINGS {
            if let Some(value) = environment.get(&setting.variable()) {
                values.set(setting.flag, value, setting.variable());
            }
        }
        values
    }

    /// Sets the setting of this flag, which must be in [`SETTINGS`]. Error messages cite `origin`.
    pub fn set(&mut self, flag: &str, value: impl Into<OsString>, origin: String) {
        let value = value.into();
        self.0.insert(setting(flag).flag, RawValue { value, origin });
    }

    /// Removes a setting and returns its origin, if it was set.
    pub(crate) fn remove(&mut self, flag: &str) -> Option<String> {
        self.0.remove(flag).map(|raw| raw.origin)
    }

    /// Fills the settings that are missing in `self` from `fallback`.
    pub(crate) fn or(mut self, mut fallback: Self) -> Self {
        fallback.0.append(&mut self.0);
        fallback
    }

    /// Like [`Self::or`], but adds a warning for each value of `fallback` that another origin replaces.
    pub(crate) fn overriding(self, fallback: Self, warnings: &mut Vec<String>) -> Self {
        for (flag, raw) in &self.0 {
            if let Some(lost) = fallback.0.get(flag)
                && lost.value != raw.value
                && lost.origin != raw.origin
            {
                warnings.push(format!(
                    "ignoring {}: {} takes precedence",
                    lost.origin, raw.origin
                ));
            }
        }
        self.or(fallback)
    }

    /// Whether no setting was given.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.0.contains_key(setting(flag).flag)
    }

    /// Parses a setting that has a default.
    pub(crate) fn parse<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        Ok(self
            .optional(flag, parse)?
            .expect("the table has a default for this setting"))
    }

    /// Parses a setting if it is given, and ignores its default.
    pub(crate) fn stated<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.has(flag).then(|| self.parse(flag, parse)).transpose()
    }

    /// Parses a setting, without the white space around it.
    pub(crate) fn optional<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.read(flag, |value| {
            parse(value.to_str().ok_or("it is not UTF-8")?.trim())
        })
    }

    pub(crate) fn path(&self, flag: &str) -> Result<Option<PathBuf>, String> {
        self.read(flag, |path| value::path(path.into()))
    }

    fn read<T>(
        &self,
        flag: &str,
        parse: impl FnOnce(&OsString) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let default = setting(flag).default.map(|default| RawValue {
            value: default.into(),
            origin: format!("--{flag}"),
        });
        let Some(RawValue { value, origin }) = self.0.get(flag).cloned().or(default) else {
            return Ok(None);
        };
        parse(&value)
            .map(Some)
            .map_err(|why| invalid_value(&value.to_string_lossy(), &origin, &why))
    }
}

pub(crate) fn invalid_value(value: &str, origin: &str, why: &str) -> String {
    format!("invalid value {:?} for {origin}: {why}", excerpt(value))
}

fn setting(flag: &str) -> &'static Setting {
    let found = SETTINGS.iter().find(|setting| setting.flag == flag);
    found.expect("the flag is in the table")
}
