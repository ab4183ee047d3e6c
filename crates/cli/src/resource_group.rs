//! `quorate resource-group`: manages groups of query nodes, each dedicated to some collection replicas.
//!
//! Nodes are moved by name, not by count.

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, v1};
use serde::Serialize;

use crate::catalog::{Done, Dropped, InDatabase, sentence};
use crate::connect::Connection;
use crate::exit::Failure;
use crate::loaded::Node;
use crate::output::table::{Column, left, pairs, right};
use crate::output::time::utc;
use crate::output::{Listed, Output, tabled};

/// Arguments of `quorate resource-group`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Create a resource group
    #[command(after_help = "Example: quorate resource-group create fast")]
    Create {
        /// Resource group name
        name: String,
    },
    /// Drop a resource group that has no nodes and no replicas
    #[command(after_help = "Example: quorate resource-group drop fast")]
    Drop {
        /// Resource group name
        name: String,
    },
    /// List all resource groups
    #[command(after_help = "Example: quorate resource-group list --output json")]
    List,
    /// Show a resource group and its query nodes
    #[command(after_help = "Example: quorate resource-group describe fast")]
    Describe {
        /// Resource group name [default: the default group]
        #[arg(default_value = "", hide_default_value = true)]
        name: String,
    },
    /// Move a query node to another resource group; this overrides the node's own setting, even after a
    /// restart
    #[command(after_help = "Example: quorate resource-group transfer-node query-7 --to fast")]
    TransferNode {
        /// Query node name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        node: String,
        /// Target resource group [default: the default group]
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        to: String,
    },
    /// Move replicas of a collection to another resource group
    #[command(after_help = "Example: quorate resource-group transfer-replica books --to fast")]
    TransferReplica {
        /// The collection, by name or alias
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        collection: String,
        #[command(flatten)]
        within: InDatabase,
        /// Source resource group [default: the default group]
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        from: String,
        /// Target resource group [default: the default group]
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        to: String,
        /// Number of replicas to move
        #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        replicas: u32,
    },
}

/// A group, as JSON.
#[derive(Debug, Serialize)]
struct Group {
    name: String,
    replicas: u64,
    created_at_ms: u64,
}

#[derive(Debug, Serialize)]
struct Described {
    #[serde(flatten)]
    group: Group,
    nodes: Vec<Node>,
}

impl Group {
    fn of(group: v1::ResourceGroup) -> Self {
        Self {
            name: group.name,
            replicas: group.replicas,
            created_at_ms: group.created_at_ms,
        }
    }
}

impl Listed for Group {
    const COLUMNS: &'static [Column] = &[left("RESOURCE GROUP"), right("REPLICAS"), left("CREATED")];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.replicas.to_string(),
            utc(self.created_at_ms),
        ]
    }
}

impl Described {
    fn show(&self) -> String {
        let head = pairs(&[
            ("name", self.group.name.clone()),
            ("replicas", self.group.replicas.to_string()),
            ("created", utc(self.group.created_at_ms)),
        ]);
        format!("{head}\n{}", tabled(&self.nodes))
    }
}

/// Runs one command.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let command = arguments.command;
    let run = async |client: &Client, output: &Output| execute(command, client, output).await;
    arguments.connection.run(run).await
}

async fn execute(command: Command, client: &Client, output: &Output) -> Result<(), Failure> {
    let query = client.query();
    let in_group = |name: &str| match name {
        "" => "is in the default resource group".to_owned(),
        name => format!("is in resource group {name}"),
    };
    match command {
        Command::Create { name } => {
            let request = v1::CreateResourceGroupRequest {
                request: None,
                name: name.clone(),
            };
            query.create_resource_group(request).await?;
            output.result(&Done {}, || sentence("resource group", &name, "was created"))
        }
        Command::Drop { name } => {
            let request = v1::DropResourceGroupRequest {
                request: None,
                name: name.clone(),
            };
            let existed = query.drop_resource_group(request).await?.existed;
            let dropped = Dropped { existed };
            output.result(&dropped, || dropped.show("resource group", &name))
        }
        Command::List => {
            let response = query
                .list_resource_groups(v1::ListResourceGroupsRequest {})
                .await?;
            let groups: Vec<_> = response.resource_groups.into_iter().map(Group::of).collect();
            output.rows(&groups)
        }
        Command::Describe { name } => {
            let request = v1::DescribeResourceGroupRequest { name };
            let response = query.describe_resource_group(request).await?;
            let described = Described {
                group: Group::of(response.resource_group.unwrap_or_default()),
                nodes: response.nodes.iter().map(Node::of).collect(),
            };
            output.result(&described, || described.show())
        }
        Command::TransferNode { node, to } => {
            let request = v1::TransferNodeRequest {
                request: None,
                node: node.clone(),
                resource_group: to.clone(),
            };
            query.transfer_node(request).await?;
            output.result(&Done {}, || sentence("query node", &node, &in_group(&to)))
        }
        Command::TransferReplica {
            collection,
            within,
            from,
            to,
            replicas,
        } => {
            let request = v1::TransferReplicaRequest {
                request: None,
                database: within.database,
                collection: collection.clone(),
                source_resource_group: from,
                target_resource_group: to.clone(),
                replicas,
            };
            query.transfer_replica(request).await?;
            let what = if replicas == 1 {
                "one replica of collection".to_owned()
            } else {
                format!("each of {replicas} replicas of collection")
            };
            output.result(&Done {}, || sentence(&what, &collection, &in_group(&to)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json_line;

    #[test]
    fn group_as_text_and_json() {
        let group = Group::of(v1::ResourceGroup {
            name: "fast".to_owned(),
            replicas: 2,
            created_at_ms: 1_795_244_622_123,
        });
        let node = Node::of(&v1::QueryNode {
            worker_id: 9,
            name: "q1".to_owned(),
            address: "h:1".to_owned(),
            zone: "z".to_owned(),
        });
        let nodes = vec![node];
        let described = Described { group, nodes };
        assert_eq!(
            described.show(),
            "name      fast\nreplicas  2\ncreated   2026-11-21 07:03:42Z\n\n\
             NODE  ADDRESS  ZONE  WORKER\nq1    h:1      z          9\n"
        );
        assert_eq!(
            json_line(&described).unwrap(),
            concat!(
                r#"{"name":"fast","replicas":2,"created_at_ms":1795244622123,"#,
                r#""nodes":[{"worker_id":9,"name":"q1","address":"h:1","zone":"z"}]}"#,
                "\n"
            )
        );
    }
}
