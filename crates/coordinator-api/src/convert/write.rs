//! The [`Write`] trait, which converts a request to a command and the state machine's reply to a response.
//!
//! Unary and streamed writes use the same implementations, so they cannot behave differently.

use quorate_api::v1;
use quorate_replica::machine::{self, Command, Reply, RequestId};
use quorate_types::ClientId;

use super::catalog::{consistency_level, shard};
use super::{Malformed, description, keys, name, properties, schema};

/// A command to propose, with the client's request id if it sent one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) request: Option<RequestId>,
}

/// A request that changes the state.
pub(crate) trait Write: Sized + Send + 'static {
    /// The response message.
    type Response: Send + 'static;

    /// Validates the request and converts it to a proposal.
    fn proposal(self) -> Result<Proposal, Malformed>;

    /// Converts the reply to the response. Returns `None` for the reply of another kind of write, which
    /// happens only if the client reused a sequence number.
    fn response(reply: Reply) -> Option<Self::Response>;
}

/// Validates a request id, which must be absent or complete. The state machine checks its floor.
pub(super) fn request_id(request: Option<v1::RequestId>) -> Result<Option<RequestId>, Malformed> {
    let Some(v1::RequestId {
        client_id,
        sequence,
        floor,
    }) = request
    else {
        return Ok(None);
    };
    let client = self::client_id(&client_id).map_err(|malformed| malformed.under("request"))?;
    if sequence == 0 {
        return Err(Malformed::new(
            "request.sequence",
            "is 0; sequence numbers start at 1",
        ));
    }
    Ok(Some(RequestId {
        client,
        sequence,
        floor,
    }))
}

/// Validates a client id.
fn client_id(bytes: &[u8]) -> Result<ClientId, Malformed> {
    let wrong = || Malformed::new("client_id", format!("has {} bytes; it must have 16", bytes.len()));
    ClientId::from_bytes(bytes).ok_or_else(wrong)
}

impl Write for v1::RegisterRequest {
    type Response = v1::RegisterResponse;

    fn proposal(self) -> Result<Proposal, Malformed> {
        let client = client_id(&self.client_id)?;
        Ok(Proposal {
            command: Command::RegisterClient { client },
            request: None,
        })
    }

    fn response(reply: Reply) -> Option<Self::Response> {
        use quorate_types::limits::{CLIENT_IDLE_MS, CLIENT_RESULTS_MAX};
        let Reply::ClientRegistered = reply else {
            return None;
        };
        let answers_max = u32::try_from(CLIENT_RESULTS_MAX).unwrap_or(u32::MAX);
        Some(v1::RegisterResponse {
            answers_max,
            idle_ms: CLIENT_IDLE_MS,
        })
    }
}

/// Implements `Write` for writes with a request id. Each entry gives the command's fields, then the expected
/// reply and the response's fields.
macro_rules! writes {
    ($($request:ident -> $response:ident as $command:ident($this:ident) $fields:tt, $reply:pat => $response_fields:tt;)*) => {
        $(
            impl Write for v1::$request {
                type Response = v1::$response;

                fn proposal(self) -> Result<Proposal, Malformed> {
                    let $this = self;
                    let request = request_id($this.request)?;
                    let command = Command::$command(machine::$command $fields);
                    Ok(Proposal { command, request })
                }

                fn response(reply: Reply) -> Option<Self::Response> {
                    match reply {
                        $reply => Some(v1::$response $response_fields),
                        _ => None,
                    }
                }
            }
        )*
    };
}

