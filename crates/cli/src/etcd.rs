//! `quorate etcd`: runs one replica, configured with etcd's flags, environment variables or configuration
//! file. The binary does the same when it is invoked under the name `etcd`.

use std::ffi::OsString;
use std::path::Path;

use quorate::Builder;
use quorate_config::etcd::{self, CommandLine, Member};

use crate::exit::Failure;
use crate::output::write;
use crate::serve;

const AFTER_HELP: &str = "\
The binary does the same when it is called `etcd`. `quorate etcd --help` lists what each flag means here.

Example:
  quorate etcd --data-dir data --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://10.0.0.1:2379";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP, disable_help_flag = true)]
pub(crate) struct Arguments {
    /// etcd's flags
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    flags: Vec<OsString>,
}

impl Arguments {
    /// The process's arguments, if it was started under the name `etcd`.
    pub(crate) fn if_invoked_as_etcd() -> Option<Self> {
        let mut arguments = std::env::args_os();
        let is_etcd = Path::new(&arguments.next()?).file_name()? == "etcd";
        is_etcd.then(|| Self {
            flags: arguments.collect(),
        })
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let flags = match etcd::parse_command_line(&arguments.flags).map_err(Failure::Usage)? {
        CommandLine::Help => return write(&etcd::help()),
        CommandLine::Version => return write(&version()),
        CommandLine::Start(flags) => flags,
    };
    let member = Member::read(flags, &Vec::from_iter(std::env::vars_os())).map_err(Failure::Usage)?;
    let builder = builder(&member);
    builder.check().map_err(|error| serve::to_failure(&error))?;
    let log = serve::log::start_non_blocking(&member.settings.log_filter, member.settings.log_json)?;
    for warning in &member.warnings {
        tracing::warn!("{warning}");
    }
    if member.settings.memory_holder == Some(true) {
        quorate_process::setup::start_memory_holder();
    }
    serve::run_replica(builder, &log)
}

fn builder(member: &Member) -> Builder {
    let cluster = &member.cluster;
    let mut builder = Builder::from_settings(&member.settings)
        .name(member.name.as_str())
        .replicas(cluster.replicas.clone())
        .joins(cluster.join_only)
        .etcd_membership(true)
        .json_gateway(member.json_gateway)
        .listen_peers(cluster.listen_peers.clone())
        .listen_clients(cluster.listen_https_clients.clone())
        .listen_clients_without_tls(cluster.listen_http_clients.clone());
    if !cluster.listen_metrics.is_empty() {
        builder = builder.listen_http(cluster.listen_metrics.clone());
    }
    if let Some(tls) = &member.client_tls {
        builder = builder.client_tls(tls.clone());
    }
    if let Some(files) = &member.peer_tls {
        builder = builder.peer_tls(files.clone());
    }
    if let Some((cert, key)) = &member.peer_client_identity {
        builder = builder.peer_client_certificate(cert, key);
    }
    builder
}

/// Imitates `etcd --version`, reporting the etcd version whose API Quorate serves, and adds Quorate's own.
fn version() -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {}\nGit SHA: {}\nGo Version: none\nGo OS/Arch: {}/{architecture}\nQuorate: {}\n",
        quorate::unstable::ETCD_RELEASE,
        crate::about::commit(),
        std::env::consts::OS,
        env!("CARGO_PKG_VERSION"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `line` as the flags of member `a`. Returns `None` if the configuration is rejected.
    fn parse_member(data_dir: &Path, line: &str) -> Option<Member> {
        let line = format!("--name a --data-dir {} {line}", data_dir.display());
        let arguments = Vec::from_iter(line.split_whitespace().map(OsString::from));
        let Ok(CommandLine::Start(flags)) = etcd::parse_command_line(&arguments) else {
            panic!("{line} does not start a member");
        };
        Member::read(flags, &[])
            .ok()
            .filter(|member| builder(member).check().is_ok())
    }

    #[test]
    fn a_new_member_needs_no_client_urls_of_the_others() {
        let directory = tempfile::tempdir().unwrap();
        for line in [
            "--initial-cluster a=http://h:2380,b=http://h:2381,c=http://h:2382 --listen-client-urls http://0.0.0.0:7",
            "--initial-cluster c=http://c:1,=http://b:1,a=http://a:1,=http://d:1 --initial-cluster-state existing",
        ] {
            parse_member(directory.path(), line).expect(line);
        }
    }

    #[test]
    fn initial_cluster_that_is_rejected_at_bootstrap_is_accepted_on_restart() {
        let directory = tempfile::tempdir().unwrap();
        // `joins` means that the member joins an existing cluster instead of bootstrapping a new one.
        let joins = |line: &str| parse_member(directory.path(), line).map(|member| member.cluster.join_only);
        let lines = [
            "--initial-cluster a=http://a:1,b=http://b:1,c=http://c:1,d=http://d:1,e=http://e:1,f=http://f:1",
            "--initial-cluster a=http://a:1 --initial-cluster-state existing",
            "--initial-cluster b=http://localhost:2380",
            "--initial-cluster a=https://a:1",
            "--initial-cluster a=http://a:1 --initial-advertise-peer-urls http://a:2",
        ];
        assert_eq!(lines.map(joins), [None; 5]);
        assert!(joins(&format!("{} --initial-cluster-state existing", lines[0])).is_some());
        // This file marks the data directory as initialized, so the next start is a restart.
        std::fs::write(directory.path().join("IDENTITY"), "").unwrap();
        assert_eq!(lines.map(joins), [Some(true); 5]);
    }
}
