//! Compares each shortened page with a read of the whole range.

use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_kv::KvRange;
use tonic::Request;

use crate::auth::AuthGuard;
use crate::kv::Kv;
use crate::listings::Listings;
use crate::testing::{TestReplica, bytes, delete_request};

#[tokio::test]
async fn later_pages_are_short_and_exact_while_keys_come_and_go() {
    let key = |number: u64| format!("k{:04}", number % 1000);
    for (range_end, suffix, is_pinned) in [("k0900", "\0", false), ("\0", "", false), ("l", "\0", true)] {
        let (replica, listings) = (TestReplica::new(), Listings::default());
        let kv = Kv::new(replica.clone(), AuthGuard::new());
        for number in (0..1000).step_by(2) {
            replica.put(&[(&key(number), "old")]);
        }
        let mut range = KvRange {
            key: bytes("k"),
            range_end: bytes(range_end),
            limit: 10,
            revision: if is_pinned {
                replica.image().kv_revision().0
            } else {
                0
            },
            ..KvRange::default()
        };
        for number in 0..30 {
            let image = replica.image();
            let whole = image.kv_range(&range).unwrap();
            if number > 0 {
                let page = listings.next_page(&image, &range).unwrap();
                let short = image.kv_range(&page.range).unwrap();
                assert!(short.count < 30, "{} keys were visited", short.count);
                assert_eq!(
                    (page.count, short.more, &short.rows),
                    (whole.count, whole.more, &whole.rows)
                );
            }
            listings.remember(&image, &range, &whole);
            range.key = [&whole.rows[9].key[..], suffix.as_bytes()].concat().into();
            replica.put(&[(&key(number * 337), "new"), ("z", "")]);
            let deletion = delete_request(&key(number * 211), &key(number * 211 + 4));
            kv.delete_range(Request::new(deletion)).await.unwrap();
        }
    }
}
