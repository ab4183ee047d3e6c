//! Catalog reads: linearizable ones from the leader, or stale ones from any replica with `--stale`.
//!
//! A stale read reports how old its result may be, and does not look for the most up-to-date replica.
//! Listings are streamed, with one page in memory at a time.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::stream::{self, Stream};
use quorate_client::{Client, Error, Root, StaleRoot, v1};
use quorate_types::limits::PAGE_ROWS_MAX;
use serde::Serialize;
use serde_json::json;

use crate::exit::Failure;
use crate::output::time::format_ms;
use crate::output::{Output, print_note};

/// The flag that allows a stale read.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct StaleFlag {
    /// Read from any replica, even if there is no leader; the result may miss recent writes
    #[arg(long)]
    stale: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Reader {
    Leader(Root),
    AnyReplica(StaleRoot),
}

/// The state that a read was served from, as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct ReadInfo {
    revision: u64,
    /// The index of the last log entry that the response reflects.
    applied_index: u64,
    /// How long ago the replica heard from the leader. `null` for a linearizable read, or if it is unknown.
    leader_contact_ms: Option<u64>,
    #[serde(skip)]
    is_stale: bool,
}

/// The JSON output of a read: its result, and the state that it was served from.
#[derive(Debug, Serialize)]
struct ReadOutput<V> {
    #[serde(flatten)]
    view: V,
    read: ReadInfo,
}

/// How long ago the replica heard from the leader, if it reported that.
#[derive(Debug, Clone, Copy, PartialEq)]
struct LeaderContact(Option<Duration>);

macro_rules! impl_reader_methods {
    ($($method:ident($request:ident) -> $response:ident;)*) => {
        impl Reader {
            $(
                pub(super) async fn $method(&self, request: v1::$request) -> Result<(v1::$response, ReadInfo), Error> {
                    let (response, contact) = match self {
                        Self::Leader(root) => (root.$method(request).await?, None),
                        Self::AnyReplica(root) => {
                            let stale = root.$method(request).await?;
                            (stale.answer, Some(LeaderContact(stale.leader_contact)))
                        }
                    };
                    let read_info = ReadInfo::new(response.position, contact);
                    Ok((response, read_info))
                }
            )*
        }
    };
}

impl_reader_methods! {
    describe_database(DescribeDatabaseRequest) -> DescribeDatabaseResponse;
    has_database(HasDatabaseRequest) -> HasDatabaseResponse;
    list_databases(ListDatabasesRequest) -> ListDatabasesResponse;
    describe_collection(DescribeCollectionRequest) -> DescribeCollectionResponse;
    has_collection(HasCollectionRequest) -> HasCollectionResponse;
    list_collections(ListCollectionsRequest) -> ListCollectionsResponse;
    describe_partition(DescribePartitionRequest) -> DescribePartitionResponse;
    has_partition(HasPartitionRequest) -> HasPartitionResponse;
    list_partitions(ListPartitionsRequest) -> ListPartitionsResponse;
    describe_alias(DescribeAliasRequest) -> DescribeAliasResponse;
    has_alias(HasAliasRequest) -> HasAliasResponse;
    list_aliases(ListAliasesRequest) -> ListAliasesResponse;
}

impl StaleFlag {
    pub(super) fn reader(self, client: &Client) -> Reader {
        if self.stale {
            Reader::AnyReplica(client.stale_root())
        } else {
            Reader::Leader(client.root())
        }
    }
}

impl ReadInfo {
    fn new(position: Option<v1::ReadPosition>, contact: Option<LeaderContact>) -> Self {
        let position = position.unwrap_or_default();
        let age = contact.and_then(|LeaderContact(age)| age);
        Self {
            revision: position.revision,
            applied_index: position.applied_index,
            leader_contact_ms: age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            is_stale: contact.is_some(),
        }
    }

    /// Prints the result of a read, with this revision and log index in JSON, and a note if it is stale.
    pub(super) fn print_result(
        self,
        output: &Output,
        view: impl Serialize,
        show: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        output.print(&ReadOutput { view, read: self }, show)?;
        self.note_staleness();
        Ok(())
    }

    pub(super) fn print_existence(self, output: &Output, exists: bool) -> Result<(), Failure> {
        self.print_result(output, json!({ "exists": exists }), || format!("{exists}\n"))
    }

