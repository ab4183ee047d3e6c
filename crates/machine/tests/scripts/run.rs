//! Runs the commands of a test script. An output line starts with `=` for a result, or `!` for an error.

use quorate_coordinator::{
    AllocId, AlterAlias, AlterCollection, AlterDatabase, CloseSession, CoordinatorCommand,
    CoordinatorRejection, CreateAlias, CreateCollection, CreateDatabase, CreatePartition, DropAlias,
    DropCollection, DropDatabase, DropPartition, LeaseId, OpenSession, RenameCollection, ResourceKind,
    Worker, WorkerKind,
};
use quorate_machine::{Command, Machine};
use quorate_state::{Page, PageRequest};
use quorate_types::{Epoch, Index, Revision};

use super::parse::{ScriptLine, client_id};
use super::show;

pub(crate) struct Runner {
    machine: Machine,
    next_index: u64,
    /// The proposer's clock, which advances with every entry.
    clock_ms: u64,
    /// The continuation token of the last listing, which a script passes as `token=$last`.
    token: String,
}

impl Runner {
    pub(crate) fn new() -> Self {
        Self {
            machine: Machine::genesis(),
            next_index: 0,
            clock_ms: 1000,
            token: String::new(),
        }
    }

    pub(crate) fn run(&mut self, call: &ScriptLine) -> Vec<String> {
        match self.command(call) {
            Some(command) => self.write(call, &command),
            None => self.read(call),
        }
    }

    fn write(&mut self, call: &ScriptLine, command: &Command) -> Vec<String> {
        self.clock_ms = call.clock_ms.unwrap_or(self.clock_ms + 1);
        let entry = command.encode(self.clock_ms, call.request);
        let applied = self.machine.apply(Index(self.next_index), &entry).unwrap();
        self.next_index += 1;
        self.machine.image().audit().unwrap();
        let mut lines = vec![show::outcome(&applied)];
        if let Some(set) = &applied.change_set {
            lines.extend(show::changes(set));
        }
        lines
    }

    fn command(&self, call: &ScriptLine) -> Option<Command> {
        let database = || call.named_arg("db");
        Some(match call.name.as_str() {
            "create-database" => Command::from(CreateDatabase {
                name: call.arg(0),
                properties: call.properties("properties"),
            }),
            "drop-database" => Command::from(DropDatabase { name: call.arg(0) }),
            "alter-database" => Command::from(AlterDatabase {
                name: call.arg(0),
                set: call.properties("set"),
                remove: call.names("remove"),
            }),
            "create-collection" => Command::from(CreateCollection {
                database: database(),
                description: call.named_arg("description"),
                shards: call.named_number("shards"),
                partitions: call.named_number("partitions"),
                properties: call.properties("properties"),
                ..CreateCollection::new(call.arg(0), call.schema())
            }),
            "drop-collection" => Command::from(DropCollection {
                database: database(),
                name: call.arg(0),
            }),
            "alter-collection" => Command::from(AlterCollection {
                database: database(),
                name: call.arg(0),
                set: call.properties("set"),
                remove: call.names("remove"),
                description: call.named.get("description").cloned(),
            }),
            "rename-collection" => Command::from(RenameCollection {
                database: database(),
                name: call.arg(0),
                new_name: call.arg(1),
                new_database: call.named_arg("to"),
            }),
            "create-partition" => Command::from(CreatePartition {
                database: database(),
                collection: call.arg(0),
                name: call.arg(1),
            }),
            "drop-partition" => Command::from(DropPartition {
                database: database(),
                collection: call.arg(0),
                name: call.arg(1),
            }),
            "create-alias" => Command::from(CreateAlias {
                database: database(),
                alias: call.arg(0),
                collection: call.arg(1),
            }),
            "alter-alias" => Command::from(AlterAlias {
                database: database(),
                alias: call.arg(0),
                collection: call.arg(1),
            }),
            "drop-alias" => Command::from(DropAlias {
                database: database(),
                alias: call.arg(0),
            }),
            "allocate-ids" => Command::from(AllocId {
                count: call.number(0),
            }),
            "open-session" => Command::from(OpenSession {
                worker: worker(call),
                ttl_ms: 10_000,
            }),
            "close-session" => Command::from(CloseSession {
                session: LeaseId(call.number(0)),
                epoch: Epoch(call.number(1)),
            }),
            "expire-leases" => Command::Coordinator(CoordinatorCommand::ExpireLeases {
                ids: call
                    .positional
                    .iter()
                    .map(|id| LeaseId(id.parse().unwrap()))
                    .collect(),
            }),
            "register-client" => Command::RegisterClient {
                client: client_id(&call.arg(0)),
            },
            "evict-idle-clients" => Command::EvictClients {
                clients: self.machine.image().clients_to_evict(),
            },
            "raise-feature-level" => Command::RaiseFeatureLevel {
                level: call.number(0) as u32,
            },
            _ => return None,
        })
    }

