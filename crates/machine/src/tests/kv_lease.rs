//! Tests of etcd leases.

use bytes::Bytes;
use quorate_kv::{KvCommand, KvDelete, KvOp, KvPut, KvRejection, KvReply, KvTxn};
use quorate_state::{InvalidParameter, ParameterRule};
use quorate_types::Revision;
use quorate_types::limits::KV_LEASE_TTL_S_MAX;

use crate::command::Command;
use crate::fixture::TestMachine;
use crate::rejection::Rejection;
use crate::reply::Reply;

fn new_machine() -> TestMachine {
    let mut node = TestMachine::new();
    assert!(node.apply(&Command::RaiseFeatureLevel { level: 3 }).is_ok());
    node
}

fn grant(lease: i64) -> Command {
    Command::Kv(KvCommand::GrantLease { lease, ttl_s: 5 })
}

fn revoke(lease: i64) -> Command {
    Command::Kv(KvCommand::RevokeLease { lease })
}

fn txn(ops: Vec<KvOp>) -> Command {
    Command::from(KvTxn {
        success: ops,
        ..KvTxn::default()
    })
}

fn put(key: &'static str, lease: i64) -> Command {
    txn(vec![KvOp::Put(KvPut {
        key: Bytes::from_static(key.as_bytes()),
        lease,
        ..KvPut::default()
    })])
}

fn keys(node: &TestMachine, lease: i64) -> Vec<String> {
    let image = node.machine.image();
    let keys = image.kv_lease_keys(lease);
    keys.map(|key| String::from_utf8_lossy(key).into_owned())
        .collect()
}

fn revision(node: &TestMachine) -> u64 {
    assert!(node.machine.image().audit().is_ok());
    node.machine.image().kv_revision().0
}

#[test]
fn revoking_a_lease_deletes_its_keys_in_one_revision() {
    let mut node = new_machine();
    assert_eq!(
        node.apply(&grant(7)),
        Ok(Reply::Kv(KvReply::LeaseGranted {
            revision: Revision(1)
        }))
    );
    for key in ["b", "a", "c"] {
        assert!(node.apply(&put(key, 7)).is_ok());
    }
    assert!(node.apply(&put("d", 0)).is_ok());
    assert_eq!(keys(&node, 7), ["a", "b", "c"]);
    assert_eq!(
        node.apply(&revoke(7)),
        Ok(Reply::Kv(KvReply::LeaseRevoked {
            revision: Revision(6)
        }))
    );
    assert_eq!((revision(&node), keys(&node, 7)), (6, vec![]));
    assert_eq!(
        node.apply(&put("a", 7)),
        Err(Rejection::Kv(KvRejection::LeaseNotFound { lease: 7 })),
        "the lease was revoked"
    );
    assert_eq!(
        node.apply(&revoke(7)),
        Err(Rejection::Kv(KvRejection::LeaseNotFound { lease: 7 }))
    );
    assert!(node.apply(&grant(8)).is_ok());
    assert_eq!(
        node.apply(&revoke(8)),
        Ok(Reply::Kv(KvReply::LeaseRevoked {
            revision: Revision(6)
        })),
        "revoking a lease without keys creates no revision"
    );
}

#[test]
fn a_key_has_the_lease_of_its_last_write() {
    let mut node = new_machine();
    assert!(node.apply(&grant(1)).is_ok());
    assert!(node.apply(&grant(2)).is_ok());
    assert!(node.apply(&put("a", 1)).is_ok());
    assert!(node.apply(&put("b", 1)).is_ok());
    assert!(node.apply(&put("c", 1)).is_ok());
    assert!(node.apply(&put("a", 2)).is_ok());
    assert!(node.apply(&put("b", 0)).is_ok());
    assert_eq!(
        (keys(&node, 1), keys(&node, 2)),
        (vec!["c".into()], vec!["a".into()])
    );
    let kept = KvOp::Put(KvPut {
        key: Bytes::from_static(b"a"),
        ignore_lease: true,
        ..KvPut::default()
    });
    assert!(node.apply(&txn(vec![kept])).is_ok());
    assert_eq!(keys(&node, 2), ["a"]);
    let delete = KvOp::Delete(KvDelete {
        key: Bytes::from_static(b"a"),
        ..KvDelete::default()
    });
    assert!(node.apply(&txn(vec![delete])).is_ok());
    assert_eq!(keys(&node, 2), [""; 0]);
    assert_eq!(revision(&node), 8);
}

