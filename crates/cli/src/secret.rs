//! `quorate secret`: creates the cluster's secret, and prints the built-in logins and the CA that derive from it.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use quorate_tls::{BuiltInLogin, Secret, Secrets, client_port_cas};

use crate::connect::load_secrets;
use crate::exit::Failure;
use crate::output::{make_stdout_private, write};

const CREATE_HELP: &str = "\
Only its owner can read the file, and an existing file is never replaced. Give every replica a copy.

Example:
  quorate secret create quorate.secret";

const LOGIN_HELP: &str = "\
Of several secrets, the first is used.

Examples:
  export QUORATE_USER=$(quorate secret login worker --secret-file quorate.secret)
  export ETCDCTL_USER=$(quorate secret login operator --secret-file quorate.secret) ETCDCTL_CACERT=quorate.crt";

const PASSWORD_HELP: &str = "\
Of several secrets, the first is used.

Example:
  quorate secret password worker --secret-file quorate.secret > worker.password
  export QUORATE_USER=quorate-worker QUORATE_PASSWORD_FILE=worker.password";

const CA_HELP: &str = "\
Clients of etcd and stored users need this file for TLS. It has one CA for each secret, and is not confidential.

Example:
  quorate secret ca --secret-file quorate.secret > quorate.crt
  export ETCDCTL_CACERT=quorate.crt";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write a new random secret to a file
    #[command(after_help = CREATE_HELP)]
    Create {
        /// The file to create, or `-` for standard output
        file: PathBuf,
    },
    /// Print a built-in login as NAME:PASSWORD
    #[command(after_help = LOGIN_HELP)]
    Login(LoginArguments),
    /// Print only the password of a built-in login, for a password file
    #[command(after_help = PASSWORD_HELP)]
    Password(LoginArguments),
    /// Print the CA with which clients verify the replicas (PEM)
    #[command(after_help = CA_HELP)]
    Ca(SecretFlag),
}

#[derive(Debug, Args)]
struct LoginArguments {
    /// Which login to print
    login: Login,
    #[command(flatten)]
    secret: SecretFlag,
}

#[derive(Debug, Args)]
struct SecretFlag {
    /// The cluster's secret. QUORATE_SECRET_FILE or QUORATE_SECRET also sets this
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Login {
    /// May work in any pool, and campaign for any role
    Worker,
    /// May do everything
    Operator,
    /// May read the status, pools, roles and metrics, but no payload, row or key
    Viewer,
}

pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.command {
        Command::Create { file } => create(&file),
        Command::Login(arguments) => {
            let (name, password) = name_and_password(arguments)?;
            write_privately(&format!("{name}:{password}\n"))
        }
        Command::Password(arguments) => {
            let (_, password) = name_and_password(arguments)?;
            write_privately(&format!("{password}\n"))
        }
        Command::Ca(secret) => {
            let cas = client_port_cas(&secret.load()?);
            write(&cas.map_err(|error| Failure::Failed(error.to_string()))?)
        }
    }
}

fn name_and_password(arguments: LoginArguments) -> Result<(&'static str, String), Failure> {
    let login = match arguments.login {
        Login::Worker => BuiltInLogin::Worker,
        Login::Operator => BuiltInLogin::Operator,
        Login::Viewer => BuiltInLogin::Viewer,
    };
    let secrets = arguments.secret.load()?;
    Ok((login.name(), secrets.first().password(login.name())))
}

impl SecretFlag {
    fn load(self) -> Result<Secrets, Failure> {
        const MISSING: &str = "this command needs the cluster's secret; give it with --secret-file, QUORATE_SECRET_FILE or QUORATE_SECRET";
        load_secrets(self.secret_file)?.ok_or_else(|| Failure::Usage(MISSING.to_owned()))
    }
}

fn create(path: &Path) -> Result<(), Failure> {
    let secret = Secret::generate_text().map_err(|error| Failure::Failed(error.to_string()))?;
    let line = format!("{secret}\n");
    if path == Path::new("-") {
        return write_privately(&line);
    }
    write_new_file(path, &line).map_err(|error| {
        let path = path.display();
        Failure::Failed(match error.kind() {
            io::ErrorKind::AlreadyExists => {
                format!("{path} exists, and a cluster may depend on it; use it, or choose another name")
            }
            _ => format!("cannot write {path}: {error}"),
        })
    })
}

fn write_privately(text: &str) -> Result<(), Failure> {
    make_stdout_private();
    write(text)
}

fn write_new_file(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if written.is_err() {
        // An incomplete file would make the next attempt fail too.
        let _ = fs::remove_file(path);
    }
    written
}