    fn read(&mut self, call: &ScriptLine) -> Vec<String> {
        let image = self.machine.image();
        let database = call.named_arg("db");
        match call.name.as_str() {
            "describe-collection" => result_line(
                image
                    .describe_collection(&database, &call.arg(0))
                    .map(|c| show::collection(&c)),
            ),
            "describe-alias" => result_line(
                image
                    .describe_alias(&database, &call.arg(0))
                    .map(|alias| show::alias(&alias)),
            ),
            "describe-partition" => result_line(
                image
                    .describe_partition(&database, &call.arg(0), &call.arg(1))
                    .map(|partition| show::partition(&partition)),
            ),
            "has-database" => vec![format!("= {}", image.has_database(&call.arg(0)))],
            "has-alias" => vec![format!("= {}", image.has_alias(&database, &call.arg(0)))],
            "has-collection" => vec![format!("= {}", image.has_collection(&database, &call.arg(0)))],
            "has-partition" => result_line(
                image
                    .has_partition(&database, &call.arg(0), &call.arg(1))
                    .map(|has| has.to_string()),
            ),
            "list-databases" => self.page(image.list_databases(&self.page_request(call)), show::database),
            "list-collections" => self.page(
                image.list_collections(&database, &self.page_request(call)),
                |collection| format!("collection {} {}", collection.id, collection.name),
            ),
            "list-partitions" => {
                let page = image.list_partitions(&database, &call.arg(0), &self.page_request(call));
                self.page(page, show::partition)
            }
            "list-aliases" => {
                let page = image.list_aliases(&database, &call.arg(0), &self.page_request(call));
                self.page(page, show::alias)
            }
            "list-sessions" => self.page(image.list_sessions(None, &self.page_request(call)), show::session),
            "is-live" => {
                let (session, epoch) = (LeaseId(call.number(0)), Epoch(call.number(1)));
                vec![format!("= {}", image.session_is_live(session, epoch))]
            }
            "history" => match image.history(Revision(call.number(0))) {
                Ok(sets) => sets.flat_map(|set| show::changes(&set)).collect(),
                Err(compacted) => vec![format!("! {compacted}")],
            },
            "resources" => ResourceKind::ALL
                .into_iter()
                .flat_map(|kind| image.resources(kind))
                .map(|(revision, resource)| format!("= @{revision} {}", show::resource(&resource)))
                .collect(),
            "counts" => vec![format!("= {:?} at revision {}", image.counts(), image.revision())],
            other => panic!("there is no call {other:?}"),
        }
    }

    fn page_request(&self, call: &ScriptLine) -> PageRequest {
        let token = match call.named_arg("token").as_str() {
            "$last" => self.token.clone(),
            other => other.to_owned(),
        };
        PageRequest {
            rows: call.named_number("rows"),
            token,
        }
    }

    fn page<T>(
        &mut self,
        page: Result<Page<T>, CoordinatorRejection>,
        show: impl Fn(&T) -> String,
    ) -> Vec<String> {
        match page {
            Ok(page) => {
                self.token = page.next_token;
                let page_footer = if self.token.is_empty() {
                    "that is all"
                } else {
                    "and more"
                };
                let items = page.items.iter().map(|item| format!("= {}", show(item)));
                items.chain([format!("  {page_footer}")]).collect()
            }
            Err(rejection) => vec![format!("! {rejection}")],
        }
    }
}

fn result_line(read: Result<String, CoordinatorRejection>) -> Vec<String> {
    vec![match read {
        Ok(text) => format!("= {text}"),
        Err(rejection) => format!("! {rejection}"),
    }]
}

fn worker(call: &ScriptLine) -> Worker {
    let kind = match call.named_arg("kind").as_str() {
        "proxy" => WorkerKind::Proxy,
        _ => WorkerKind::QueryNode,
    };
    Worker {
        kind,
        name: call.arg(0),
        address: "10.0.0.1:19530".to_owned(),
        zone: call.named_arg("zone"),
        resource_group: String::new(),
        capacity: [("slots".to_owned(), 8)].into(),
    }
}
