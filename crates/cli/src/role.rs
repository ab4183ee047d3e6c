//! `quorate role`: shows and transfers elected roles, which are unrelated to Raft roles and auth roles. Hosts
//! such as those of `quorate run` are candidates for a role. One holds it and is active; the others stand by.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, Roles, v1};
use tokio::time::{Instant, sleep};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, key_value_table, left, or_dash, right};
use crate::output::time::{format_ms, format_utc};
use crate::output::{Output, TableRow, print_note, to_table};

const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the elected roles, and the active host (holder) of each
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
        /// Also stop renewing the holder's lease, so that it has at most one TTL to stop
        #[arg(long)]
        force: bool,
    },
}

json_view! {
    struct RoleView from role: v1::RoleInfo {
        name: String,
        state: &'static str = match &role.holder {
            None => "vacant",
            Some(holder) if holder.revoked => "revoked",
            Some(holder) if holder.stop_requested => "stopping",
            Some(_) => "active",
        },
        holder: Option<Holder> = role.holder.as_ref().map(Holder::of),
        successor: Option<String> = Some(role.successor.clone()).filter(|name| !name.is_empty()),
        candidates: Vec<Candidate> = role.candidates.iter().map(Candidate::of).collect(),
    }

    struct Holder from holder: v1::RoleHolder {
        name: String,
        /// The fencing token.
        token: u64,
        since_ms: u64,
    }

    struct Candidate from candidate: v1::RoleCandidate {
        name: String,
        state: &'static str = match (candidate.holds, candidate.eligible) {
            (true, _) => "holder",
            (false, true) => "standby",
            (false, false) => "ineligible",
        },
        priority: u32,
        ttl_ms: u64,
        preempt_after_ms: Option<u64>,
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Arguments { connection, command } = arguments;
    let timeout = connection.deadline();
    let run = async move |client: &Client, output: &Output| {
        let roles = client.roles();
        let role = match command {
            Command::List => {
                let views: Vec<RoleView> = roles.list().await?.iter().map(RoleView::of).collect();
                return output.print_rows(&views);
            }
            Command::Show { role } => get_role(&roles, &role).await?,
            Command::Transfer { role, to, force } => {
                let role = transfer(&roles, &role, to.as_deref(), force, timeout).await?;
                warn_of_preemption(&role);
                role
            }
        };
        let view = RoleView::of(&role);
        output.print(&view, || view.show())
    };
    connection.run(run).await
}

async fn get_role(roles: &Roles, role: &str) -> Result<v1::RoleInfo, Failure> {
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
    let before = get_role(roles, role).await?;
    let mut current = if force {
        roles.revoke(role, to).await?
    } else {
        roles.transfer(role, to).await?
    };
    loop {
        if let Some(holder) = current.holder.as_ref().filter(|holder| !holder.stop_requested) {
            // If the intended successor does not accept the role, another candidate gets it.
            let is_same_holder = before.holder.is_some_and(|before| before.name == holder.name);
            let has_failed = match to {
                Some(to) => holder.name != to,
                None => is_same_holder && !force && current.candidates.iter().any(|c| c.name != holder.name),
            };
            return if has_failed {
                Err(Failure::Failed(format!(
                    "the successor did not take the role; {} holds it now",
                    holder.name
                )))
            } else {
                Ok(current)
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
        sleep(TRANSFER_POLL_INTERVAL).await;
        current = get_role(roles, role).await?;
    }
}

/// Warns of each higher-priority candidate that will preempt the new holder, undoing the transfer.
fn warn_of_preemption(role: &v1::RoleInfo) {
    let Some(holder) = role.candidates.iter().find(|candidate| candidate.holds) else {
        return;
    };
    for other in role
        .candidates
        .iter()
        .filter(|candidate| candidate.priority > holder.priority)
    {
        if let Some(delay_ms) = other.preempt_after_ms {
            print_note(&format!(
                "{} has a higher priority and preempts after {}; stop it to keep the role on {}",
                other.name,
                format_ms(delay_ms),
                holder.name
            ));
        }
    }
}

impl RoleView {
    fn show(&self) -> String {
        let mut lines = vec![("role", self.name.clone()), ("state", self.state.to_owned())];
        if let Some(holder) = &self.holder {
            lines.push(("holder", holder.name.clone()));
            lines.push(("token", holder.token.to_string()));
            lines.push(("since", format_utc(holder.since_ms)));
        }
        lines.extend(self.successor.clone().map(|name| ("successor", name)));
        format!("{}\n{}", key_value_table(&lines), to_table(&self.candidates))
    }
}

impl TableRow for RoleView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("ROLE"), |row| row.name.clone()),
        (left("STATE"), |row| row.state.to_owned()),
        (left("HOLDER"), |row| {
            or_dash(row.holder.as_ref().map(|holder| &holder.name))
        }),
        (right("STANDBYS"), |row| {
            let standbys = row
                .candidates
                .iter()
                .filter(|candidate| candidate.state == "standby");
            standbys.count().to_string()
        }),
        (right("TOKEN"), |row| {
            or_dash(row.holder.as_ref().map(|holder| holder.token))
        }),
        (left("SINCE"), |row| {
            or_dash(row.holder.as_ref().map(|holder| format_utc(holder.since_ms)))
        }),
    ];
}

impl TableRow for Candidate {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("CANDIDATE"), |row| row.name.clone()),
        (left("STATE"), |row| row.state.to_owned()),
        (right("PRIORITY"), |row| row.priority.to_string()),
        (right("TTL"), |row| format_ms(row.ttl_ms)),
        (left("PREEMPTS AFTER"), |row| {
            row.preempt_after_ms.map_or_else(|| "never".to_owned(), format_ms)
        }),
    ];
}
