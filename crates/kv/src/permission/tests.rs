//! Permission checks against one store. Its users include root, a writer of `[a, m)`, a reader of `k` and of
//! everything from `x` on, and a user without roles.

use quorate_state::RowWrite;

use super::*;
use crate::auth::AuthWrite;
use crate::auth::row::{AuthSettings, KvPermission, KvSigningKey};
use crate::txn::{KvCompare, KvDelete, KvOperand, KvRange, KvRelation};

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Builds the store. Authentication was enabled at auth revision 5, and the user `late` was added at 8. Lease
/// 1 has the keys `b0` and `c0`, and lease 2 has `b1` and `z1`.
fn state() -> KvStore {
    let mut store = KvStore::default();
    let permission = |access, key, range_end| KvPermission {
        access,
        key: bytes(key),
        range_end: bytes(range_end),
    };
    let user_with = |roles: &[&str], tokens_valid_from_revision| {
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        Some(KvUser {
            roles,
            tokens_valid_from_revision,
            ..KvUser::default()
        })
    };
    let settings = AuthSettings {
        is_on: true,
        revision: 8,
        signing_key: Some(KvSigningKey(bytes("s"))),
        enabled_at_revision: 5,
    };
    let reads = vec![
        permission(KvAccess::Read, "k", ""),
        permission(KvAccess::Read, "x", "\0"),
    ];
    let writes = vec![permission(KvAccess::Write, "a", "m")];
    let named = |name: &str| name.to_owned();
    store.write_auth([
        AuthWrite::Settings(settings),
        AuthWrite::User(named("root"), user_with(&["root"], 2)),
        AuthWrite::User(named("writer"), user_with(&["writes"], 2)),
        AuthWrite::User(named("reader"), user_with(&["deleted", "reads"], 2)),
        AuthWrite::User(named("both"), user_with(&["reads", "writes"], 2)),
        AuthWrite::User(named("nobody"), user_with(&[], 2)),
        AuthWrite::User(named("late"), user_with(&["root"], 8)),
        AuthWrite::Role(named("writes"), Some(writes)),
        AuthWrite::Role(named("reads"), Some(reads)),
    ]);
    for (lease, key) in [(1, "b0"), (1, "c0"), (2, "b1"), (2, "z1")] {
        if store.lease_table().get(lease).is_none() {
            store.grant(lease, 60, None);
        }
        let value = bytes("v");
        store.put(&bytes(key), RowWrite { value, lease });
        store.commit();
    }
    store
}

fn caller_named(user: &str) -> KvCaller {
    KvCaller {
        user: user.to_owned(),
        revision: 5,
    }
}

fn put(key: &str) -> KvPut {
    KvPut {
        key: bytes(key),
        ..KvPut::default()
    }
}

fn get(key: &str, range_end: &str) -> KvOp {
    KvOp::Range(KvRange {
        key: bytes(key),
        range_end: bytes(range_end),
        ..KvRange::default()
    })
}

fn delete(key: &str, range_end: &str, prev_kv: bool) -> KvOp {
    KvOp::Delete(KvDelete {
        key: bytes(key),
        range_end: bytes(range_end),
        prev_kv,
    })
}

fn txn_of(ops: Vec<KvOp>) -> KvTxn {
    KvTxn {
        success: ops,
        ..KvTxn::default()
    }
}

#[test]
fn transactions_need_permission_for_every_operation() {
    let state = state();
    let compares = |key: &str, range_end: &str| KvTxn {
        compares: vec![KvCompare {
            key: bytes(key),
            range_end: bytes(range_end),
            relation: KvRelation::Equal,
            operand: KvOperand::Version(0),
        }],
        ..KvTxn::default()
    };
    let on_failure = |op| KvTxn {
        failure: vec![op],
        ..KvTxn::default()
    };
    let nested = |txn| txn_of(vec![KvOp::Txn(txn_of(vec![KvOp::Txn(txn)]))]);
    let put_txn = |put| txn_of(vec![KvOp::Put(put)]);
    let leased = |key, lease| put_txn(KvPut { lease, ..put(key) });
    let put_prev_kv = |key| {
        put_txn(KvPut {
            prev_kv: true,
            ..put(key)
        })
    };
    // Each case has a transaction, and whether the users `writer`, `reader`, `both` and `nobody` may run it.
    let cases = [
        ("empty transaction", KvTxn::default(), [true, true, true, true]),
        ("put", put_txn(put("k")), [true, false, true, false]),
        ("put outside the writable range", put_txn(put("m")), [false; 4]),
        ("put, prev_kv", put_prev_kv("k"), [false, false, true, false]),
        ("put, prev_kv, unreadable key", put_prev_kv("b"), [false; 4]),
        ("put, writable lease", leased("k", 1), [true, false, true, false]),
        ("put, lease has an unwritable key", leased("k", 2), [false; 4]),
        ("put, unknown lease", leased("k", 3), [true, false, true, false]),
        ("get", txn_of(vec![get("k", "")]), [false, true, true, false]),
        (
            "get an unbounded range",
            txn_of(vec![get("y", "\0")]),
            [false, true, true, false],
        ),
        (
            "get past the readable key",
            txn_of(vec![get("k", "\0")]),
            [false; 4],
        ),
        (
            "delete",
            txn_of(vec![delete("a", "m", false)]),
            [true, false, true, false],
        ),
        (
            "delete with prev_kv",
            txn_of(vec![delete("k", "", true)]),
            [false, false, true, false],
        ),
        (
            "delete with prev_kv, unreadable range",
            txn_of(vec![delete("j", "l", true)]),
            [false; 4],
        ),
        (
            "delete beyond the writable range",
            txn_of(vec![delete("a", "\0", false)]),
            [false; 4],
        ),
        ("compare", compares("x", "y"), [false, true, true, false]),
        ("compare an unreadable range", compares("w", "y"), [false; 4]),
        (
            "a put in the failure branch",
            on_failure(KvOp::Put(put("k"))),
            [true, false, true, false],
        ),
        (
            "nested put of an unwritable key",
            nested(put_txn(put("z"))),
            [false; 4],
        ),
        (
            "nested put of a writable key",
            nested(put_txn(put("k"))),
            [true, false, true, false],
        ),
        (
            "a put and a get need both permissions",
            txn_of(vec![KvOp::Put(put("k")), get("k", "")]),
            [false, false, true, false],
        ),
    ];
    for (name, txn, want) in cases {
        let need = KvRequirement::Txn(&txn);
        for (user, want) in ["writer", "reader", "both", "nobody"].into_iter().zip(want) {
            let allowed = state.permits(Some(&caller_named(user)), &need);
            let want = if want {
                Ok(())
            } else {
                Err(KvAuthError::PermissionDenied)
            };
            assert_eq!(allowed, want, "{name}: {user}");
        }
        assert_eq!(
            state.permits(Some(&caller_named("root")), &need),
            Ok(()),
            "{name}: root"
        );
        assert_eq!(state.permits(None, &need), Err(KvAuthError::UserEmpty), "{name}");
        assert_eq!(
            KvStore::default().permits(None, &need),
            Ok(()),
            "{name}: authentication is disabled"
        );
    }
}