writes! {
    CreateDatabaseRequest -> CreateDatabaseResponse as CreateDatabase(this) {
        name: name("name", this.name)?,
        properties: properties("properties", this.properties)?,
    }, Reply::DatabaseCreated { id } => { database_id: id.0 };

    DropDatabaseRequest -> DropDatabaseResponse as DropDatabase(this) {
        name: name("name", this.name)?,
    }, Reply::DatabaseDropped { existed } => { existed };

    AlterDatabaseRequest -> AlterDatabaseResponse as AlterDatabase(this) {
        name: name("name", this.name)?,
        set: properties("set", this.set)?,
        remove: keys("remove", this.remove)?,
    }, Reply::DatabaseAltered => {};

    CreateCollectionRequest -> CreateCollectionResponse as CreateCollection(this) {
        database: name("database", this.database)?,
        name: name("name", this.name)?,
        description: description("description", this.description)?,
        schema: schema::from_proto(this.schema.ok_or_else(|| Malformed::missing("schema"))?)
            .map_err(|malformed| malformed.under("schema"))?,
        shards: this.shards,
        consistency_level: consistency_level("consistency_level", this.consistency_level)?,
        properties: properties("properties", this.properties)?,
        partitions: this.partitions,
    }, Reply::CollectionCreated { id, shards } => {
        collection_id: id.0,
        shards: shards.into_iter().map(shard).collect(),
    };

    DropCollectionRequest -> DropCollectionResponse as DropCollection(this) {
        database: name("database", this.database)?,
        name: name("name", this.name)?,
    }, Reply::CollectionDropped { existed } => { existed };

    AlterCollectionRequest -> AlterCollectionResponse as AlterCollection(this) {
        database: name("database", this.database)?,
        name: name("name", this.name)?,
        set: properties("set", this.set)?,
        remove: keys("remove", this.remove)?,
        description: this.description.map(|text| description("description", text)).transpose()?,
    }, Reply::CollectionAltered => {};

    RenameCollectionRequest -> RenameCollectionResponse as RenameCollection(this) {
        database: name("database", this.database)?,
        name: name("name", this.name)?,
        new_name: name("new_name", this.new_name)?,
        new_database: name("new_database", this.new_database)?,
    }, Reply::CollectionRenamed => {};

    CreatePartitionRequest -> CreatePartitionResponse as CreatePartition(this) {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        name: name("name", this.name)?,
    }, Reply::PartitionCreated { id } => { partition_id: id.0 };

    DropPartitionRequest -> DropPartitionResponse as DropPartition(this) {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        name: name("name", this.name)?,
    }, Reply::PartitionDropped { existed } => { existed };

    CreateAliasRequest -> CreateAliasResponse as CreateAlias(this) {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        alias: name("alias", this.alias)?,
    }, Reply::AliasCreated => {};

    DropAliasRequest -> DropAliasResponse as DropAlias(this) {
        database: name("database", this.database)?,
        alias: name("alias", this.alias)?,
    }, Reply::AliasDropped { existed } => { existed };

    AlterAliasRequest -> AlterAliasResponse as AlterAlias(this) {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        alias: name("alias", this.alias)?,
    }, Reply::AliasAltered => {};

    AllocIdRequest -> AllocIdResponse as AllocId(this) {
        count: this.count,
    }, Reply::IdsAllocated { first, count } => { first, count };
}

/// A validated write from a stream, with the function that converts its reply.
pub(crate) struct Streamed {
    pub(crate) proposal: Proposal,
    pub(crate) to_response: fn(Reply) -> Option<v1::write_response::Answer>,
}

macro_rules! streamed {
    ($($field:literal $variant:ident $path:literal $request:ident $response:ident;)*) => {
        /// Validates a write from a stream.
        pub(crate) fn streamed(write: v1::write_request::Write) -> Result<Streamed, Malformed> {
            use v1::write_request::Write as Wrapped;
            use v1::write_response::Answer;
            match write {
                $(Wrapped::$variant(write) => Ok(Streamed {
                    proposal: write.proposal().map_err(|malformed| malformed.under($field))?,
                    to_response: |reply| <v1::$request as Write>::response(reply).map(Answer::$variant),
                }),)*
            }
        }
    };
}

quorate_api::with_streamed_writes!(streamed);

#[cfg(test)]
mod tests {
    use quorate_replica::machine::{
        CollectionId, ConsistencyLevel, CreateCollection, DatabaseId, Schema, Shard,
    };

    use super::*;

    fn n(text: &str) -> String {
        text.to_owned()
    }

    fn id(client_id: Vec<u8>, sequence: u64) -> Option<v1::RequestId> {
        Some(v1::RequestId {
            client_id,
            sequence,
            floor: 3,
        })
    }

    #[test]
    fn a_request_id_is_absent_or_complete() {
        let complete = RequestId {
            client: ClientId(0x0707_0707_0707_0707_0707_0707_0707_0707),
            sequence: 4,
            floor: 3,
        };
        let cases = [
            ("none", None, Ok(None)),
            ("complete", id(vec![7; 16], 4), Ok(Some(complete))),
            (
                "no client",
                id(vec![], 4),
                Err("request.client_id has 0 bytes; it must have 16"),
            ),
            (
                "a long client",
                id(vec![7; 17], 4),
                Err("request.client_id has 17 bytes; it must have 16"),
            ),
            (
                "no sequence",
                id(vec![7; 16], 0),
                Err("request.sequence is 0; sequence numbers start at 1"),
            ),
        ];
        for (case, request, want) in cases {
            assert_eq!(
                request_id(request).map_err(|m| m.to_string()),
                want.map_err(n),
                "{case}"
            );
        }
    }

