//! The arguments that select a database or a collection, which many commands share.

use clap::builder::NonEmptyStringValueParser;
use quorate_client::{Client, v1};

use crate::exit::Failure;

pub(crate) const ALL_COLLECTIONS: u64 = 0; // In place of a collection id.

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct DatabaseFlag {
    /// Database name
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) database: String,
}

/// A collection that is given as a positional argument.
#[derive(Debug, clap::Args)]
pub(crate) struct CollectionArgument {
    /// The collection, by name or alias
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) collection: String,
    /// Database name
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) database: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CollectionFlag {
    /// The collection, by name or alias
    #[arg(long, value_name = "NAME")]
    pub(crate) collection: String,
    /// Database name
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) database: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct OptionalCollectionFlag {
    /// The collection, by name or alias
    #[arg(long, value_name = "NAME")]
    pub(crate) collection: Option<String>,
    /// Database name
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) database: String,
}

impl CollectionFlag {
    pub(crate) async fn id(&self, client: &Client) -> Result<u64, Failure> {
        let request = v1::DescribeCollectionRequest {
            database: self.database.clone(),
            name: self.collection.clone(),
            collection_id: 0,
        };
        let response = client.root().describe_collection(request).await?;
        Ok(response.collection.unwrap_or_default().id)
    }
}

impl OptionalCollectionFlag {
    pub(crate) async fn id(self, client: &Client) -> Result<u64, Failure> {
        match self.into_selector() {
            Some(selector) => selector.id(client).await,
            None => Ok(ALL_COLLECTIONS),
        }
    }

    pub(crate) fn into_selector(self) -> Option<CollectionFlag> {
        let database = self.database;
        let collection = self.collection?;
        Some(CollectionFlag { collection, database })
    }
}
