//! The script language of the differential tests, with one file for each area.
//!
//! A file is parsed completely before it runs, and errors give the line number. The module `run` executes
//! scripts.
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
//! send w cancel_request {...}         sends another
//! take w 3                            waits for three items: events, or responses without events
//! close w                             closes the stream; items that were not taken are compared too
//! ctl get a -w json                   etcdctl; lines that begin with `|` are its standard input
//! follow 6 watch a --rev=1            etcdctl until it has printed six lines
//! get /health                         an HTTP request
//! post /v3/kv/put {"key": "YQ=="}     one with a body
//! lines 2 /v3/watch {...}             the same, until two lines have come
//! $times(129)[key: "k#"]              repeats a text, with the repetition's number for `#`
//! ```

use std::collections::BTreeMap;

use crate::http::Request;

/// One operation.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    /// The step's text, joined into one line.
    pub(crate) text: String,
    /// The line number in the script.
    pub(crate) line: usize,
    pub(crate) action: Action,
    /// The name of the token that is sent with it.
    pub(crate) token: Option<String>,
}

/// What a step does. The module documentation lists the syntax.
#[derive(Debug, Clone)]
pub(crate) enum Action {
    Call {
        method: String,
        message: String,
        mode: CallMode,
    },
    Let {
        name: String,
        method: String,
        message: String,
    },
    Token {
        name: String,
        method: String,
        message: String,
    },
    Begin {
        name: String,
        method: String,
        message: String,
    },
    End {
        name: String,
    },
    Drop {
        name: String,
    },
    Open {
        stream: String,
        method: String,
        message: String,
    },
    Send {
        stream: String,
        message: String,
    },
    Take {
        stream: String,
        items: usize,
    },
    Close {
        stream: String,
    },
    Http(Request),
    Ctl {
        arguments: Vec<String>,
        input: String,
    },
    Follow {
        lines: usize,
        arguments: Vec<String>,
    },
}

/// Which replicas a call goes to, and how often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallMode {
    /// To the next replica.
    Once,
    /// To every replica. The responses must be equal once the responder is masked.
    Every,
    /// To the next replica, repeatedly, until the call finds no key.
    UntilGone,
    /// To the next replica, repeatedly, until the call finds a key.
    UntilPresent,
}

impl Step {
    /// Returns whether this is a serializable read, which must go to the same replica as the previous step.
    pub(crate) fn is_stale_read(&self) -> bool {
        ["serializable: true", "--consistency=s"]
            .iter()
            .any(|sign| self.text.contains(sign))
    }
}

/// Parses a script.
pub(crate) fn parse(script: &str) -> Result<Vec<Step>, String> {
    let mut steps: Vec<(usize, String, String)> = Vec::new();
    for (number, line) in (1..).zip(script.lines()) {
        let last = steps.last_mut();
        if line.trim().is_empty() || line.starts_with('#') {
        } else if let Some(input) = line.strip_prefix('|') {
            let (_, _, all) = last.ok_or_else(|| format!("line {number} is input of nothing"))?;
            *all += input.strip_prefix(' ').unwrap_or(input);
            all.push('\n');
        } else if line.starts_with(' ') {
            let (_, text, _) = last.ok_or_else(|| format!("line {number} continues nothing"))?;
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

/// Parses one generated step.
pub(crate) fn call(text: String) -> Result<Step, String> {
    step(0, &text, String::new()).map_err(|why| format!("{why}: {text}"))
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
        "ctl" => Action::Ctl {
            arguments: split_arguments(rest)?,
            input,
        },
        "get" => http("GET", rest, usize::MAX),
        "post" => http("POST", rest, usize::MAX),
        "lines" => {
            let (lines, rest) = split(rest);
            http("POST", rest, lines.parse().map_err(|_| "how many lines?")?)
        }
        "follow" => {
            let (lines, rest) = split(rest);
            let lines = lines.parse().map_err(|_| "how many lines?")?;
            let arguments = split_arguments(rest)?;
            Action::Follow { lines, arguments }
        }
        "open" => {
            let (stream, rest) = split(rest);
            let (method, message) = parse_call(rest)?;
            let stream = stream.to_owned();
            Action::Open {
                stream,
                method,
                message,
            }
        }
        "send" => {
            let (stream, message) = split(rest);
            let (stream, message) = (stream.to_owned(), message.to_owned());
            Action::Send { stream, message }
        }
        "take" => {
            let (stream, items) = split(rest);
            let items = items.parse().map_err(|_| "how many things?")?;
            let stream = stream.to_owned();
            Action::Take { stream, items }
        }
        "close" => Action::Close {
            stream: rest.to_owned(),
        },
        "let" => {
            let (name, rest) = rest.split_once(" = ").ok_or("let NAME = CALL")?;
            let (method, message) = parse_call(rest)?;
            let name = name.to_owned();
            Action::Let {
                name,
                method,
                message,
            }
        }
        "token" => {
            let (name, rest) = rest.split_once(" = ").ok_or("token NAME = CALL")?;
            let (method, message) = parse_call(rest)?;
            let name = name.to_owned();
            Action::Token {
                name,
                method,
                message,
            }
        }
        "begin" => {
            let (name, rest) = split(rest);
            let (method, message) = parse_call(rest)?;
            let name = name.to_owned();
            Action::Begin {
                name,
                method,
                message,
            }
        }
        "end" => Action::End {
            name: rest.to_owned(),
        },
        "drop" => Action::Drop {
            name: rest.to_owned(),
        },
        "every" | "gone" | "there" => {
            let (method, message) = parse_call(rest)?;
            let mode = match word {
                "every" => CallMode::Every,
                "gone" => CallMode::UntilGone,
                _ => CallMode::UntilPresent,
            };
            Action::Call {
                method,
                message,
                mode,
            }
        }
        _ => {
            let (method, message) = parse_call(text)?;
            let mode = CallMode::Once;
            Action::Call {
                method,
                message,
                mode,
            }
        }
    };
    let text = text.to_owned();
    let token = None;
    Ok(Step {
        text,
        line,
        action,
        token,
    })
}

fn split(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim())
}

/// Splits a call into its method, which must exist, and its message.
fn parse_call(text: &str) -> Result<(String, String), String> {
    let (method, message) = split(text);
    match crate::message::method(method) {
        Some(_) => Ok((method.to_owned(), message.to_owned())),
        None => Err(format!("there is no call {method:?}")),
    }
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

/// Expands `$times(3)[x]`, and the names of numbers that a server chose.
pub(crate) fn expand(text: &str, names: &BTreeMap<String, i128>) -> Result<String, String> {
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
    for (name, number) in names {
        let name = format!("${name}");
        expanded = expanded.replace(&format!("{name}.hex"), &format!("{number:x}"));
        expanded = expanded.replace(&name, &number.to_string());
    }
    Ok(expanded)
}
