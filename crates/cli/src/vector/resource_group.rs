//! `quorate resource-group`: manages groups of query nodes, each dedicated to some collection replicas.
//!
//! A transfer names the query node to move, whereas Milvus takes a number of nodes.

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, v1};

use crate::connect::ConnectionFlags;
use crate::exit::Failure;
use crate::output::json_view::json_view;
use crate::output::table::{Column, key_value_table, left, right};
use crate::output::time::format_utc;
use crate::output::{Output, TableRow, to_table};
use crate::vector::loaded::QueryNode;
use crate::vector::selector::DatabaseFlag;
use crate::write_result::{print_done, print_dropped};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionFlags,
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
        scope: DatabaseFlag,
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

json_view! {
    struct GroupView from group: v1::ResourceGroup {
        name: String,
        replicas: u64,
        created_at_ms: u64,
    }

    struct GroupWithNodes from response: v1::DescribeResourceGroupResponse {
        #[serde(flatten)]
        group: GroupView = GroupView::of(&response.resource_group.clone().unwrap_or_default()),
        nodes: Vec<QueryNode> = response.nodes.iter().map(QueryNode::of).collect(),
    }
}

impl TableRow for GroupView {
    const COLUMNS: &'static [(Column, fn(&Self) -> String)] = &[
        (left("RESOURCE GROUP"), |row| row.name.clone()),
        (right("REPLICAS"), |row| row.replicas.to_string()),
        (left("CREATED"), |row| format_utc(row.created_at_ms)),
    ];
}

impl GroupWithNodes {
    fn show(&self) -> String {
        let head = key_value_table(&[
            ("name", self.group.name.clone()),
            ("replicas", self.group.replicas.to_string()),
            ("created", format_utc(self.group.created_at_ms)),
        ]);
        format!("{head}\n{}", to_table(&self.nodes))
    }
}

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
            print_done(output, "resource group", &name, "was created")
        }
        Command::Drop { name } => {
            let request = v1::DropResourceGroupRequest {
                request: None,
                name: name.clone(),
            };
            let existed = query.drop_resource_group(request).await?.existed;
            print_dropped(output, "resource group", &name, existed)
        }
        Command::List => {
            let response = query
                .list_resource_groups(v1::ListResourceGroupsRequest {})
                .await?;
            let groups: Vec<_> = response.resource_groups.iter().map(GroupView::of).collect();
            output.print_rows(&groups)
        }
        Command::Describe { name } => {
            let request = v1::DescribeResourceGroupRequest { name };
            let response = query.describe_resource_group(request).await?;
            let described = GroupWithNodes::of(&response);
            output.print(&described, || described.show())
        }
        Command::TransferNode { node, to } => {
            let request = v1::TransferNodeRequest {
                request: None,
                node: node.clone(),
                resource_group: to.clone(),
            };
            query.transfer_node(request).await?;
            print_done(output, "query node", &node, &in_group(&to))
        }
        Command::TransferReplica {
            collection,
            scope,
            from,
            to,
            replicas,
        } => {
            let request = v1::TransferReplicaRequest {
                request: None,
                database: scope.database,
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
            print_done(output, &what, &collection, &in_group(&to))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json_line;

    #[test]
    fn group_as_text_and_json() {
        let group = GroupView::of(&v1::ResourceGroup {
            name: "fast".to_owned(),
            replicas: 2,
            created_at_ms: 1_795_244_622_123,
        });
        let node = QueryNode::of(&v1::QueryNode {
            worker_id: 9,
            name: "q1".to_owned(),
            address: "h:1".to_owned(),
            zone: "z".to_owned(),
        });
        let nodes = vec![node];
        let described = GroupWithNodes { group, nodes };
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
