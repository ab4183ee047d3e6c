//! `quorate proxy`: a sidecar that serves the etcd API to a local client, and hides replica failures from it.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::Credentials;
use quorate_config::address::{Endpoint, endpoints, http_address};
use quorate_config::value;
use quorate_host::{Network, Tcp};
use quorate_proxy::{Error, Proxy, Settings};
use quorate_supervisor::{is_program_stopped, run_program};
use quorate_tls::{BuiltInLogin, PasswordUse};
use tokio::runtime::Builder;

use crate::connect::{flag_error, seed_addresses, tls_files};
use crate::exit::Failure;
use crate::serve;
use crate::signals::Signals;

const AFTER_HELP: &str = "\
Give the client only the proxy's address. When a replica fails, the proxy switches to another, resends
calls without applying a write twice, and continues watches, keepalives, locks and elections.

If a PROGRAM is given, the proxy runs it and forwards signals to it. When the program exits, the proxy
revokes the program's leases and exits with the same code. With --fence-ttl, the program is suspended
while its leases cannot be renewed, and a waiting standby takes over after that TTL. The
standby's own startup comes on top. `quorate fence list` shows whether a standby is known.

Examples:
  quorate proxy --seeds 10.0.0.1,10.0.0.2,10.0.0.3
  quorate proxy --seeds 10.0.0.1 --fence-ttl 3s --standby-for /jobs/leader -- ./scheduler
  quorate proxy --seeds 10.0.0.1,10.0.0.2,10.0.0.3 -- milvus run querynode";

/// The value of one `--seeds`, which may be repeated.
type Endpoints = Vec<Endpoint>;

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// Replicas to connect to, separated by commas: HOST, HOST:PORT or a URL. One running replica is enough to discover
    /// the others
    #[arg(
        long,
        visible_alias = "endpoints",
        env = "QUORATE_SEEDS",
        value_name = "ADDRESSES",
        required = true,
        value_parser = endpoints
    )]
    seeds: Vec<Endpoints>,

    /// The address for clients, without TLS
    #[arg(long, env = "QUORATE_PROXY_LISTEN", value_name = "HOST:PORT", default_value = "127.0.0.1:2379", value_parser = listen_address)]
    listen: String,

    /// A further address that serves only /livez, /readyz and /metrics. A port alone means all IPv4 interfaces
    #[arg(long, env = "QUORATE_PROXY_HTTP", value_name = "[HOST:]PORT", value_parser = probe_address)]
    http: Option<String>,

    /// Use TLS, and verify the replicas with the worker's password in this file. The proxy does not log in with it
    #[arg(long, env = "QUORATE_PROXY_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// Use TLS, and verify the replicas' certificates with this CA (PEM), such as that of `quorate secret ca`. This
    /// takes precedence over --password-file
    #[arg(long, env = "QUORATE_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// The proxy's certificate, for replicas that require one (PEM). Clients do not inherit its auth user
    #[arg(long, env = "QUORATE_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// The private key of --tls-cert (PEM)
    #[arg(long, env = "QUORATE_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// Let a standby take over when the program has been frozen or cut off for this long, from 2s to 60s.
    /// The program is suspended before that, and resumed if it still has its leases
    #[arg(long, env = "QUORATE_FENCE_TTL", value_name = "DURATION", requires = "program", value_parser = fence_ttl)]
    fence_ttl: Option<Duration>,

    /// Keep the program suspended for as long as the cluster is unavailable, instead of killing it after twice its
    /// lease's TTL. For a program whose restart needs a person, such as Vault
    #[arg(long, env = "QUORATE_KEEP_SUSPENDED", requires = "fence_ttl", value_parser = clap::builder::BoolishValueParser::new())]
    keep_suspended: bool,

    /// Keys, separated by commas, whose fenced holder the program can replace. A key counts once the program has read
    /// or watched a range with it, and while the program responds
    #[arg(long, env = "QUORATE_STANDBY_FOR", value_name = "KEYS", requires = "fence_ttl", value_delimiter = ',', value_parser = standby_key)]
    standby_for: Vec<String>,

    /// The log level: error, warn, info or debug
    #[arg(long, env = "QUORATE_LOG", value_name = "LEVEL", default_value = "info", value_parser = quorate_config::log_filter::parse)]
    log: String,

    /// A program to run, and its arguments. It must stay in the foreground
    #[arg(last = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