#[test]
fn other_requests_need_their_permissions() {
    let state = state();
    let (k, x, end) = (bytes("k"), bytes("x"), bytes("\0"));
    let (key, range_end) = (&k, &SINGLE_KEY);
    let read_k = KvRequirement::Read { key, range_end };
    let (key, range_end) = (&x, &end);
    let read_from_x = KvRequirement::Read { key, range_end };
    // Whether the users `writer`, `reader`, `both` and `nobody` have the permission.
    let cases = [
        (KvRequirement::Authenticated, [true; 4]),
        (KvRequirement::Root, [false; 4]),
        (read_k, [false, true, true, false]),
        (read_from_x, [false, true, true, false]),
        (KvRequirement::WriteLease(1), [true, false, true, false]),
        (KvRequirement::WriteLease(2), [false; 4]),
        (KvRequirement::WriteLease(3), [true; 4]),
        (KvRequirement::ReadLease(1), [false; 4]),
        (KvRequirement::ReadLease(3), [true; 4]),
        (KvRequirement::ReadLeases, [false; 4]),
        (KvRequirement::User("reader"), [false, true, false, false]),
        (KvRequirement::User("root"), [false; 4]),
        (KvRequirement::Role("reads"), [false, true, true, false]),
        (KvRequirement::Role("deleted"), [false, true, false, false]),
    ];
    for (need, want) in cases {
        for (user, want) in ["writer", "reader", "both", "nobody"].into_iter().zip(want) {
            let allowed = state.permits(Some(&caller_named(user)), &need).is_ok();
            assert_eq!(allowed, want, "{need:?}: {user}");
        }
        assert_eq!(
            state.permits(Some(&caller_named("root")), &need),
            Ok(()),
            "{need:?}"
        );
    }
}

#[test]
fn outdated_credentials_are_rejected() {
    let state = state();
    let cases = [
        ("root", 4, false),
        ("root", 5, true),
        ("root", 9, true),
        ("late", 7, false),
        ("late", 8, true),
        ("unknown", 9, false),
        ("", 9, false),
    ];
    for (user, revision, want) in cases {
        let user = user.to_owned();
        let caller = KvCaller { user, revision };
        let want = if want {
            Ok(())
        } else {
            Err(KvAuthError::OldRevision)
        };
        assert_eq!(
            state.permits(Some(&caller), &KvRequirement::Authenticated),
            want,
            "{caller:?}"
        );
    }
}

#[test]
fn a_lease_is_permitted_exactly_if_each_of_its_keys_is() {
    // Every set of keys at the ends of the ranges gets a lease, between two leases with other keys.
    let keys = ["0", "a", "k", "k\0", "l", "m", "x", "z"];
    for set in 0..1_u32 << keys.len() {
        let mut store = state();
        let is_in_set = |(index, _): &(usize, &str)| (set >> *index) & 1 == 1;
        let chosen = keys.into_iter().enumerate().filter(is_in_set);
        for lease in [3, 4] {
            store.grant(lease, 60, None);
        }
        for (lease, key) in chosen.map(|(_, key)| (3, key)).chain([(4, "n")]) {
            let value = bytes("v");
            store.put(&bytes(key), RowWrite { value, lease });
            store.commit();
        }
        for name in ["writer", "reader", "both", "nobody"] {
            let (auth, user) = (store.auth(), store.auth().user(name).expect("a user"));
            for access in [KvAccess::Read, KvAccess::Write] {
                let mut keys = store.lease_keys(3);
                let want = keys.try_for_each(|key| auth.check_access(user, access, key, &SINGLE_KEY));
                assert_eq!(
                    store.permits_lease(user, access, 3),
                    want,
                    "{set:b} {name} {access:?}"
                );
            }
        }
    }
}
