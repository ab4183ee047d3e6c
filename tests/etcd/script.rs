//! The script language of the differential tests, with one file for each area of the etcd API.
//!
//! A file is parsed completely before it runs, and errors give the line number. The module `comparison`
//! executes scripts.
//!
//! A line that starts with a space continues the previous one. The operations are:
//!
//! ```text
//! # a comment
//! Put key: "a" value: "1"             calls a method, with its message in protobuf's text format
//! every Range key: "a"                calls every replica; the responses must be equal
//! gone Range key: "a"                 repeats until no key is found; the last response counts
//! there Range key: "a"                repeats until a key is found
//! let L = LeaseGrant TTL: 60          saves the lease or member id as $L ($L.hex in hexadecimal)
//! token T = Authenticate name: "a"    saves the auth token as T
//! as T Put key: "a"                   sends that token with any step; an unknown name is sent literally
//! begin c Lock name: "l"              starts a call without waiting for it
//! end c                               waits for its response
//! drop c                              cancels it instead
//! open w Watch create_request {...}   opens a stream and sends the first message
//! send w cancel_request {...}         sends another message on the stream
//! take w 3                            waits for three items: events, or responses without events
//! close w                             closes the stream; items that were not taken are compared too
//! ctl get a -w json                   etcdctl; lines that begin with `|` are its standard input
//! follow 6 watch a --rev=1            etcdctl until it has printed six lines
//! get /health                         an HTTP request
//! post /v3/kv/put {"key": "YQ=="}     an HTTP POST with a body
//! lines 2 /v3/watch {...}             an HTTP POST that reads only two lines of the response
//! $times(129)[key: "k#"]              repeats a text, with the repetition's number for `#`
//! ```

use std::collections::BTreeMap;
use std::path::Path;

use prost_reflect::MethodDescriptor;

use crate::http::Request;

/// The areas of the API. Each has a script of that name in `scripts`.
pub(crate) const AREAS: &[&str] = &[
    "kv",
    "range",
    "txn",
    "compare",
    "compaction",
    "errors",
    "etcdctl",
    "lease",
    "watch",
    "etcdctl_more",
    "cluster",
    "alarms",
    "member_add",
    "lock",
    "election",
    "auth",
    "auth_calls",
    "gateway",
];

#[derive(Debug, Clone)]
pub(crate) struct Step {
    /// The step's text, joined into one line.
    pub(crate) text: String,
    pub(crate) line: usize,
    pub(crate) action: Action,
    /// The name of the token that is sent with the step.
    pub(crate) token: Option<String>,
}

/// What a step does. The module documentation lists the syntax.
#[derive(Debug, Clone)]
pub(crate) enum Action {
    Call(Call, CallMode),
    SaveId { name: String, call: Call },
    SaveToken { name: String, call: Call },
    StartCall { name: String, call: Call },
    AwaitCall { name: String },
    CancelCall { name: String },
    OpenStream { name: String, call: Call },
    Send { name: String, message: String },
    Receive { name: String, items: usize },
    CloseStream { name: String },
    Http(Request),
    Etcdctl { arguments: Vec<String>, input: String },
    EtcdctlStream { lines: usize, arguments: Vec<String> },
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) method: MethodDescriptor,
    pub(crate) message: String,
}

/// Which replicas a call goes to, and how often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallMode {
    NextReplica,
    /// To every replica. The responses must be equal apart from the ids and term in their headers.
    EveryReplica,
    /// To the next replica, repeatedly, until the call finds no key.
    UntilAbsent,
    /// To the next replica, repeatedly, until the call finds a key.
    UntilPresent,
}

impl Step {
    /// Returns whether this is a serializable read, which must go to the same replica as the previous step.
    pub(crate) fn is_serializable_read(&self) -> bool {
        ["serializable: true", "--consistency=s"]
            .iter()
            .any(|sign| self.text.contains(sign))
    }
}

pub(crate) fn load(area: &str) -> Result<Vec<Step>, String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("etcd/scripts")
        .join(area);
    let script = std::fs::read_to_string(path).map_err(|error| format!("{area}: {error}"))?;
    parse(&script).map_err(|why| format!("{area}: {why}"))
}

fn parse(script: &str) -> Result<Vec<Step>, String> {
    let mut steps: Vec<(usize, String, String)> = Vec::new();
    for (number, line) in (1..).zip(script.lines()) {
        let last = steps.last_mut();
        if line.trim().is_empty() || line.starts_with('#') {
        } else if let Some(input) = line.strip_prefix('|') {
            let (_, _, all) = last.ok_or_else(|| format!("line {number} is input without a step"))?;
            *all += input.strip_prefix(' ').unwrap_or(input);
            all.push('\n');
        } else if line.starts_with(' ') {
            let (_, text, _) = last.ok_or_else(|| format!("line {number} continues no step"))?;
            text.push(' ');
            *text += line.trim();
        } else {
            steps.push((number, line.trim().to_owned(), String::new()));
        }
    }
    let read = |(line, text, input): (usize, String, String)| {
        step(line, &text, input).map_err(|why| format!("line {line}: {why}: {text}"))
    };
    steps.into_iter().map(read).collect()
}

