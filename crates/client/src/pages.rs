//! Turns a paginated listing into a stream of rows.
//!
//! The stream holds one page at a time. Each page is consistent, but rows may change between pages.

use std::collections::VecDeque;

use futures_util::stream::{self, Stream};
use quorate_api::v1;

use crate::error::Error;

/// The page size to request: the most that a replica returns.
const PAGE_ROWS: u32 = quorate_types::limits::PAGE_ROWS_MAX;

/// Streams a whole listing: `all_pages!(service.method(request).field)` calls `method` once for each page,
/// and yields the rows in the responses' `field`.
macro_rules! all_pages {
    ($service:ident.$method:ident($request:expr).$rows:ident) => {{
        let (service, request) = ($service.clone(), $request);
        $crate::pages::paginate(move |page| {
            let (service, mut request) = (service.clone(), request.clone());
            async move {
                request.page = Some(page);
                let response = service.$method(request).await?;
                Ok((response.$rows, response.next_token))
            }
        })
    }};
}

pub(crate) use all_pages;

/// Streams the rows of all pages. `fetch` returns one page and the token of the next.
pub(crate) fn paginate<T, F, Fut>(fetch: F) -> impl Stream<Item = Result<T, Error>> + Send
where
    T: Send,
    F: Fn(v1::Page) -> Fut + Send,
    Fut: Future<Output = Result<(Vec<T>, String), Error>> + Send,
{
    struct Cursor<T> {
        rows: VecDeque<T>,
        // The token of the next page; `None` after the last.
        next: Option<String>,
    }
    let start = Cursor {
        rows: VecDeque::new(),
        next: Some(String::new()),
    };
    stream::try_unfold((start, fetch), |(mut cursor, fetch)| async move {
        loop {
            if let Some(row) = cursor.rows.pop_front() {
                return Ok(Some((row, (cursor, fetch))));
            }
            let Some(token) = cursor.next.take() else {
                return Ok(None);
            };
            let (rows, next) = fetch(v1::Page {
                rows: PAGE_ROWS,
                token: token.clone(),
            })
            .await?;
            if !next.is_empty() && next == token {
                return Err(Error::protocol(format!(
                    "the listing does not advance: the server returned page token {token:?} again"
                )));
            }
            cursor.rows = rows.into();
            cursor.next = Some(next).filter(|next| !next.is_empty());
        }
    })
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;

    use super::*;

    /// Lists mock pages, each given as its token, its rows and the token of the next page.
    async fn list_all(pages: &[(&str, &[u32], &str)]) -> Result<Vec<u32>, Error> {
        let fetch = |page: v1::Page| {
            let found = pages.iter().find(|(token, ..)| *token == page.token);
            let (_, rows, next) = found.expect("only returned page tokens are requested");
            let response = Ok((rows.to_vec(), (*next).to_owned()));
            async move { response }
        };
        paginate(fetch).try_collect().await
    }

    #[tokio::test]
    async fn rows_of_all_pages_in_order() {
        let none = list_all(&[("", &[], "")]).await.expect("the listing succeeds");
        assert!(none.is_empty());
        let pages: &[(&str, &[u32], &str)] = &[("", &[1, 2], "b"), ("b", &[], "c"), ("c", &[3], "")];
        assert_eq!(list_all(pages).await.expect("the listing succeeds"), [1, 2, 3]);
    }

    #[tokio::test]
    async fn a_listing_that_repeats_its_page_token_is_an_error() {
        let pages: &[(&str, &[u32], &str)] = &[("", &[1], "b"), ("b", &[2], "b")];
        assert!(matches!(list_all(pages).await, Err(Error::Protocol { .. })));
    }
}