    #[test]
    fn request_converts_to_its_command() {
        let request = v1::CreateCollectionRequest {
            request: id(vec![1; 16], 2),
            database: n("db"),
            name: n("books"),
            description: n("all"),
            schema: Some(v1::Schema {
                fields: vec![],
                dynamic_fields: true,
            }),
            shards: 2,
            consistency_level: 0,
            properties: [(n("k"), n("v"))].into(),
            partitions: 5,
        };
        let proposal = request.proposal().expect("well-formed");
        assert_eq!(proposal.request.map(|request| request.sequence), Some(2));
        let want = Command::CreateCollection(CreateCollection {
            database: n("db"),
            name: n("books"),
            description: n("all"),
            schema: Schema {
                fields: vec![],
                dynamic_fields: true,
            },
            shards: 2,
            consistency_level: ConsistencyLevel::Bounded,
            properties: [(n("k"), n("v"))].into(),
            partitions: 5,
        });
        assert_eq!(proposal.command, want);
    }

    #[test]
    fn an_absent_description_is_not_an_empty_one() {
        for description in [None, Some(n(""))] {
            let request = v1::AlterCollectionRequest {
                description: description.clone(),
                ..Default::default()
            };
            let proposal = request.proposal().expect("well-formed");
            let Command::AlterCollection(alter) = proposal.command else {
                panic!("another command");
            };
            assert_eq!(alter.description, description);
        }
    }

    #[test]
    fn malformed_write_names_the_field() {
        use v1::write_request::Write as Wrapped;
        let long = "x".repeat(256);
        let cases: Vec<(Wrapped, &str)> = vec![
            (
                Wrapped::CreateCollection(v1::CreateCollectionRequest::default()),
                "create_collection.schema",
            ),
            (
                Wrapped::CreateCollection(v1::CreateCollectionRequest {
                    schema: Some(v1::Schema {
                        fields: vec![v1::Field::default()],
                        dynamic_fields: false,
                    }),
                    ..Default::default()
                }),
                "create_collection.schema.fields[0].data_type",
            ),
            (
                Wrapped::CreateCollection(v1::CreateCollectionRequest {
                    schema: Some(v1::Schema::default()),
                    consistency_level: 77,
                    ..Default::default()
                }),
                "create_collection.consistency_level",
            ),
            (
                Wrapped::RenameCollection(v1::RenameCollectionRequest {
                    new_database: long.clone(),
                    ..Default::default()
                }),
                "rename_collection.new_database",
            ),
            (
                Wrapped::AlterAlias(v1::AlterAliasRequest {
                    alias: long.clone(),
                    ..Default::default()
                }),
                "alter_alias.alias",
            ),
            (
                Wrapped::DropPartition(v1::DropPartitionRequest {
                    collection: long.clone(),
                    ..Default::default()
                }),
                "drop_partition.collection",
            ),
            (
                Wrapped::AlterDatabase(v1::AlterDatabaseRequest {
                    remove: vec![long],
                    ..Default::default()
                }),
                "alter_database.remove[0]",
            ),
            (
                Wrapped::AllocId(v1::AllocIdRequest {
                    request: id(vec![], 1),
                    count: 1,
                }),
                "alloc_id.request.client_id",
            ),
        ];
        for (write, field) in cases {
            let malformed = streamed(write).map(drop).expect_err(field);
            assert_eq!(malformed.field, field);
        }
    }

    #[test]
    fn reply_converts_only_to_the_response_of_its_own_write() {
        let shards = vec![Shard {
            virtual_channel: n("p_9v0"),
            physical_channel: n("p"),
        }];
        let created = Reply::CollectionCreated {
            id: CollectionId(9),
            shards,
        };
        let response = v1::CreateCollectionRequest::response(created.clone()).expect("a matching reply");
        assert_eq!((response.collection_id, response.shards.len()), (9, 1));
        assert!(v1::CreateDatabaseRequest::response(created).is_none());

        let created = Reply::DatabaseCreated { id: DatabaseId(3) };
        let response = v1::CreateDatabaseRequest::response(created.clone());
        assert_eq!(response, Some(v1::CreateDatabaseResponse { database_id: 3 }));
        let write = v1::write_request::Write::CreateDatabase(v1::CreateDatabaseRequest::default());
        let to_response = streamed(write).expect("well-formed").to_response;
        let want = v1::CreateDatabaseResponse { database_id: 3 };
        assert_eq!(
            to_response(created),
            Some(v1::write_response::Answer::CreateDatabase(want))
        );
        assert_eq!(to_response(Reply::AliasAltered), None);

        let ids = v1::AllocIdRequest::response(Reply::IdsAllocated { first: 5, count: 2 });
        assert_eq!(ids, Some(v1::AllocIdResponse { first: 5, count: 2 }));
        let registered = v1::RegisterRequest::response(Reply::ClientRegistered).expect("a matching reply");
        assert_eq!((registered.answers_max, registered.idle_ms), (1_024, 3_600_000));
    }
}