pub(crate) fn parse_step(text: &str) -> Result<Step, String> {
    step(0, text, String::new()).map_err(|why| format!("{why}: {text}"))
}

fn http(method: &'static str, text: &str, lines_max: usize) -> Action {
    let (path, body) = split(text);
    Action::Http(Request {
        method,
        path: path.to_owned(),
        body: body.to_owned(),
        lines_max,
    })
}

fn step(line: usize, text: &str, input: String) -> Result<Step, String> {
    let (word, rest) = split(text);
    if word == "as" {
        let (token, rest) = split(rest);
        let token = Some(token.to_owned());
        let text = text.to_owned();
        let same = step(line, rest, input)?;
        return Ok(Step { text, token, ..same });
    }
    let action = match word {
        "ctl" => Action::Etcdctl {
            arguments: split_arguments(rest)?,
            input,
        },
        "get" => http("GET", rest, usize::MAX),
        "post" => http("POST", rest, usize::MAX),
        "lines" => {
            let (lines, rest) = split(rest);
            http(
                "POST",
                rest,
                lines.parse().map_err(|_| "expected a number of lines")?,
            )
        }
        "follow" => {
            let (lines, rest) = split(rest);
            let lines = lines.parse().map_err(|_| "expected a number of lines")?;
            let arguments = split_arguments(rest)?;
            Action::EtcdctlStream { lines, arguments }
        }
        "open" | "begin" | "send" | "take" => {
            let (name, rest) = split(rest);
            let name = name.to_owned();
            match word {
                "open" => parse_call(rest).map(|call| Action::OpenStream { name, call })?,
                "begin" => parse_call(rest).map(|call| Action::StartCall { name, call })?,
                "send" => Action::Send {
                    name,
                    message: rest.to_owned(),
                },
                _ => Action::Receive {
                    name,
                    items: rest.parse().map_err(|_| "expected a number of items")?,
                },
            }
        }
        "let" | "token" => {
            let (name, rest) = rest.split_once(" = ").ok_or("expected NAME = CALL")?;
            let (name, call) = (name.to_owned(), parse_call(rest)?);
            match word {
                "let" => Action::SaveId { name, call },
                _ => Action::SaveToken { name, call },
            }
        }
        "close" => Action::CloseStream { name: rest.into() },
        "end" => Action::AwaitCall { name: rest.into() },
        "drop" => Action::CancelCall { name: rest.into() },
        "every" => Action::Call(parse_call(rest)?, CallMode::EveryReplica),
        "gone" => Action::Call(parse_call(rest)?, CallMode::UntilAbsent),
        "there" => Action::Call(parse_call(rest)?, CallMode::UntilPresent),
        _ => Action::Call(parse_call(text)?, CallMode::NextReplica),
    };
    Ok(Step {
        text: text.to_owned(),
        line,
        action,
        token: None,
    })
}

fn split(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim())
}

/// Splits a call into its method, which must exist, and its message.
pub(crate) fn parse_call(text: &str) -> Result<Call, String> {
    let (name, message) = split(text);
    let method = crate::message::method(name).ok_or_else(|| format!("there is no method {name:?}"))?;
    let message = message.to_owned();
    Ok(Call { method, message })
}

/// Splits arguments at spaces, except inside quotes.
fn split_arguments(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for letter in text.chars() {
        match (quote, letter) {
            (Some(end), letter) if letter == end => quote = None,
            (None, '"' | '\'') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, ' ') => words.extend(word.take()),
            (_, letter) => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    if quote.is_some() {
        return Err("a quote is not closed".to_owned());
    }
    Ok(words)
}

/// Expands `$times(3)[x]`, and the variables that `let` steps saved.
pub(crate) fn expand(text: &str, saved_ids: &BTreeMap<String, i128>) -> Result<String, String> {
    const TIMES: &str = "$times(";
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(TIMES) {
        expanded += before;
        let (count, after) = after.split_once(")[").ok_or("$times(NUMBER)[TEXT]")?;
        let count: usize = count.parse().map_err(|_| "$times(NUMBER)[TEXT]")?;
        let (what, after) = after.split_once(']').ok_or("$times(NUMBER)[TEXT]")?;
        if what.contains('#') {
            expanded.extend((0..count).map(|number| what.replace('#', &number.to_string())));
        } else {
            expanded += &what.repeat(count);
        }
        rest = after;
    }
    expanded += rest;
    for (name, number) in saved_ids {
        let name = format!("${name}");
        expanded = expanded.replace(&format!("{name}.hex"), &format!("{number:x}"));
        expanded = expanded.replace(&name, &number.to_string());
    }
    Ok(expanded)
}