fn listen_address(text: &str) -> Result<String, String> {
    match &endpoints(text)?[..] {
        [Endpoint { tls: Some(true), .. }] => Err("the proxy does not serve TLS; use http://".to_owned()),
        [endpoint] => Ok(endpoint.address.clone()),
        _ => Err("expected one address".to_owned()),
    }
}

fn fence_ttl(text: &str) -> Result<Duration, String> {
    let ttl = value::duration(text, Some(Duration::from_secs(1)))?;
    if (2..=60).contains(&ttl.as_secs()) && ttl.subsec_nanos() == 0 {
        Ok(ttl)
    } else {
        Err("expected whole seconds from 2s to 60s".to_owned())
    }
}

fn standby_key(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("a key is empty".to_owned()),
        key => Ok(key.to_owned()),
    }
}

fn probe_address(text: &str) -> Result<String, String> {
    let address = http_address(text)?;
    Ok(if address.starts_with(':') {
        format!("0.0.0.0{address}")
    } else {
        address
    })
}

pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    let tls = tls_files(&arguments.tls_ca, &arguments.tls_cert, &arguments.tls_key)?;
    let password_file = arguments.password_file.as_deref().filter(|_| tls.is_none());
    let seeds = seed_addresses(&arguments.seeds, tls.is_some() || password_file.is_some())?;
    let mut network: Arc<dyn Network> = Arc::new(Tcp);
    if password_file.is_some() {
        let worker = Credentials::parse(BuiltInLogin::Worker.name(), password_file).map_err(flag_error)?;
        network = worker.network(network, PasswordUse::CheckOnly);
    }
    if seeds.iter().all(|seed| *seed == arguments.listen) {
        return Err(Failure::Usage(format!(
            "--seeds names the proxy's own address {}; list the replicas, or change --listen",
            arguments.listen
        )));
    }
    let log = serve::log::start_non_blocking(&arguments.log, false)?;
    let settings = Settings {
        listen: arguments.listen,
        http: arguments.http,
        seeds,
        tls,
        has_child_process: !arguments.program.is_empty(),
        fence_ttl: arguments.fence_ttl,
        keep_suspended: arguments.keep_suspended,
        standby_for: arguments.standby_for,
    };
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))?;
    quorate_host::keep_spare_thread(runtime.handle(), || ());
    let code = runtime.block_on(Box::pin(serve(network, settings, &arguments.program)));
    // Do not wait for blocking tasks, so that a pending DNS lookup cannot delay the exit.
    runtime.shutdown_background();
    log.exit(code)
}

/// Runs the proxy until `program` exits or, without a program, until a signal. Returns the exit code.
async fn serve(network: Arc<dyn Network>, settings: Settings, program: &[OsString]) -> Result<u8, Failure> {
    let fence_ttl = settings.fence_ttl.unwrap_or_default();
    let mut proxy = Proxy::start_on(network, settings)
        .await
        .map_err(|error| match error {
            Error::Tls(_) => Failure::Usage(error.to_string()),
            Error::Listen(..) => Failure::Failed(error.to_string()),
        })?;
    let code = match program {
        [] => {
            Signals::new()?.next().await;
            Ok(0)
        }
        _ => match run_program(program, proxy.start_fence(is_program_stopped), fence_ttl).await {
            Ok(code) => {
                proxy.revoke_child_leases().await;
                Ok(code)
            }
            Err(quorate_supervisor::Error::Setup(message)) => Err(Failure::Usage(message)),
            Err(error) => Err(Failure::Failed(error.to_string())),
        },
    };
    proxy.stop().await;
    code
}

#[cfg(test)]
mod tests {
    use clap::Args;
    use quorate_config::environment::Environment;

    #[test]
    fn every_flag_has_a_known_variable() {
        let command = super::Arguments::augment_args(clap::Command::new("proxy"));
        for flag in command.get_arguments().filter(|flag| !flag.is_positional()) {
            let variable = flag.get_env().unwrap_or_else(|| panic!("{}", flag.get_id()));
            assert_eq!(Environment::new([(variable, "1")]).unknown(), []);
        }
    }
}
