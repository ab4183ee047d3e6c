//! Creates the databases and collections that the benchmarks write to.

use quorate_client::{Client, v1};

use crate::error::BenchError;

pub(crate) async fn create_database(client: &Client, name: &str) -> Result<(), BenchError> {
    let request = v1::CreateDatabaseRequest {
        name: name.to_owned(),
        ..Default::default()
    };
    let created = client.root().create_database(request).await;
    created
        .map(drop)
        .map_err(BenchError::call("create a database for the benchmark"))
}

/// A minimal collection, with a primary key and a vector field.
pub(crate) fn small_collection(database: &str, name: String) -> v1::CreateCollectionRequest {
    let key = v1::Field {
        name: "id".to_owned(),
        data_type: v1::DataType::Int64.into(),
        primary_key: true,
        ..Default::default()
    };
    let vector = v1::Field {
        name: "vector".to_owned(),
        data_type: v1::DataType::FloatVector.into(),
        dimension: 128,
        ..Default::default()
    };
    v1::CreateCollectionRequest {
        database: database.to_owned(),
        name,
        schema: Some(v1::Schema {
            fields: vec![key, vector],
            dynamic_fields: false,
        }),
        ..Default::default()
    }
}