#[test]
fn expiry_skips_a_lease_that_was_revoked_and_granted_again() {
    let mut node = new_machine();
    let granted = |node: &TestMachine, lease| node.machine.image().kv_lease(lease).map(|lease| lease.grant);
    for lease in [1, 2, 3] {
        assert!(node.apply(&grant(lease)).is_ok());
    }
    assert!(node.apply(&put("a", 1)).is_ok());
    assert!(node.apply(&put("b", 2)).is_ok());
    let grants: Vec<_> = [1, 2, 3]
        .into_iter()
        .filter_map(|id| granted(&node, id))
        .collect();
    assert!(node.apply(&revoke(2)).is_ok());
    assert!(node.apply(&grant(2)).is_ok());
    assert!(node.apply(&put("b", 2)).is_ok());
    assert_eq!(revision(&node), 5);
    let expire = Command::Kv(KvCommand::ExpireLeases { grants });
    assert_eq!(node.apply(&expire), Ok(Reply::LeasesExpired { count: 2 }));
    assert_eq!((keys(&node, 1), keys(&node, 2)), (vec![], vec!["b".into()]));
    assert_eq!((granted(&node, 1), granted(&node, 3)), (None, None));
    assert_eq!(revision(&node), 6);
    assert_eq!(node.apply(&expire), Ok(Reply::LeasesExpired { count: 0 }));
}

#[test]
fn each_expired_lease_creates_its_own_revision() {
    let mut node = new_machine();
    for (lease, key) in [(1, "a"), (2, "b")] {
        assert!(node.apply(&grant(lease)).is_ok());
        assert!(node.apply(&put(key, lease)).is_ok());
    }
    let image = node.machine.image();
    let grants = image.kv_leases().iter().map(|lease| lease.grant).collect();
    assert!(
        node.apply(&Command::Kv(KvCommand::ExpireLeases { grants }))
            .is_ok()
    );
    assert_eq!(revision(&node), 5);
}

#[test]
fn invalid_grants_are_rejected_and_change_nothing() {
    let mut node = new_machine();
    assert!(node.apply(&grant(7)).is_ok());
    let range = || {
        let (min, max) = (1, KV_LEASE_TTL_S_MAX);
        Rejection::from(InvalidParameter::new("ttl_s", ParameterRule::Range { min, max }))
    };
    let cases = [
        (7, 5, Rejection::Kv(KvRejection::LeaseExists { lease: 7 })),
        (0, 5, Rejection::Kv(KvRejection::LeaseNotFound { lease: 0 })),
        (8, 0, range()),
        (8, KV_LEASE_TTL_S_MAX + 1, range()),
    ];
    for (lease, ttl_s, want) in cases {
        let before = node.machine.image().content_digest();
        assert_eq!(
            node.apply(&Command::Kv(KvCommand::GrantLease { lease, ttl_s })),
            Err(want)
        );
        assert_eq!(node.machine.image().content_digest(), before);
    }
    for lease in [i64::MIN, i64::MAX, -1] {
        assert!(node.apply(&grant(lease)).is_ok(), "any non-zero id is valid");
    }
    let mut old_level = TestMachine::new();
    assert!(old_level.apply(&Command::RaiseFeatureLevel { level: 2 }).is_ok());
    assert_eq!(
        old_level.apply(&grant(7)),
        Err(Rejection::FeatureLevel { needs: 3, has: 2 })
    );
}

#[test]
fn a_write_is_rejected_once_any_lease_that_it_requires_has_ended() {
    let mut node = new_machine();
    let guarded = Command::RequireLeases(vec![7, 8], Box::new(put("a", 0)));
    assert!(matches!(
        node.apply(&guarded),
        Err(Rejection::FeatureLevel { .. })
    ));
    let level = quorate_state::feature::FENCED_WRITES;
    for command in [
        Command::RaiseFeatureLevel { level },
        grant(7),
        grant(8),
        guarded.clone(),
        revoke(8),
    ] {
        assert!(node.apply(&command).is_ok());
    }
    assert_eq!(
        node.apply(&guarded),
        Err(KvRejection::LeaseNotFound { lease: 8 }.into())
    );
    assert_eq!(revision(&node), 2);

    let caller = quorate_kv::KvCaller {
        user: "u".to_owned(),
        revision: 1,
    };
    let both = Command::RequireLeases(vec![-7], Box::new(Command::AsUser(caller, Box::new(put("a", 0)))));
    assert_eq!(Command::decode(&both.encode(1, None)), Some((both, None)));
}
