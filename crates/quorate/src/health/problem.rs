//! A problem of the program, as the log, the status and a failed call describe it.

use std::any::Any;
use std::fmt;

use quorate_types::text::shell_word;

use super::reserved_keys::{DATA_VERSION, SKIP_UNDECODABLE};

const CAUSE_BYTES_MAX: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    DataVersion,
    ViewPanic,
    UndecodableRow,
    SkippedRow,
    UnknownField,
    TaskFailure,
    CallFailure,
    OverBudget,
    Stall,
    KeyQuota,
}

impl Kind {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::DataVersion => "data_version",
            Self::ViewPanic => "view_panic",
            Self::UndecodableRow => "undecodable_row",
            Self::SkippedRow => "skipped_row",
            Self::UnknownField => "unknown_field",
            Self::TaskFailure => "task_failure",
            Self::CallFailure => "call_failure",
            Self::OverBudget => "over_budget",
            Self::Stall => "stall",
            Self::KeyQuota => "key_quota",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) kind: Kind,
    /// The view, table, task, service or method. It comes from the program's code, so there are few.
    pub(crate) source: String,
    /// The row's whole key, or empty.
    pub(crate) key: String,
    cause: String,
}

impl Problem {
    pub(crate) fn new(kind: Kind, source: &str, key: &str, cause: &str) -> Self {
        // The console takes the first semicolon for the start of the remedy.
        let cause = cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].replace(';', ",");
        Self {
            kind,
            source: source.to_owned(),
            key: key.replace(char::is_control, "\u{fffd}"),
            cause: cause.replace(char::is_control, " "),
        }
    }

    /// For a reader without a login. Error messages can quote rows.
    pub(crate) fn without_data(mut self) -> Self {
        if !matches!(
            self.kind,
            Kind::DataVersion | Kind::OverBudget | Kind::Stall | Kind::KeyQuota
        ) {
            "the replica's log has the details".clone_into(&mut self.cause);
        }
        if !self.key.is_empty() {
            "KEY".clone_into(&mut self.key);
        }
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            kind,
            source,
            key,
            cause,
        } = self;
        let delete = format!("`etcdctl del {}`", shell_word(key));
        match kind {
            Kind::DataVersion => write!(
                f,
                "this replica runs no leader code, because {cause}; install a build that supports the version in \
                 {DATA_VERSION}, or correct that key if it is a mistake"
            ),
            Kind::ViewPanic if key.is_empty() => {
                write!(f, "the view {source} panicked: {cause}; fix the program")
            }
            Kind::ViewPanic => write!(
                f,
                "the view {source} panicked at the row {key}: {cause}; fix the program, or remove the row with {delete}"
            ),
            Kind::UndecodableRow => write!(
                f,
                "this replica cannot decode the row {key}, so the code that depends on it has stopped: {cause}; \
                 install the build that wrote it, correct it, remove it with {delete}, or skip all such rows with \
                 `etcdctl put {SKIP_UNDECODABLE} now`"
            ),
            Kind::SkippedRow => write!(
                f,
                "the undecodable row {key} is skipped: {cause}; install the build that wrote it, or, if it is a \
                 mistake, correct it or run {delete}"
            ),
            Kind::UnknownField => write!(
                f,
                "a write of {source} failed, because the row {key} has a field that this build does not know: {cause}; \
                 install the build that wrote it, or name the field in Table::removed_fields"
            ),
            Kind::TaskFailure => write!(
                f,
                "the leader task {source} failed repeatedly: {cause}; fix the cause"
            ),
            Kind::CallFailure => write!(f, "a call of {source} failed: {cause}; fix the cause"),
            Kind::OverBudget => write!(
                f,
                "{cause}; look for an endless loop, split the work, or raise Builder::transaction_budget"
            ),
            Kind::Stall => write!(f, "{cause}; look for blocking calls in tasks, handlers and views"),
            Kind::KeyQuota => write!(
                f,
                "calls with new keys are rejected, because {cause}; wait until keys expire, lower \
                 Builder::command_key_retention, or raise quota_backend_bytes"
            ),
        }
    }
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}
