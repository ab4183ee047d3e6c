//! Parses the commands of `quorate dev`: key presses on the live screen, or lines on standard input.

use crossterm::event::{KeyCode, KeyModifiers};

use super::event::Action;

const QUOTED_INPUT_CHARS_MAX: usize = 40;

pub(super) const HELP: &str = "kill|pause|resume|stop|start NAME|leader, kill worker|WORKER, transfer [NAME], status, help, quit (stop is SIGTERM, pause SIGSTOP)";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Command {
    /// Act on a replica. Never holds [`Action::Transfer`].
    Replica(Action, ReplicaRef),
    /// Kill the worker with the most assignments.
    KillWorker,
    /// Transfer leadership to this replica, or else to the most up-to-date one.
    Transfer(Option<ReplicaRef>),
    /// Select the replica at this index.
    Select(usize),
    /// Move the selection by this many rows.
    MoveSelection(isize),
    Status,
    Help,
    Quit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReplicaRef {
    Leader,
    Selected,
    Named(String),
}

/// Parses a line. Returns `None` for an empty one.
pub(super) fn parse_line(text: &str) -> Result<Option<Command>, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let action = |action, name: &str| Ok(Some(Command::Replica(action, target(name))));
    match words.as_slice() {
        [] => Ok(None),
        ["kill", "worker"] => Ok(Some(Command::KillWorker)),
        ["kill", name] => action(Action::Kill, name),
        ["pause", name] => action(Action::Pause, name),
        ["resume", name] => action(Action::Resume, name),
        ["stop", name] => action(Action::Terminate, name),
        ["start", name] => action(Action::Start, name),
        ["transfer"] => Ok(Some(Command::Transfer(None))),
        ["transfer", name] => Ok(Some(Command::Transfer(Some(target(name))))),
        ["status"] => Ok(Some(Command::Status)),
        ["help"] => Ok(Some(Command::Help)),
        ["quit" | "exit"] => Ok(Some(Command::Quit)),
        [command @ ("kill" | "pause" | "resume" | "stop" | "start")] => Err(format!(
            "{command} needs a target, for example: {command} a, or: {command} leader"
        )),
        _ => Err(format!(
            "unknown command {:?}; the commands are: {HELP}",
            printable_prefix(text)
        )),
    }
}

pub(super) fn parse_key(code: KeyCode, modifiers: KeyModifiers) -> Option<Command> {
    if modifiers.contains(KeyModifiers::CONTROL) {
        return (code == KeyCode::Char('c')).then_some(Command::Quit);
    }
    let action = |action| Some(Command::Replica(action, ReplicaRef::Selected));
    match code {
        KeyCode::Char(digit @ '1'..='5') => Some(Command::Select(usize::from(digit as u8 - b'1'))),
        KeyCode::Up => Some(Command::MoveSelection(-1)),
        KeyCode::Down => Some(Command::MoveSelection(1)),
        KeyCode::Char('k') => action(Action::Kill),
        KeyCode::Char('K') => Some(Command::Replica(Action::Kill, ReplicaRef::Leader)),
        KeyCode::Char('w') => Some(Command::KillWorker),
        KeyCode::Char('s') => action(Action::Pause),
        KeyCode::Char('c') => action(Action::Resume),
        KeyCode::Char('t') => action(Action::Terminate),
        KeyCode::Char('r') => action(Action::Start),
        KeyCode::Char('l') => Some(Command::Transfer(Some(ReplicaRef::Selected))),
        KeyCode::Char('q') => Some(Command::Quit),
        _ => None,
    }
}

fn target(name: &str) -> ReplicaRef {
    match name {
        "leader" => ReplicaRef::Leader,
        name => ReplicaRef::Named(name.to_owned()),
    }
}

/// Truncates the user's input and replaces its control characters, for use in an error.
pub(super) fn printable_prefix(text: &str) -> String {
    let printable = text.chars().map(|c| if c.is_control() { '?' } else { c });
    printable.take(QUOTED_INPUT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_parsed() {
        let named = |name: &str| ReplicaRef::Named(name.to_owned());
        let cases = [
            ("", None),
            ("   ", None),
            ("kill a", Some(Command::Replica(Action::Kill, named("a")))),
            (
                "  kill   leader ",
                Some(Command::Replica(Action::Kill, ReplicaRef::Leader)),
            ),
            ("kill worker", Some(Command::KillWorker)),
            ("pause b", Some(Command::Replica(Action::Pause, named("b")))),
            ("resume b", Some(Command::Replica(Action::Resume, named("b")))),
            ("stop c", Some(Command::Replica(Action::Terminate, named("c")))),
            ("start c", Some(Command::Replica(Action::Start, named("c")))),
            ("transfer", Some(Command::Transfer(None))),
            ("transfer b", Some(Command::Transfer(Some(named("b"))))),
            ("status", Some(Command::Status)),
            ("help", Some(Command::Help)),
            ("quit", Some(Command::Quit)),
        ];
        for (text, want) in cases {
            assert_eq!(parse_line(text), Ok(want), "{text:?}");
        }
    }

    #[test]
    fn invalid_lines_get_a_short_helpful_error() {
        let long = "x".repeat(5_000);
        let cases = [
            ("kill", "kill needs a target"),
            (
                "kill a b",
                "unknown command \"kill a b\"; the commands are: kill|",
            ),
            ("explode", "unknown command \"explode\""),
            ("\u{1b}[2J", "unknown command \"?[2J\""),
            (&long, "x\"; the commands are"),
        ];
        for (text, want) in cases {
            let error = parse_line(text).expect_err(want);
            assert!(error.contains(want), "{error}");
            assert!(error.len() < 250, "{error}");
        }
    }

    #[test]
    fn keys_map_to_commands() {
        let selected = |action| Some(Command::Replica(action, ReplicaRef::Selected));
        let cases = [
            ('1', Some(Command::Select(0))),
            ('5', Some(Command::Select(4))),
            ('6', None),
            ('0', None),
            ('k', selected(Action::Kill)),
            ('K', Some(Command::Replica(Action::Kill, ReplicaRef::Leader))),
            ('w', Some(Command::KillWorker)),
            ('s', selected(Action::Pause)),
            ('c', selected(Action::Resume)),
            ('t', selected(Action::Terminate)),
            ('r', selected(Action::Start)),
            ('l', Some(Command::Transfer(Some(ReplicaRef::Selected)))),
            ('q', Some(Command::Quit)),
            ('x', None),
        ];
        for (character, want) in cases {
            assert_eq!(
                parse_key(KeyCode::Char(character), KeyModifiers::NONE),
                want,
                "{character}"
            );
        }
        assert_eq!(
            parse_key(KeyCode::Char('c'), KeyModifiers::CONTROL),
            Some(Command::Quit)
        );
        assert_eq!(parse_key(KeyCode::Char('k'), KeyModifiers::CONTROL), None);
        assert_eq!(
            parse_key(KeyCode::Up, KeyModifiers::NONE),
            Some(Command::MoveSelection(-1))
        );
    }
}
