//! `quorate leader`: shows the leader, or transfers leadership.
//!
//! A leader is shown only after a majority has confirmed it, so a deposed leader is never reported. A
//! transfer returns once it is complete. Without `--to`, the leader chooses its successor.

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, Error, Leader, v1};
use quorate_tls::BuiltInLogin;
use quorate_types::NodeId;
use serde::Serialize;

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::leader_priorities::{self, LeaderPriorities};
use crate::member_selector::select;
use crate::output::print_note;
use crate::output::text::escape_control_chars;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the current leader, confirmed by a majority
    #[command(after_help = "Example: quorate leader show --output json | jq -r .client_address")]
    Show,
    /// Transfer leadership to another voter and wait until it is the leader
    #[command(after_help = "Examples:
  quorate leader transfer
  quorate leader transfer --to quorate-1")]
    Transfer {
        /// New leader, by name or node id [default: an up-to-date voter, by leader priority]
        #[arg(long, value_name = "NAME|ID", value_parser = NonEmptyStringValueParser::new())]
        to: Option<String>,
    },
}

#[derive(Debug, Serialize)]
struct LeaderView {
    node_id: u64,
    name: String,
    client_address: String,
    term: u64,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let has_login = arguments
        .connection
        .credentials(BuiltInLogin::Operator)?
        .is_some();
    let leader = match arguments.command {
        Command::Show => confirmed_leader(&client, has_login).await,
        Command::Transfer { to } => transfer(&client, to.as_deref()).await,
    };
    let members = client.members();
    client.close().await;
    let view = LeaderView::of(&leader?, &members);
    arguments.connection.output().print(&view, || view.show())
}

/// Returns the leader, confirmed by a linearizable read, which only a leader with a majority can serve.
async fn confirmed_leader(client: &Client, has_login: bool) -> Result<Leader, Failure> {
    let cached = client.ready().await?;
    // Every login may list the roles, and gets those that it may see.
    match client.roles().list().await {
        Ok(_) => {}
        // This denial also needs a recent contact with a majority.
        Err(Error::Denied { .. }) if !has_login => {}
        Err(error @ Error::Unavailable { .. }) => {
            return Err(Failure::Unavailable(format!(
                "no leader with a majority: {} claims to be the leader, but a read got no response \
                 ({error}); run `quorate status` to see which replicas are missing",
                cached.address
            )));
        }
        Err(error) => return Err(error.into()),
    }
    // The leader may have changed during the read. The client's latest leader is the one that served it.
    let latest = client.leader().borrow().clone();
    Ok(latest.unwrap_or(cached))
}

async fn transfer(client: &Client, to: Option<&str>) -> Result<Leader, Failure> {
    client.ready().await?;
    let to = to.map(|to| find_node(to, &client.members())).transpose()?;
    let leader = client.cluster().transfer_leadership(to).await?;
    if to.is_some_and(|to| to != leader.node) {
        let successor = LeaderView::of(&leader, &client.members()).name;
        return Err(Failure::Failed(format!(
            "the replica of --to did not take over in time, so {} leads now; run `quorate status` to check that replica",
            escape_control_chars(&successor)
        )));
    }
    let priorities = leader_priorities::known_to(client, leader.node).await;
    if let Some(preferred) = preferred_voter(leader.node, &priorities, &client.members()) {
        print_note(&format!(
            "this transfer will be undone once {} has been healthy for a while, because it has a higher leader_priority",
            escape_control_chars(&preferred.name)
        ));
    }
    Ok(leader)
}

/// The voter with the highest priority, if that is above the leader's.
fn preferred_voter<'a>(
    leader: NodeId,
    priorities: &LeaderPriorities,
    members: &'a [v1::MemberInfo],
) -> Option<&'a v1::MemberInfo> {
    let voters = members.iter().filter(|member| member.voter);
    let best = voters.max_by_key(|voter| priorities.get(&voter.node_id))?;
    (priorities.get(&best.node_id)? > priorities.get(&leader.0)?).then_some(best)
}

/// The member with this name or node id. Of two with one name, it is the voter.
fn find_node(text: &str, members: &[v1::MemberInfo]) -> Result<NodeId, Failure> {
    let found = select(text, members, |member| (member.name.as_str(), member.node_id))?;
    let found = found.into_iter().max_by_key(|member| member.voter);
    found.map(|member| NodeId(member.node_id)).ok_or_else(|| {
        let known: Vec<String> = members
            .iter()
            .map(|member| format!("{} ({})", member.name, member.node_id))
            .collect();
        Failure::Usage(format!(
            "--to {text}: no replica has this name or node id; the replicas are {}",
            known.join(", ")
        ))
    })
}

impl LeaderView {
    fn of(leader: &Leader, members: &[v1::MemberInfo]) -> Self {
        let member = members.iter().find(|member| member.node_id == leader.node.0);
        Self {
            node_id: leader.node.0,
            name: member.map(|member| member.name.clone()).unwrap_or_default(),
            client_address: leader.address.clone(),
            term: leader.term.0,
        }
    }

    fn show(&self) -> String {
        let name = if self.name.is_empty() {
            "a replica"
        } else {
            &self.name
        };
        let line = format!(
            "{name} (node {}) is the leader at {}, term {}",
            self.node_id, self.client_address, self.term
        );
        escape_control_chars(&line) + "\n"
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::Term;

    use super::*;
    use crate::output::json_line;

    fn members() -> Vec<v1::MemberInfo> {
        let names = [(1, "a"), (2, "1"), (3, "c\u{1b}")];
        let member = |(node_id, name): (u64, &str)| v1::MemberInfo {
            node_id,
            name: name.to_owned(),
            ..Default::default()
        };
        names.into_iter().map(member).collect()
    }

    #[test]
    fn successor_is_found_by_name_or_node_id() {
        let cases = [
            ("a", Some(1)),
            ("1", None),
            ("name=1", Some(2)),
            ("2", Some(2)),
            ("3", Some(3)),
            ("03", Some(3)),
            ("A", None),
            ("", None),
            ("0", None),
            ("-1", None),
            ("18446744073709551616", None),
        ];
        for (text, want) in cases {
            let got = find_node(text, &members()).ok().map(|node| node.0);
            assert_eq!(got, want, "{text:?}");
        }
        let error = find_node("x", &members()).unwrap_err();
        let want = "--to x: no replica has this name or node id; the replicas are a (1), 1 (2), c\u{1b} (3)";
        assert_eq!(error, Failure::Usage(want.to_owned()));
    }

    #[test]
    fn leader_as_text_and_json() {
        let leader = Leader {
            node: NodeId(3),
            address: "10.0.0.3:2379".to_owned(),
            term: Term(7),
        };
        let view = LeaderView::of(&leader, &members());
        assert_eq!(
            view.show(),
            "c\\u{1b} (node 3) is the leader at 10.0.0.3:2379, term 7\n"
        );
        assert_eq!(
            json_line(&view).unwrap(),
            "{\"node_id\":3,\"name\":\"c\\u001b\",\"client_address\":\"10.0.0.3:2379\",\"term\":7}\n"
        );
        assert_eq!(
            LeaderView::of(&leader, &[]).show(),
            "a replica (node 3) is the leader at 10.0.0.3:2379, term 7\n"
        );
    }
}
