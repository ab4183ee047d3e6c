//! The [`Read`] trait, and the reads of the catalog and of sessions. `Root` and `StaleRoot` share them, and
//! differ only in where the image comes from.

use quorate_api::v1;
use quorate_replica::machine::{CollectionId, Image, Refusal, WorkerKind};
use quorate_types::limits::NAME_BYTES_MAX;

use super::{Malformed, catalog, page, session};

/// A read-only request.
pub(crate) trait Read: Send + 'static {
    /// The response message.
    type Response: Send + 'static;

    /// Validates the request. Called before the read barrier.
    fn check(&self) -> Result<(), Malformed>;

    /// Builds the response from `image`.
    fn response(&self, image: &Image) -> Result<Self::Response, Refusal>;
}

/// The revision and applied index that a response reflects.
pub(crate) fn position(image: &Image) -> Option<v1::ReadPosition> {
    Some(v1::ReadPosition {
        revision: image.revision().0,
        applied_index: image.position().map_or(0, |index| index.0),
    })
}

pub(super) fn names(names: &[(&str, &str)]) -> Result<(), Malformed> {
    for (field, name) in names {
        if name.len() > NAME_BYTES_MAX {
            let why = format!("has {} bytes; at most {NAME_BYTES_MAX} are allowed", name.len());
            return Err(Malformed::new(*field, why));
        }
    }
    Ok(())
}

impl Read for v1::DescribeDatabaseRequest {
    type Response = v1::DescribeDatabaseResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("name", &self.name)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let database = Some(catalog::database(image.describe_database(&self.name)?));
        Ok(v1::DescribeDatabaseResponse {
            database,
            position: position(image),
        })
    }
}

impl Read for v1::HasDatabaseRequest {
    type Response = v1::HasDatabaseResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("name", &self.name)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let exists = image.has_database(&self.name);
        Ok(v1::HasDatabaseResponse {
            exists,
            position: position(image),
        })
    }
}

impl Read for v1::ListDatabasesRequest {
    type Response = v1::ListDatabasesResponse;

    fn check(&self) -> Result<(), Malformed> {
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let list = |page: &_| image.list_databases(page);
        let (databases, next_token) = page::read(self.page.as_ref(), list, catalog::database)?;
        Ok(v1::ListDatabasesResponse {
            databases,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::DescribeCollectionRequest {
    type Response = v1::DescribeCollectionResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("name", &self.name)])?;
        match (self.name.is_empty(), self.collection_id) {
            (true, 0) => Err(Malformed::new(
                "name",
                "is empty; name the collection, or give its collection_id",
            )),
            _ => Ok(()),
        }
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let collection = if self.name.is_empty() {
            image.describe_collection_by_id(CollectionId(self.collection_id))?
        } else {
            image.describe_collection(&self.database, &self.name)?
        };
        let collection = Some(catalog::collection(collection));
        Ok(v1::DescribeCollectionResponse {
            collection,
            position: position(image),
        })
    }
}

impl Read for v1::HasCollectionRequest {
    type Response = v1::HasCollectionResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("name", &self.name)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let exists = image.has_collection(&self.database, &self.name);
        Ok(v1::HasCollectionResponse {
            exists,
            position: position(image),
        })
    }
}

impl Read for v1::ListCollectionsRequest {
    type Response = v1::ListCollectionsResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database)])?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let list = |page: &_| image.list_collections(&self.database, page);
        let (collections, next_token) = page::read(self.page.as_ref(), list, catalog::collection)?;
        Ok(v1::ListCollectionsResponse {
            collections,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::DescribePartitionRequest {
    type Response = v1::DescribePartitionResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[
            ("database", &self.database),
            ("collection", &self.collection),
            ("name", &self.name),
        ])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let partition = image.describe_partition(&self.database, &self.collection, &self.name)?;
        Ok(v1::DescribePartitionResponse {
            partition: Some(catalog::partition(partition)),
            position: position(image),
        })
    }
}

impl Read for v1::HasPartitionRequest {
    type Response = v1::HasPartitionResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[
            ("database", &self.database),
            ("collection", &self.collection),
            ("name", &self.name),
        ])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let exists = image.has_partition(&self.database, &self.collection, &self.name)?;
        Ok(v1::HasPartitionResponse {
            exists,
            position: position(image),
        })
    }
}

