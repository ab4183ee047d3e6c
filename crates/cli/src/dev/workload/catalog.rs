//! Creates the demo database and collections of `quorate dev`. This is idempotent, so a cluster can be
//! restarted from its directory.

use quorate_client::{Client, Error, v1};

pub(in crate::dev) const DATABASE: &str = "demo";
/// The alias of [`COLLECTION`] that the read and write workloads use.
pub(in crate::dev) const ALIAS: &str = "news";
/// The collection in which the write workload creates and drops partitions.
pub(in crate::dev) const COLLECTION: &str = "articles";

struct DemoCollection {
    name: &'static str,
    description: &'static str,
    shards: u32,
    dimension: u32,
    /// The name of the partition key field. A collection with one has no named partitions.
    partition_key: Option<&'static str>,
    partitions: &'static [&'static str],
    aliases: &'static [&'static str],
}

const DEMO_COLLECTIONS: [DemoCollection; 3] = [
    DemoCollection {
        name: COLLECTION,
        description: "newspaper articles by month",
        shards: 2,
        dimension: 768,
        partition_key: None,
        partitions: &["2026-10", "2026-11"],
        aliases: &[ALIAS, "press"],
    },
    DemoCollection {
        name: "pictures",
        description: "pictures, searchable by content",
        shards: 4,
        dimension: 512,
        partition_key: None,
        partitions: &["public"],
        aliases: &["gallery"],
    },
    DemoCollection {
        name: "products",
        description: "products of many shops",
        shards: 1,
        dimension: 128,
        partition_key: Some("shop"),
        partitions: &[],
        aliases: &["offers"],
    },
];

pub(super) fn collections() -> impl Iterator<Item = &'static str> {
    DEMO_COLLECTIONS.iter().map(|demo| demo.name)
}

/// Creates whatever is missing, and returns a summary of the catalog.
pub(in crate::dev) async fn create(client: &Client) -> Result<String, Error> {
    let root = client.root();
    let database = v1::CreateDatabaseRequest {
        name: DATABASE.to_owned(),
        ..Default::default()
    };
    ignore_already_exists(root.create_database(database).await)?;
    let (mut partitions, mut aliases) = (0, 0);
    for demo in &DEMO_COLLECTIONS {
        ignore_already_exists(root.create_collection(demo.request()).await)?;
        for name in demo.partitions {
            let partition = v1::CreatePartitionRequest {
                database: DATABASE.to_owned(),
                collection: demo.name.to_owned(),
                name: (*name).to_owned(),
                request: None,
            };
            ignore_already_exists(root.create_partition(partition).await)?;
            partitions += 1;
        }
        for alias in demo.aliases {
            let alias = v1::CreateAliasRequest {
                database: DATABASE.to_owned(),
                collection: demo.name.to_owned(),
                alias: (*alias).to_owned(),
                request: None,
            };
            ignore_already_exists(root.create_alias(alias).await)?;
            aliases += 1;
        }
    }
    Ok(format!(
        "demo catalog: database {DATABASE} with {} collections, {aliases} aliases, {partitions} named partitions",
        DEMO_COLLECTIONS.len()
    ))
}

pub(super) fn ignore_already_exists<T>(result: Result<T, Error>) -> Result<(), Error> {
    use v1::Reason;
    match result {
        Ok(_) => Ok(()),
        Err(Error::Refused {
            reason:
                Reason::DatabaseExists | Reason::CollectionExists | Reason::PartitionExists | Reason::AliasExists,
            ..
        }) => Ok(()),
        Err(error) => Err(error),
    }
}

impl DemoCollection {
    fn request(&self) -> v1::CreateCollectionRequest {
        let field = |name: &str, data_type: v1::DataType| v1::Field {
            name: name.to_owned(),
            data_type: data_type.into(),
            ..Default::default()
        };
        let mut fields = vec![
            v1::Field {
                primary_key: true,
                ..field("id", v1::DataType::Int64)
            },
            v1::Field {
                max_length: 512,
                ..field("title", v1::DataType::Varchar)
            },
            v1::Field {
                dimension: self.dimension,
                ..field("embedding", v1::DataType::FloatVector)
            },
        ];
        if let Some(key) = self.partition_key {
            fields.push(v1::Field {
                partition_key: true,
                max_length: 64,
                ..field(key, v1::DataType::Varchar)
            });
        }
        v1::CreateCollectionRequest {
            database: DATABASE.to_owned(),
            name: self.name.to_owned(),
            description: self.description.to_owned(),
            schema: Some(v1::Schema {
                fields,
                dynamic_fields: true,
            }),
            shards: self.shards,
            ..Default::default()
        }
    }
}
