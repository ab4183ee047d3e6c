//! Random commands on etcd's keys, leases and users.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_kv::{
    KvAccess, KvAuthChange, KvCaller, KvCommand, KvCompare, KvDelete, KvGrant, KvOp, KvOperand, KvPassword,
    KvPasswordKind, KvPermission, KvPut, KvRange, KvRelation, KvSigningKey, KvTxn,
};
use quorate_machine::Command;
use quorate_types::Revision;

fn user() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["root", "root", "u"]).prop_map_into()
}

fn role() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["root", "r"]).prop_map_into()
}

fn password() -> impl Strategy<Value = Option<KvPassword>> {
    let password = value().prop_map(|hash| KvPassword {
        kind: KvPasswordKind::Pbkdf2HmacSha512,
        rounds: 2,
        salt: Bytes::from("s"),
        hash,
    });
    prop::option::weighted(0.8, password)
}

fn permission() -> impl Strategy<Value = KvPermission> {
    let access = prop::sample::select(vec![KvAccess::Read, KvAccess::Write, KvAccess::ReadWrite]);
    (access, key(), range_end()).prop_map(|(access, key, range_end)| KvPermission {
        access,
        key,
        range_end,
    })
}

fn kv_auth_change() -> impl Strategy<Value = KvAuthChange> {
    let signing_key = (31usize..33).prop_map(|bytes| KvSigningKey(Bytes::from(vec![7; bytes])));
    prop_oneof![
        3 => signing_key.prop_map(|signing_key| KvAuthChange::Enable { signing_key }),
        1 => Just(KvAuthChange::Disable),
        5 => (user(), prop::bool::weighted(0.2), password()).prop_map(|(name, no_password, password)| {
            KvAuthChange::AddUser { name, no_password, password }
        }),
        1 => user().prop_map(|name| KvAuthChange::DeleteUser { name }),
        1 => (user(), password()).prop_map(|(name, password)| KvAuthChange::ChangePassword { name, password }),
        5 => (user(), role()).prop_map(|(user, role)| KvAuthChange::GrantRole { user, role }),
        1 => (user(), role()).prop_map(|(user, role)| KvAuthChange::RevokeRole { user, role }),
        3 => role().prop_map(|name| KvAuthChange::AddRole { name }),
        1 => role().prop_map(|name| KvAuthChange::DeleteRole { name }),
        3 => (role(), prop::option::weighted(0.9, permission()))
            .prop_map(|(role, permission)| KvAuthChange::GrantPermission { role, permission }),
        1 => (role(), key(), range_end())
            .prop_map(|(role, key, range_end)| KvAuthChange::RevokePermission { role, key, range_end }),
    ]
}

pub(super) fn kv_auth_command() -> impl Strategy<Value = Command> {
    kv_auth_change().prop_map(Command::from)
}

pub(super) fn authenticated_command() -> impl Strategy<Value = Command> {
    let command = prop_oneof![
        4 => kv_command(),
        2 => kv_lease_command(),
        3 => kv_auth_command(),
    ];
    (user(), 1u64..20, command)
        .prop_map(|(user, revision, command)| Command::AsUser(KvCaller { user, revision }, Box::new(command)))
}

fn key() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["a", "b", "bb", "c"]).prop_map(Bytes::from)
}

fn range_end() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["", "", "", "\0", "b", "c"]).prop_map(Bytes::from)
}

fn value() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["", "x", "y"]).prop_map(Bytes::from)
}

fn kv_op() -> impl Strategy<Value = KvOp> {
    let put = (
        key(),
        value(),
        any::<bool>(),
        prop::bool::weighted(0.1),
        kv_lease(),
    );
    prop_oneof![
        3 => put.prop_map(|(key, value, prev_kv, ignore_value, lease)| {
            let ignore_lease = lease < 0;
            let lease = lease.max(0);
            KvOp::Put(KvPut { key, value, prev_kv, ignore_value, ignore_lease, lease })
        }),
        2 => (key(), range_end(), any::<bool>())
            .prop_map(|(key, range_end, prev_kv)| KvOp::Delete(KvDelete { key, range_end, prev_kv })),
        1 => (key(), range_end(), 0u64..9)
            .prop_map(|(key, range_end, revision)| KvOp::Range(KvRange { key, range_end, revision, ..KvRange::default() })),
    ]
}

fn kv_compare() -> impl Strategy<Value = KvCompare> {
    let operand = prop_oneof![
        (0i64..3).prop_map(KvOperand::Version),
        (0i64..9).prop_map(KvOperand::Mod),
        value().prop_map(KvOperand::Value),
    ];
    let relation = prop::sample::select(vec![
        KvRelation::Equal,
        KvRelation::NotEqual,
        KvRelation::Greater,
        KvRelation::Less,
    ]);
    (key(), range_end(), relation, operand).prop_map(|(key, range_end, relation, operand)| KvCompare {
        key,
        range_end,
        relation,
        operand,
    })
}

/// Usually no lease. A negative value means `ignore_lease`.
fn kv_lease() -> impl Strategy<Value = i64> {
    prop::sample::select(vec![0, 0, 0, 0, 1, 2, -1])
}

pub(super) fn kv_lease_command() -> impl Strategy<Value = Command> {
    let lease = || 0i64..4;
    let grant = (1i64..4, 1u64..40).prop_map(|(lease, granted)| KvGrant {
        lease,
        granted: Revision(granted),
    });
    prop_oneof![
        3 => (lease(), 0u64..3).prop_map(|(lease, ttl_s)| Command::Kv(KvCommand::GrantLease { lease, ttl_s })),
        1 => lease().prop_map(|lease| Command::Kv(KvCommand::RevokeLease { lease })),
        1 => prop::collection::vec(grant, 0..12).prop_map(|grants| Command::Kv(KvCommand::ExpireLeases { grants })),
    ]
}

pub(super) fn kv_command() -> impl Strategy<Value = Command> {
    let ops = || prop::collection::vec(kv_op(), 0..3);
    let flat = move || {
        let compares = prop::collection::vec(kv_compare(), 0..2);
        (compares, ops(), ops()).prop_map(|(compares, success, failure)| KvTxn {
            compares,
            success,
            failure,
        })
    };
    let nested = (flat(), flat()).prop_map(|(mut outer, inner)| {
        outer.success.push(KvOp::Txn(inner));
        outer
    });
    prop_oneof![
        6 => flat().prop_map(Command::from),
        1 => nested.prop_map(Command::from),
        1 => (0u64..9).prop_map(|revision| Command::Kv(KvCommand::Compact { revision })),
    ]
}
