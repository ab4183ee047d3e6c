//! Runs external commands, and turns their error output into errors.

use std::process::{Command, Stdio};

use crate::error::KitError;

pub(super) fn run(program: &str, arguments: &[&str]) -> Result<(), KitError> {
    output(program, arguments).map(drop)
}

pub(super) fn ip(arguments: &[&str]) -> Result<(), KitError> {
    run("ip", arguments)
}

pub(super) fn output(program: &str, arguments: &[&str]) -> Result<String, KitError> {
    let failed = |message: String| KitError::Command {
        command: format!("{program} {}", arguments.join(" ")),
        said: message,
    };
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output();
    let output = output.map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(failed(
        message.lines().map(str::trim).collect::<Vec<_>>().join(" "),
    ))
}
