//! The command lines and the environment of a supervised program, its hooks and its health checks.

use std::env;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{Access, access};
use rustix::process::Signal;

use super::process::set_new_process_group;
use crate::settings::Service;

const TOKEN_VARIABLE: &str = "QUORATE_FENCING_TOKEN";

/// The variables that hold this process's own login, or the operator's.
fn credential_variables() -> impl Iterator<Item = &'static str> {
    let own = [
        "QUORATE_USER",
        "QUORATE_PASSWORD_FILE",
        "QUORATE_SECRET",
        "QUORATE_SECRET_FILE",
    ];
    // An operator's shell has these for etcdctl. Any other user in them is meant for the program.
    let is_operator =
        env::var("ETCDCTL_USER").is_ok_and(|user| user.split(':').next() == Some("quorate-operator"));
    let of_etcdctl = is_operator.then_some(["ETCDCTL_USER", "ETCDCTL_PASSWORD"]);
    let all = own.into_iter().chain(of_etcdctl.into_iter().flatten());
    all.filter(|name| env::var_os(name).is_some())
}

pub(super) fn log_withheld_variables() {
    let variables = Vec::from_iter(credential_variables()).join(" ");
    if !variables.is_empty() {
        tracing::info!(
            variables,
            "programs and hooks do not get these variables; to give one a login, start it through `env`"
        );
    }
}

pub(super) fn without_credentials(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for name in credential_variables() {
        command.env_remove(name);
    }
    command
}

pub(super) fn program(service: &Service, fencing_token: u64) -> Option<Command> {
    let (program, arguments) = service.program.split_first()?;
    let mut command = for_service(service, program, Some(fencing_token));
    command.args(arguments);
    Some(command)
}

/// The command for a hook or a check. The script is passed in the environment, so that a `pgrep -f` or `pkill
/// -f` in the script does not match the script's own shell.
pub(super) fn shell(service: &Service, script: &str, fencing_token: Option<u64>) -> Command {
    let mut command = for_service(service, "/bin/sh".as_ref(), fencing_token);
    command
        .args(["-c", r#"eval "unset QUORATE_SCRIPT; $QUORATE_SCRIPT""#, "sh"])
        .env("QUORATE_SCRIPT", script)
        .stdin(Stdio::null());
    command
}

fn for_service(service: &Service, program: &OsStr, fencing_token: Option<u64>) -> Command {
    let vips: Vec<String> = service.vips.iter().map(|vip| vip.ip.to_string()).collect();
    let mut command = without_credentials(program);
    set_new_process_group(&mut command, Signal::KILL);
    if service.role.is_empty() {
        return command;
    }
    command
        .env("QUORATE_ROLE", &service.role)
        .env("QUORATE_CANDIDATE", &service.candidate)
        .env("QUORATE_VIP", vips.join(" "))
        .env("QUORATE_INTERFACE", &service.interface);
    match fencing_token {
        Some(fencing_token) => command.env(TOKEN_VARIABLE, fencing_token.to_string()),
        None => command.env_remove(TOKEN_VARIABLE),
    };
    command
}

pub(super) fn is_executable(program: &OsStr) -> bool {
    let runs = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    if program.as_encoded_bytes().contains(&b'/') {
        return runs(Path::new(program));
    }
    let path = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    env::split_paths(&path).any(|directory| runs(&directory.join(program)))
}
