//! Reads etcd's command line and `ETCD_*` variables, and holds the flags that were given.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::table::{self, EXPERIMENTAL, Flag};
use crate::input::environment::{Environment, similar};
use crate::input::value::boolean;
use crate::output::text::cut;

pub(super) const VARIABLE_PREFIX: &str = "ETCD_";
/// Longer words are cut in errors.
pub(super) const SHOWN_CHARS_MAX: usize = 60;

/// Flags by their name in the table. As in etcd, an empty value counts as none.
#[derive(Debug, Default)]
pub(super) struct Given(BTreeMap<&'static str, Entry>);

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) flag: Flag,
    /// `true` or `false` for a boolean flag.
    pub(super) value: String,
    /// The flag, the variable or the key.
    pub(super) origin: String,
}

#[derive(Debug)]
pub(super) enum CommandLine {
    Help,
    Version,
    Start(Given),
}

impl Entry {
    pub(super) fn invalid(&self, why: &str) -> String {
        let shown = cut(&self.value, SHOWN_CHARS_MAX);
        format!("invalid value {shown:?} for {}: {why}", self.origin)
    }
}

impl Given {
    /// Sets a flag, replacing an earlier value.
    pub(super) fn set(&mut self, flag: Flag, value: &str, origin: String) -> Result<(), String> {
        let value = value.trim().to_owned();
        let mut entry = Entry { flag, value, origin };
        if flag.is_boolean {
            let is_on = boolean(&entry.value).map_err(|why| entry.invalid(&why))?;
            entry.value = is_on.to_string();
        }
        match entry.value.is_empty() {
            true => self.0.remove(flag.name),
            false => self.0.insert(flag.name, entry),
        };
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Entry> {
        debug_assert!(table::find(name).is_some(), "{name} is not in the table");
        self.0.get(name)
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.get(name).map(|entry| entry.value.as_str())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.value(name) == Some("true")
    }

    pub(super) fn parse<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let parse = |entry: &Entry| parse(&entry.value).map_err(|why| entry.invalid(&why));
        self.get(name).map(parse).transpose()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.values()
    }

    /// Adds the variables. As in etcd, one for a flag that is on the command line is an error.
    pub(super) fn with_variables(mut self, variables: Self) -> Result<Self, String> {
        for (name, variable) in variables.0 {
            if let Some(flag) = self.0.get(name) {
                return Err(format!(
                    "both {} and {} are set; remove one",
                    flag.origin, variable.origin
                ));
            }
            self.0.insert(name, variable);
        }
        Ok(self)
    }
}

/// Parses Go's flag syntax: one dash or two, `-flag value` or `-flag=value`, and only the latter for a boolean.
pub(super) fn command_line(arguments: &[OsString]) -> Result<CommandLine, String> {
    let words: Option<Vec<&str>> = arguments.iter().map(|argument| argument.to_str()).collect();
    let mut words = words.ok_or("an argument is not UTF-8")?.into_iter();
    let mut given = Given::default();
    let mut wants_version = false;
    while let Some(word) = words.next() {
        if word == "--" {
            match words.next() {
                Some(word) => return Err(not_a_flag(word)),
                None => break,
            }
        }
        let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
        let flag = flag.ok_or_else(|| not_a_flag(word))?;
        let (name, value) = flag
            .split_once('=')
            .map_or((flag, None), |(name, value)| (name, Some(value)));
        match name {
            "h" | "help" => return Ok(CommandLine::Help),
            "version" => wants_version = value.map_or(Ok(true), boolean)?,
            _ => {
                let flag = table::find(name).ok_or_else(|| unknown_flag(name))?;
                let value = value.or_else(|| {
                    if flag.is_boolean {
                        Some("true")
                    } else {
                        words.next()
                    }
                });
                let value = value.ok_or_else(|| format!("--{name} needs a value"))?;
                given.set(flag, value, format!("--{name}"))?;
            }
        }
    }
    Ok(if wants_version {
        CommandLine::Version
    } else {
        CommandLine::Start(given)
    })
}

fn not_a_flag(word: &str) -> String {
    let shown = cut(word, SHOWN_CHARS_MAX);
    match word {
        "gateway" | "grpc-proxy" => format!("`etcd {word}` is not supported; connect clients to the members"),
        _ if boolean(word).is_ok() => format!("{shown:?} is not a flag; write a boolean as --flag={shown}"),
        _ => format!("{shown:?} is not a flag (see --help)"),
    }
}

fn unknown_flag(name: &str) -> String {
    let shown = cut(name, SHOWN_CHARS_MAX);
    match similar(name, table::flags().map(|flag| flag.name.to_owned())) {
        Some(similar) => format!("unknown flag --{shown}; did you mean --{similar}?"),
        None => format!("unknown flag --{shown} (see --help)"),
    }
}

/// Reads the variables, and adds a warning for each unknown one.
pub(super) fn variables(environment: &Environment, warnings: &mut Vec<String>) -> Result<Given, String> {
    let (mut given, mut known) = (Given::default(), Vec::new());
    for flag in table::flags() {
        for prefix in [EXPERIMENTAL, ""] {
            let name = format!("{VARIABLE_PREFIX}{prefix}{}", flag.name);
            let name = name.replace('-', "_").to_ascii_uppercase();
            if let Some(value) = environment.get(&name) {
                let value = value.to_str().ok_or_else(|| format!("{name} is not UTF-8"))?;
                given.set(flag, value, name.clone())?;
            }
            known.push(name);
        }
    }
    warnings.extend(environment.unknown(&known).iter().map(ToString::to_string));
    Ok(given)
}
