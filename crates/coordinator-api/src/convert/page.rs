//! Pagination of list responses.
//!
//! A page has at most [`PAGE_BYTES_MAX`] bytes, however large its rows (the listed items) are. At that
//! size it ends early with a token for the next page, so that listing huge collections exceeds neither the
//! client's message limit nor the replica's memory.

use prost::Message;
use quorate_api::v1;
use quorate_coordinator::CoordinatorRejection;
use quorate_state::{Page, PageRequest};
use quorate_types::limits::{PAGE_ROWS_DEFAULT, PAGE_ROWS_MAX};

use super::proto::IntoProto;
use super::{Malformed, check_size};
use crate::limits::{PAGE_BYTES_MAX, PAGE_TOKEN_BYTES_MAX};

/// Rows read between checks of the byte limit. A row is under 2 MB, so a step holds under 16 MB.
const ROWS_PER_STEP: u32 = 8;

pub(crate) fn check(page: Option<&v1::Page>) -> Result<(), Malformed> {
    check_size(
        "page.token",
        page.map_or(0, |page| page.token.len()),
        PAGE_TOKEN_BYTES_MAX,
    )
}

/// Reads a page. Returns its rows as messages, and the token for the next page.
pub(super) fn read<T: IntoProto<M>, M: Message>(
    page: Option<&v1::Page>,
    list: impl Fn(&PageRequest) -> Result<Page<T>, CoordinatorRejection>,
) -> Result<(Vec<M>, String), CoordinatorRejection> {
    read_with(page, list, T::into_proto)
}

pub(super) fn read_with<T, M: Message>(
    page: Option<&v1::Page>,
    list: impl Fn(&PageRequest) -> Result<Page<T>, CoordinatorRejection>,
    convert: impl Fn(T) -> M,
) -> Result<(Vec<M>, String), CoordinatorRejection> {
    read_limited(PAGE_BYTES_MAX, page, list, convert)
}

fn read_limited<T, M: Message>(
    bytes_max: usize,
    page: Option<&v1::Page>,
    list: impl Fn(&PageRequest) -> Result<Page<T>, CoordinatorRejection>,
    convert: impl Fn(T) -> M,
) -> Result<(Vec<M>, String), CoordinatorRejection> {
    let (wanted, mut token) = match page {
        None => (PAGE_ROWS_DEFAULT, String::new()),
        Some(page) if page.rows == 0 => (PAGE_ROWS_DEFAULT, page.token.clone()),
        Some(page) => (page.rows, page.token.clone()),
    };
    if wanted > PAGE_ROWS_MAX {
        // Leave the rejection to the state machine, which owns the limit and the error message.
        let page = list(&PageRequest { rows: wanted, token })?;
        return Ok((page.items.into_iter().map(convert).collect(), page.next_token));
    }
    let (mut rows, mut bytes, mut left) = (Vec::new(), 0, wanted);
    let mut step_rows = ROWS_PER_STEP;
    loop {
        let step = PageRequest {
            rows: left.min(step_rows),
            token,
        };
        let page = list(&step)?;
        let found: Vec<M> = page.items.into_iter().map(&convert).collect();
        let total = bytes + found.iter().map(M::encoded_len).sum::<usize>();
        if total > bytes_max && step.rows > 1 {
            // Only the end of a step has a token, so the last rows are read again, one by one.
            (step_rows, token) = (1, step.token);
            continue;
        }
        if total > bytes_max && !rows.is_empty() {
            return Ok((rows, step.token));
        }
        rows.extend(found);
        (bytes, left, token) = (total, left - step.rows, page.next_token);
        if token.is_empty() || left == 0 {
            return Ok((rows, token));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::CoordinatorRejection;

    use super::*;

    /// A listing of `count` rows. A token is the number of rows returned so far.
    fn listing(count: u32) -> impl Fn(&PageRequest) -> Result<Page<u32>, CoordinatorRejection> {
        move |request| {
            let from: u32 = request.token.parse().unwrap_or(0);
            let to = count.min(from + request.rows);
            let next_token = if to < count { to.to_string() } else { String::new() };
            Ok(Page {
                items: (from..to).collect(),
                next_token,
            })
        }
    }

    fn row(number: u32) -> v1::Partition {
        // Each row encodes to 12 bytes, including the name's tag and length.
        v1::Partition {
            name: format!("{number:010}"),
            ..Default::default()
        }
    }

    #[test]
    fn page_ends_at_the_row_limit_the_byte_limit_or_the_last_row() {
        let page = |rows, token: &str| {
            Some(v1::Page {
                rows,
                token: token.to_owned(),
            })
        };
        let cases: Vec<(&str, u32, Option<v1::Page>, usize, (usize, &str))> = vec![
            ("an empty listing", 0, None, usize::MAX, (0, "")),
            ("all of a short listing", 5, None, usize::MAX, (5, "")),
            ("the default page size", 300, None, usize::MAX, (100, "100")),
            (
                "zero selects the default page size",
                300,
                page(0, "250"),
                usize::MAX,
                (50, ""),
            ),
            ("the requested page size", 300, page(9, ""), usize::MAX, (9, "9")),
            (
                "the page ends at the last row",
                9,
                page(9, ""),
                usize::MAX,
                (9, ""),
            ),
            (
                "continued from a token",
                300,
                page(9, "200"),
                usize::MAX,
                (9, "209"),
            ),
            (
                "the byte limit ends the page",
                300,
                page(100, ""),
                12 * 10,
                (10, "10"),
            ),
            ("at least one row is read", 300, page(100, ""), 1, (1, "1")),
        ];
        for (case, count, page, bytes_max, want) in cases {
            let (rows, token) = read_limited(bytes_max, page.as_ref(), listing(count), row).expect("a page");
            assert_eq!((rows.len(), token.as_str()), want, "{case}");
        }
    }

    #[test]
    fn an_oversized_page_request_is_passed_on_and_its_rejection_returned() {
        let reject = |request: &PageRequest| -> Result<Page<u32>, CoordinatorRejection> {
            assert_eq!(request.rows, 1_001);
            Err(CoordinatorRejection::CollectionLimit)
        };
        let page = v1::Page {
            rows: 1_001,
            token: String::new(),
        };
        assert_eq!(
            read_with(Some(&page), reject, row),
            Err(CoordinatorRejection::CollectionLimit)
        );
    }
}
