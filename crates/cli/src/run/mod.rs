//! `quorate run`: several hosts (candidates) compete in a named election (a role). Only the winner runs the
//! program and its hooks, and holds the virtual IP address.

mod file;
mod flags;
mod keepalived;
mod times;

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use quorate_supervisor::{ClientFactory, Error, Settings};
use tokio::runtime::Builder;

use self::flags::{CheckFlags, RoleFlags};
use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::log_queue::NonBlockingLog;

const AFTER_HELP: &str = "\
Every candidate host runs the same command. One is elected to hold the role; the others are standbys.

The program, the hooks and the checks get QUORATE_FENCING_TOKEN, QUORATE_ROLE, QUORATE_CANDIDATE,
QUORATE_VIP and QUORATE_INTERFACE. SIGTERM, SIGINT and SIGQUIT stop the program and release the
role, and the exit code is then the program's. SIGHUP reloads --config. Without --config it is only
forwarded to the program, like SIGUSR1 and SIGUSR2.

Examples:
  quorate run --role scheduler -- ./scheduler --config scheduler.toml
  quorate run --role milvus --vip 192.0.2.10/24 --interface eth0 \\
      --check 'curl -sf 127.0.0.1:9091/healthz' -- milvus run standalone
  quorate run --role db --standby-time 12s \\
      --on-active 'docker start db' --on-standby 'docker stop db'
  quorate run --from-keepalived /etc/keepalived/keepalived.conf >roles.toml
  quorate run --config roles.toml";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP, group = flags::service_group(), group = flags::checks_group())]
pub(crate) struct Arguments {
    /// The role to campaign for
    #[arg(long, value_name = "NAME", required_unless_present_any = ["config", "from_keepalived"])]
    role: Option<String>,

    /// This candidate's name, unique within the role. The default is the host name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,

    /// Run every role of this TOML file, or only --role
    #[arg(long, value_name = "FILE", group = "service", conflicts_with_all = ["RoleFlags", "CheckFlags"])]
    config: Option<PathBuf>,

    /// Translate this keepalived.conf into a file for --config, print it, report untranslated lines, and exit
    #[arg(
        long,
        value_name = "FILE",
        group = "service",
        conflicts_with_all = ["role", "name", "config", "RoleFlags", "CheckFlags"]
    )]
    from_keepalived: Option<PathBuf>,

    #[command(flatten)]
    flags: RoleFlags,

    #[command(flatten)]
    checks: CheckFlags,

    #[command(flatten)]
    connection: ConnectionFlags,
}

pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    if let Some(path) = &arguments.from_keepalived {
        return keepalived::print_translation(path);
    }
    // Use one thread, so that a hung supervisor also stops renewing its lease, and loses the role.
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))?;
    quorate_host::keep_spare_thread(runtime.handle(), || ());
    let log = NonBlockingLog::start(false)?;
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_env_filter("off,quorate_supervisor=info,quorate_client::topology::tracker=warn")
        .with_writer(move || writer.clone())
        .with_ansi(io::stderr().is_terminal())
        .with_target(false)
        .init();
    let result = runtime.block_on(async {
        match supervisor(arguments).map_err(Failure::Usage)?.await {
            Ok(code) => Ok(code),
            Err(Error::Setup(message)) => Err(Failure::Usage(message)),
            Err(Error::Failed(message)) => Err(Failure::Failed(message)),
            Err(Error::Cluster(error)) => Err(Failure::from(*error)),
        }
    });
    log.exit(result)
}

fn supervisor(arguments: Arguments) -> Result<LocalBoxFuture<'static, Result<u8, Error>>, String> {
    let Arguments {
        role,
        name,
        config,
        flags,
        checks,
        connection,
        ..
    } = arguments;
    let connect: ClientFactory =
        Box::new(move || connection.worker_client().map_err(|failure| failure.to_string()));
    let Some(path) = config else {
        let settings = flags.into_settings(role.unwrap_or_default(), name, vec![checks])?;
        return Ok(quorate_supervisor::run(settings, connect, None));
    };
    let load_all = move || file::load(&path, name.as_deref());
    let Some(role) = role else {
        // Create a client only to check the connection flags.
        drop(connect()?);
        return Ok(quorate_supervisor::run_roles(Box::new(load_all)).boxed_local());
    };
    let load = move || -> Result<Settings, String> {
        let found = load_all()?
            .into_iter()
            .find(|settings| settings.service.role == role);
        found.ok_or_else(|| format!("the file of --config has no role {role:?}"))
    };
    Ok(quorate_supervisor::run(load()?, connect, Some(Box::new(load))))
}
