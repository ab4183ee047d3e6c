//! `quorate member`: lists and changes the cluster's members.
//!
//! A member is identified by name or node id, and an ambiguous name is an error. A command that waits longer
//! than two seconds reports why on standard error. A change is committed when its command succeeds. These
//! commands do not start or stop replicas.

mod list;

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, Error, v1};
use tokio::time::{Instant, sleep};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::member_selector::as_name;
use crate::output::print_note;
use list::MemberList;

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the members and their replication lag
    #[command(after_help = "Example: quorate member list --output json | jq -r 'select(.voter) | .name'")]
    List,
    /// Let new replicas join, and wait until they are learners and have caught up
    #[command(after_help = "\
Start each new replica first, with an empty data directory and a --replicas list that includes
itself and at least one member; it joins automatically. Then make it a voter:
  quorate member promote NAME...

While authentication is on, a new replica waits until root runs this command. The approval lasts
until the replica has joined, or until `quorate member remove` withdraws it.")]
    Add {
        #[command(flatten)]
        members: Names,
        /// With authentication on, let the one named replica join only from this peer address
        #[arg(long, value_name = "HOST:PORT", value_parser = NonEmptyStringValueParser::new())]
        peer_address: Option<String>,
    },
    /// Promote one or more learners to voters in a single membership change
    #[command(after_help = "Example, from three voters to five: quorate member promote quorate-3 quorate-4")]
    Promote {
        #[command(flatten)]
        members: Names,
        /// Allow an even number of voters, although 4 voters tolerate only as many failures as 3 voters do
        #[arg(long)]
        force: bool,
    },
    /// Permanently remove one or more members in a single membership change
    #[command(after_help = "\
Example, from five voters to three: quorate member remove quorate-3 quorate-4

A removed replica stops automatically. Its data directory cannot be reused.
If the leader is removed, it transfers leadership first.")]
    Remove {
        #[command(flatten)]
        members: Names,
        /// Allow an even number of voters, although 4 voters tolerate only as many failures as 3 voters do
        #[arg(long)]
        force: bool,
    },
    /// Replace a voter with a learner in a single membership change
    #[command(
        after_help = "A replica that lost its data directory does not need this command: restart it with \
                      the same name, and it rejoins and replaces its old membership."
    )]
    Replace {
        /// Member to remove, by name or node id; write name=3 or id=3 if both exist
        #[arg(value_name = "OLD", value_parser = NonEmptyStringValueParser::new())]
        old: String,
        /// Learner to promote, by name or node id
        #[arg(value_name = "NEW", value_parser = NonEmptyStringValueParser::new())]
        new: String,
    },
}

#[derive(Debug, clap::Args)]
struct Names {
    /// Replicas, by name or node id; write name=3 or id=3 if both exist
    #[arg(value_name = "NAME|ID", required = true, value_parser = NonEmptyStringValueParser::new())]
    names: Vec<String>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let deadline = Instant::now() + arguments.connection.deadline();
    let result = execute(&client, arguments.command, deadline).await;
    client.close().await;
    arguments.connection.output().print_rows(result?.members())
}

/// Runs the subcommand, and returns the resulting members.
async fn execute(client: &Client, command: Command, deadline: Instant) -> Result<MemberList, Failure> {
    match command {
        Command::List => read_members_with_unstarted(client).await,
        Command::Add {
            members,
            peer_address,
        } => {
            approve(client, &members.names, peer_address).await?;
            wait_until_caught_up(client, &members.names, deadline).await
        }
        Command::Promote { members, force } => {
            let list = wait_until_caught_up(client, &members.names, deadline).await?;
            let promote = list.resolve_ids(&members.names)?;
            change_members(client, promote, Vec::new(), force).await
        }
        Command::Remove { members, force } => {
            let remove = read_members_with_unstarted(client)
                .await?
                .resolve_ids(&members.names)?;
            change_members(client, Vec::new(), remove, force).await
        }
        Command::Replace { old, new } => {
            let list = wait_until_caught_up(client, std::slice::from_ref(&new), deadline).await?;
            let (old, new) = list.resolve_replacement(&old, &new)?;
            // Force the change: a replacement keeps the voter count, so an even count need not be rejected.
            change_members(client, vec![new], vec![old], true).await
        }
    }
}

/// Allows the named replicas to join, unless they have already joined.
async fn approve(client: &Client, names: &[String], peer_address: Option<String>) -> Result<(), Failure> {
    if peer_address.is_some() && names.len() > 1 {
        return Err(Failure::Usage(
            "--peer-address is for one replica; add them one by one".to_owned(),
        ));
    }
    let list = read_members(client).await?;
    for name in names {
        if peer_address.is_none() && list.contains(name)? {
            continue;
        }
        let member = v1::AddPendingMemberRequest {
            name: as_name(name).to_owned(),
            peer_address: peer_address.clone().unwrap_or_default(),
        };
        client.cluster().add_pending_member(member).await?;
    }
    Ok(())
}

async fn change_members(
    client: &Client,
    promote: Vec<u64>,
    remove: Vec<u64>,
    force: bool,
) -> Result<MemberList, Failure> {
    let request = v1::ChangeMembersRequest {
        promote,
        remove,
        force,
    };
    client.cluster().change_members(request).await?;
    read_members(client).await
}

/// The members as the leader sees them.
async fn read_members(client: &Client) -> Result<MemberList, Failure> {
    let leader = client.ready().await?;
    let status = client.cluster().status(leader.node).await?;
    Ok(MemberList::of(leader.node.0, &status))
}

/// Like [`read_members`], but also returns the members that were added and have not joined yet. Those are
/// omitted if the caller lacks permission or the leader lacks the RPC.
async fn read_members_with_unstarted(client: &Client) -> Result<MemberList, Failure> {
    let unstarted = match client.cluster().pending_members().await {
        Ok(unstarted) => unstarted,
        Err(Error::Denied { .. } | Error::Protocol { .. }) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    Ok(read_members(client).await?.with_unstarted(unstarted))
}

async fn wait_until_caught_up(
    client: &Client,
    names: &[String],
    deadline: Instant,
) -> Result<MemberList, Failure> {
    let mut reported_at = Instant::now();
    loop {
        let list = read_members(client).await?;
        let Some(why) = list.reason_to_wait(names)? else {
            return Ok(list);
        };
        if Instant::now() + CATCH_UP_POLL_INTERVAL >= deadline {
            return Err(Failure::Failed(format!(
                "{why}; check its log, or allow more time with --deadline-ms"
            )));
        }
        if reported_at.elapsed() >= WAIT_REPORT_INTERVAL {
            reported_at = Instant::now();
            print_note(&format!("waiting: {why}"));
        }
        sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}