    fn note_staleness(self) {
        if let Some(text) = self.staleness() {
            print_note(&text);
        }
    }

    /// Describes how stale the read may be. `None` for a linearizable read.
    fn staleness(self) -> Option<String> {
        if !self.is_stale {
            return None;
        }
        let age = self.leader_contact_ms.map_or_else(
            || "the replica did not report its last contact with the leader".to_owned(),
            |ms| format!("the replica last heard from the leader {} ago", format_ms(ms)),
        );
        Some(format!(
            "stale read: revision {}, log index {}; {age}",
            self.revision, self.applied_index
        ))
    }
}

pub(super) struct ListingPage<T> {
    pub(super) rows: Vec<T>,
    pub(super) next_token: String,
    pub(super) read_info: ReadInfo,
}

/// Streams the rows of all pages. `fetch` requests one page.
pub(super) fn paginate<T, Fut>(fetch: impl Fn(v1::Page) -> Fut) -> impl Stream<Item = Result<T, Error>>
where
    Fut: Future<Output = Result<ListingPage<T>, Error>>,
{
    let start = (VecDeque::new(), Some(String::new()), fetch);
    stream::try_unfold(start, |(mut rows, mut next, fetch)| async move {
        loop {
            if let Some(row) = rows.pop_front() {
                return Ok(Some((row, (rows, next, fetch))));
            }
            let Some(token) = next.take() else {
                return Ok(None);
            };
            let page = fetch(v1::Page {
                rows: PAGE_ROWS_MAX,
                token: token.clone(),
            })
            .await?;
            if token.is_empty() {
                page.read_info.note_staleness();
            }
            rows = page.rows.into();
            if page.next_token == token && !token.is_empty() {
                return Err(Error::Protocol {
                    message: format!(
                        "the listing does not advance: the server returned page token {token:?} again"
                    ),
                    source: None,
                });
            }
            next = Some(page.next_token).filter(|token| !token.is_empty());
        }
    })
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;

    use super::*;

    /// Each page is (its token, its rows, the next token).
    async fn list_all(pages: &[(&str, &[u32], &str)]) -> Result<Vec<u32>, Error> {
        super::paginate(|page: v1::Page| {
            let (_, rows, next) = pages.iter().find(|(token, ..)| *token == page.token).unwrap();
            let (rows, next_token) = (rows.to_vec(), (*next).to_owned());
            let read_info = ReadInfo::new(None, None);
            async move {
                Ok(ListingPage {
                    rows,
                    next_token,
                    read_info,
                })
            }
        })
        .try_collect()
        .await
    }

    #[tokio::test]
    async fn listing_yields_all_pages_in_order_and_rejects_a_repeated_token() {
        let none = list_all(&[("", &[], "")]).await.unwrap();
        assert!(none.is_empty());
        let pages: &[(&str, &[u32], &str)] = &[("", &[1, 2], "b"), ("b", &[], "c"), ("c", &[3], "")];
        assert_eq!(list_all(pages).await.unwrap(), [1, 2, 3]);
        let repeating: &[(&str, &[u32], &str)] = &[("", &[1], "b"), ("b", &[2], "b")];
        assert!(matches!(list_all(repeating).await, Err(Error::Protocol { .. })));
    }

    #[test]
    fn stale_read_reports_how_old_it_may_be() {
        let position = Some(v1::ReadPosition {
            revision: 7,
            applied_index: 12,
        });
        let cases = [
            (None, None),
            (
                Some(LeaderContact(None)),
                Some(
                    "stale read: revision 7, log index 12; the replica did not report its last contact \
                     with the leader",
                ),
            ),
            (
                Some(LeaderContact(Some(Duration::from_millis(20)))),
                Some(
                    "stale read: revision 7, log index 12; the replica last heard from the leader 20 ms \
                     ago",
                ),
            ),
        ];
        for (contact, want) in cases {
            let text = ReadInfo::new(position, contact).staleness();
            assert_eq!(text.as_deref(), want);
        }
        let huge = ReadInfo::new(None, Some(LeaderContact(Some(Duration::MAX))));
        assert_eq!(huge.leader_contact_ms, Some(u64::MAX));
    }
}
