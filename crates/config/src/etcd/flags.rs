//! Reads etcd's command line and `ETCD_*` variables, and holds the flags that were given.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::table::{self, EXPERIMENTAL_PREFIX, Flag};
use crate::environment::{Environment, closest_name};
use crate::raw::invalid_value;
use crate::value::{boolean, excerpt};

pub(super) const VARIABLE_PREFIX: &str = "ETCD_";

/// The flags that were set, by their name in the table. As in etcd, an empty value counts as unset.
#[derive(Debug, Default)]
pub struct Flags {
    values: BTreeMap<&'static str, FlagValue>,
    /// A warning for each value that a later one has replaced.
    replaced: Vec<String>,
}

#[derive(Debug)]
pub(super) struct FlagValue {
    pub(super) flag: Flag,
    /// `true` or `false` for a boolean flag.
    pub(super) value: String,
    /// Where the value was set: the flag, the variable or the file key.
    pub(super) origin: String,
}

/// What the command line asks for.
#[derive(Debug)]
pub enum CommandLine {
    /// `--help`.
    Help,
    /// `--version`.
    Version,
    /// Start a member with these flags.
    Start(Flags),
}

impl FlagValue {
    pub(super) fn invalid(&self, why: &str) -> String {
        invalid_value(&self.value, &self.origin, why)
    }
}

impl Flags {
    pub(super) fn set(&mut self, flag: Flag, value: &str, origin: String) -> Result<(), String> {
        let value = value.trim().to_owned();
        let mut entry = FlagValue { flag, value, origin };
        if flag.is_boolean {
            let is_on = boolean(&entry.value).map_err(|why| entry.invalid(&why))?;
            entry.value = is_on.to_string();
        }
        if let Some(earlier) = self.values.remove(flag.name)
            && earlier.value != entry.value
        {
            let (earlier, later) = (&earlier.origin, &entry.origin);
            self.replaced.push(format!(
                "ignoring the value of {earlier} that a later {later} replaces"
            ));
        }
        if !entry.value.is_empty() {
            self.values.insert(flag.name, entry);
        }
        Ok(())
    }

    pub(super) fn replaced(&self) -> &[String] {
        &self.replaced
    }

    pub(super) fn get(&self, name: &str) -> Option<&FlagValue> {
        debug_assert!(table::find(name).is_some(), "{name} is not in the table");
        self.values.get(name)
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
        let parse = |entry: &FlagValue| parse(&entry.value).map_err(|why| entry.invalid(&why));
        self.get(name).map(parse).transpose()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &FlagValue> {
        self.values.values()
    }

    /// Adds the flags set by `ETCD_*` variables. As in etcd, setting a flag both ways is an error.
    pub(super) fn with_variables(mut self, variables: Self) -> Result<Self, String> {
        for (name, variable) in variables.values {
            if let Some(flag) = self.values.get(name) {
                let (flag, variable) = (&flag.origin, &variable.origin);
                return Err(format!("both {flag} and {variable} are set; remove one"));
            }
            self.values.insert(name, variable);
        }
        Ok(self)
    }
}

/// Parses Go's flag syntax: one dash or two, `-flag value` or `-flag=value`, and only the latter for a boolean.
pub fn parse_command_line(arguments: &[OsString]) -> Result<CommandLine, String> {
    let texts: Option<Vec<&str>> = arguments.iter().map(|argument| argument.to_str()).collect();
    let mut arguments = texts.ok_or("an argument is not UTF-8")?.into_iter();
    let mut flags = Flags::default();
    let mut wants_version = false;
    while let Some(argument) = arguments.next() {
        if argument == "--" {
            match arguments.next() {
                Some(argument) => return Err(not_a_flag(argument)),
                None => break,
            }
        }
        let flag = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'));
        let flag = flag.ok_or_else(|| not_a_flag(argument))?;
        let (name, value) = flag
            .split_once('=')
            .map_or((flag, None), |(name, value)| (name, Some(value)));
        match name {
            "h" | "help" => return Ok(CommandLine::Help),
            "version" => wants_version = value.map_or(Ok(true), boolean)?,
            _ => {
                let flag = table::find(name).ok_or_else(|| unknown_flag(name))?;
                let value = value
                    .or(flag.is_boolean.then_some("true"))
                    .or_else(|| arguments.next());
                let value = value.ok_or_else(|| format!("--{name} needs a value"))?;
                flags.set(flag, value, format!("--{name}"))?;
            }
        }
    }
    if wants_version {
        return Ok(CommandLine::Version);
    }
    Ok(CommandLine::Start(flags))
}

fn not_a_flag(argument: &str) -> String {
    let argument = excerpt(argument);
    match argument.as_str() {
        "gateway" | "grpc-proxy" => {
            format!("`etcd {argument}` is not supported; connect clients to the members")
        }
        _ if boolean(&argument).is_ok() => {
            format!("{argument:?} is not a flag; write a boolean as --flag={argument}")
        }
        _ => format!("{argument:?} is not a flag (see --help)"),
    }
}

fn unknown_flag(name: &str) -> String {
    let flag = excerpt(name);
    match closest_name(name, table::flags().map(|flag| flag.name.to_owned())) {
        Some(similar) => format!("unknown flag --{flag}; did you mean --{similar}?"),
        None => format!("unknown flag --{flag} (see --help)"),
    }
}

pub(super) fn read_variables(environment: &Environment, warnings: &mut Vec<String>) -> Result<Flags, String> {
    let (mut flags, mut known) = (Flags::default(), Vec::new());
    for flag in table::flags() {
        for prefix in [EXPERIMENTAL_PREFIX, ""] {
            let name = format!("{VARIABLE_PREFIX}{prefix}{}", flag.name);
            let name = name.replace('-', "_").to_ascii_uppercase();
            if let Some(value) = environment.get(&name) {
                let value = value.to_str().ok_or_else(|| format!("{name} is not UTF-8"))?;
                flags.set(flag, value, name.clone())?;
            }
            known.push(name);
        }
    }
    warnings.extend(environment.not_in(&known).iter().map(ToString::to_string));
    Ok(flags)
}
