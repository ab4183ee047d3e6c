//! `quorate role`: shows and moves the roles that `quorate run` and other candidates compete for.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, Roles, v1};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::connect::Connection;
use crate::exit::Failure;
use crate::output::table::{Column, left, pairs, right};
use crate::output::time::{millis, utc};
use crate::output::{Listed, Output, note, tabled};

/// How often `transfer` checks whether the role has moved.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Arguments of `quorate role`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the roles and their holders
    #[command(after_help = "Example: quorate role list --output json")]
    List,
    /// Show a role's holder and candidates
    #[command(after_help = "Example: quorate role show milvus --output json | jq -r .holder.name")]
    Show {
        /// The role's name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        role: String,
    },
    /// Ask the holder to stop, and wait until another candidate holds the role
    #[command(after_help = "Examples:
  quorate role transfer milvus
  quorate role transfer milvus --to host-b --deadline-ms 60s")]
    Transfer {
        /// The role's name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        role: String,
        /// The new holder [default: the eligible standby with the highest priority]
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        to: Option<String>,
        /// Also stop renewing the holder's grant, so that it has at most one TTL to stop
        #[arg(long)]
        force: bool,
    },
}

/// A role, as JSON.
#[derive(Debug, Serialize)]
struct View {
    name: String,
    /// `active`, `stopping`, `revoked` or `vacant`.
    state: &'static str,
    holder: Option<Holder>,
    successor: Option<String>,
    candidates: Vec<Candidate>,
}

#[derive(Debug, Serialize)]
struct Holder {
    name: String,
    token: u64,
    since_ms: u64,
}

#[derive(Debug, Serialize)]
struct Candidate {
    name: String,
    /// `holder`, `standby` or `ineligible`.
    state: &'static str,
    priority: u32,
    ttl_ms: u64,
    preempt_after_ms: Option<u64>,
}

/// Runs one command.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Arguments { connection, command } = arguments;
    let timeout = connection.deadline();
    let run = async move |client: &Client, output: &Output| {
        let roles = client.roles();
        let role = match command {
            Command::List => {
                let views: Vec<View> = roles.list().await?.into_iter().map(View::of).collect();
                return output.rows(&views);
            }
            Command::Show { role } => existing(&roles, &role).await?,
            Command::Transfer { role, to, force } => {
                let role = transfer(&roles, &role, to.as_deref(), force, timeout).await?;
                warn_of_preemption(&role);
                role
            }
        };
        let view = View::of(role);
        output.result(&view, || view.show())
    };
    connection.run(run).await
}

async fn existing(roles: &Roles, role: &str) -> Result<v1::RoleInfo, Failure> {
    roles.get(role).await?.ok_or_else(|| {
        Failure::Failed(format!(
            "the role {role:?} has no candidates; `quorate role list` shows the roles that do"
        ))
    })
}

async fn transfer(
    roles: &Roles,
    role: &str,
    to: Option<&str>,
    force: bool,
    timeout: Duration,
) -> Result<v1::RoleInfo, Failure> {
    let deadline = Instant::now() + timeout;
    let before = existing(roles, role).await?;
    let mut current = match force {
        true => roles.revoke(role, to).await?,
        false => roles.transfer(role, to).await?,
    };
    loop {
        if let Some(holder) = current.holder.as_ref().filter(|holder| !holder.stop_requested) {
            // The role goes to the next candidate in line if the successor does not take it.
            let is_back = before.holder.is_some_and(|before| before.name == holder.name);
            let has_failed = match to {
                Some(to) => holder.name != to,
                None => is_back && !force && current.candidates.iter().any(|one| one.name != holder.name),
            };
            return match has_failed {
                true => Err(Failure::Failed(format!(
                    "the successor did not take the role; {} holds it now",
                    holder.name
                ))),
                false => Ok(current),
            };
        }
        if Instant::now() >= deadline {
            return Err(Failure::Unavailable(match current.holder {
                Some(holder) => format!(
                    "{} was asked to stop but has not stopped yet; the transfer continues, and --force limits it to one TTL",
                    holder.name
                ),
                None => "the holder has stopped, but no candidate has taken the role yet".to_owned(),
            }));
        }
        sleep(POLL_INTERVAL).await;
        current = existing(roles, role).await?;
    }
}

/// Warns of each candidate that will undo a transfer.
fn warn_of_preemption(role: &v1::RoleInfo) {
    let Some(holder) = role.candidates.iter().find(|one| one.holds) else {
        return;
    };
    for other in role
        .candidates
        .iter()
        .filter(|one| one.priority > holder.priority)
    {
        if let Some(delay_ms) = other.preempt_after_ms {
            note(&format!(
                "{} has a higher priority and preempts after {}; stop it to keep the role on {}",
                other.name,
                millis(delay_ms),
                holder.name
            ));
        }
    }
}

impl View {
    fn of(role: v1::RoleInfo) -> Self {
        let candidate = |candidate: v1::RoleCandidate| Candidate {
            name: candidate.name,
            state: match (candidate.holds, candidate.eligible) {
                (true, _) => "holder",
                (false, true) => "standby",
                (false, false) => "ineligible",
            },
            priority: candidate.priority,
            ttl_ms: candidate.ttl_ms,
            preempt_after_ms: candidate.preempt_after_ms,
        };
        Self {
            name: role.name,
            state: match &role.holder {
                None => "vacant",
                Some(holder) if holder.revoked => "revoked",
                Some(holder) if holder.stop_requested => "stopping",
                Some(_) => "active",
            },
            holder: role.holder.map(|holder| Holder {
                name: holder.name,
                token: holder.token,
                since_ms: holder.since_ms,
            }),
            successor: Some(role.successor).filter(|name| !name.is_empty()),
            candidates: role.candidates.into_iter().map(candidate).collect(),
        }
    }

    fn show(&self) -> String {
        let mut lines = vec![("role", self.name.clone()), ("state", self.state.to_owned())];
        if let Some(holder) = &self.holder {
            lines.push(("holder", holder.name.clone()));
            lines.push(("token", holder.token.to_string()));
            lines.push(("since", utc(holder.since_ms)));
        }
        lines.extend(self.successor.clone().map(|name| ("successor", name)));
        format!("{}\n{}", pairs(&lines), tabled(&self.candidates))
    }
}

impl Listed for View {
    const COLUMNS: &'static [Column] = &[
        left("ROLE"),
        left("STATE"),
        left("HOLDER"),
        right("STANDBYS"),
        right("TOKEN"),
        left("SINCE"),
    ];

    fn cells(&self) -> Vec<String> {
        let standbys = self.candidates.iter().filter(|one| one.state == "standby");
        let of_holder =
            |cell: fn(&Holder) -> String| self.holder.as_ref().map_or_else(|| "-".to_owned(), cell);
        vec![
            self.name.clone(),
            self.state.to_owned(),
            of_holder(|holder| holder.name.clone()),
            standbys.count().to_string(),
            of_holder(|holder| holder.token.to_string()),
            of_holder(|holder| utc(holder.since_ms)),
        ]
    }
}

impl Listed for Candidate {
    const COLUMNS: &'static [Column] = &[
        left("CANDIDATE"),
        left("STATE"),
        right("PRIORITY"),
        right("TTL"),
        left("PREEMPTS AFTER"),
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.state.to_owned(),
            self.priority.to_string(),
            millis(self.ttl_ms),
            self.preempt_after_ms.map_or_else(|| "never".to_owned(), millis),
        ]
    }
}