impl Read for v1::ListPartitionsRequest {
    type Response = v1::ListPartitionsResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let list = |page: &_| image.list_partitions(&self.database, &self.collection, page);
        let (partitions, next_token) = page::read(self.page.as_ref(), list, catalog::partition)?;
        Ok(v1::ListPartitionsResponse {
            partitions,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::DescribeAliasRequest {
    type Response = v1::DescribeAliasResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("alias", &self.alias)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let alias = Some(catalog::alias(image.describe_alias(&self.database, &self.alias)?));
        Ok(v1::DescribeAliasResponse {
            alias,
            position: position(image),
        })
    }
}

impl Read for v1::HasAliasRequest {
    type Response = v1::HasAliasResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("alias", &self.alias)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let exists = image.has_alias(&self.database, &self.alias);
        Ok(v1::HasAliasResponse {
            exists,
            position: position(image),
        })
    }
}

impl Read for v1::ListAliasesRequest {
    type Response = v1::ListAliasesResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let list = |page: &_| image.list_aliases(&self.database, &self.collection, page);
        let (aliases, next_token) = page::read(self.page.as_ref(), list, catalog::alias)?;
        Ok(v1::ListAliasesResponse {
            aliases,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::ListSessionsRequest {
    type Response = v1::ListSessionsResponse;

    fn check(&self) -> Result<(), Malformed> {
        session::worker_kind("kind", self.kind)?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        // `check` has already rejected unknown kinds.
        let kind: Option<WorkerKind> = session::worker_kind("kind", self.kind).ok().flatten();
        let list = |page: &_| image.list_sessions(kind, page);
        let (sessions, next_token) = page::read(self.page.as_ref(), list, session::to_proto)?;
        Ok(v1::ListSessionsResponse {
            sessions,
            next_token,
            position: position(image),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_replica::machine::Machine;

    use super::*;

    fn long() -> String {
        "x".repeat(256)
    }

    #[test]
    fn malformed_read_names_the_field() {
        let token = Some(v1::Page {
            rows: 0,
            token: "f".repeat(9_999),
        });
        let field = |checked: Result<(), Malformed>| checked.err().map(|malformed| malformed.field);
        let cases: Vec<(Option<String>, Option<&str>)> = vec![
            (
                field(v1::DescribeDatabaseRequest { name: String::new() }.check()),
                None,
            ),
            (
                field(v1::DescribeDatabaseRequest { name: long() }.check()),
                Some("name"),
            ),
            (
                field(v1::ListDatabasesRequest { page: token.clone() }.check()),
                Some("page.token"),
            ),
            (
                field(v1::DescribeCollectionRequest::default().check()),
                Some("name"),
            ),
            (
                field(
                    v1::DescribeCollectionRequest {
                        collection_id: 7,
                        ..Default::default()
                    }
                    .check(),
                ),
                None,
            ),
            (
                field(
                    v1::HasPartitionRequest {
                        collection: long(),
                        ..Default::default()
                    }
                    .check(),
                ),
                Some("collection"),
            ),
            (
                field(v1::HasDatabaseRequest { name: long() }.check()),
                Some("name"),
            ),
            (
                field(
                    v1::DescribePartitionRequest {
                        name: long(),
                        ..Default::default()
                    }
                    .check(),
                ),
                Some("name"),
            ),
            (
                field(
                    v1::HasAliasRequest {
                        database: long(),
                        ..Default::default()
                    }
                    .check(),
                ),
                Some("database"),
            ),
            (
                field(
                    v1::DescribeAliasRequest {
                        alias: long(),
                        ..Default::default()
                    }
                    .check(),
                ),
                Some("alias"),
            ),
            (
                field(
                    v1::ListAliasesRequest {
                        page: token,
                        ..Default::default()
                    }
                    .check(),
                ),
                Some("page.token"),
            ),
            (
                field(v1::ListSessionsRequest { kind: 5, page: None }.check()),
                Some("kind"),
            ),
            (
                field(v1::ListSessionsRequest { kind: 0, page: None }.check()),
                None,
            ),
        ];
        for (got, want) in cases {
            assert_eq!(got.as_deref(), want);
        }
    }

    #[test]
    fn responses_carry_their_read_position() {
        let image = Machine::genesis().image();
        let revision = image.revision().0;
        let described = v1::DescribeDatabaseRequest::default()
            .response(&image)
            .expect("the default database");
        assert_eq!(
            described.database.map(|database| database.name).as_deref(),
            Some("default")
        );
        assert_eq!(
            described.position,
            Some(v1::ReadPosition {
                revision,
                applied_index: 0
            })
        );

        let listed = v1::ListDatabasesRequest::default()
            .response(&image)
            .expect("a page");
        assert_eq!((listed.databases.len(), listed.next_token.as_str()), (1, ""));
        let has = v1::HasCollectionRequest {
            name: "none".to_owned(),
            ..Default::default()
        };
        assert!(!has.response(&image).expect("a response").exists);
        let none = v1::DescribeCollectionRequest {
            collection_id: 9,
            ..Default::default()
        };
        assert!(none.response(&image).is_err());
        let sessions = v1::ListSessionsRequest::default()
            .response(&image)
            .expect("a page");
        assert!(sessions.sessions.is_empty() && sessions.position.is_some());
    }
}
