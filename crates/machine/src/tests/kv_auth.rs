//! Tests of changes to users and roles, and of permission checks when commands are applied.

use bytes::Bytes;
use quorate_kv::{
    KvAccess, KvAuthChange, KvAuthError, KvCaller, KvCommand, KvOp, KvPassword, KvPasswordKind, KvPermission,
    KvPut, KvSigningKey, KvTxn,
};
use quorate_types::Revision;
use quorate_types::limits::{KV_AUTH_NAME_BYTES_MAX, KV_PERMISSION_BYTES_PER_ROLE_MAX};

use crate::command::Command;
use crate::fixture::{TestMachine, create};
use crate::image::StateImage;
use crate::rejection::Rejection;
use crate::reply::Outcome;

fn password(text: &str) -> Option<KvPassword> {
    Some(KvPassword {
        kind: KvPasswordKind::Pbkdf2HmacSha512,
        rounds: 1,
        salt: Bytes::new(),
        hash: Bytes::copy_from_slice(text.as_bytes()),
    })
}

fn enable_auth(signing_key: u8) -> KvAuthChange {
    let signing_key = KvSigningKey(Bytes::from(vec![signing_key; 32]));
    KvAuthChange::Enable { signing_key }
}

fn new_user(name: &str) -> KvAuthChange {
    KvAuthChange::AddUser {
        name: name.to_owned(),
        no_password: false,
        password: password("p"),
    }
}

fn remove_user(name: &str) -> KvAuthChange {
    KvAuthChange::DeleteUser { name: name.into() }
}

fn change_password(name: &str, to: &str) -> KvAuthChange {
    KvAuthChange::ChangePassword {
        name: name.to_owned(),
        password: password(to),
    }
}

fn add_to_role(user: &str, role: &str) -> KvAuthChange {
    let (user, role) = (user.to_owned(), role.to_owned());
    KvAuthChange::GrantRole { user, role }
}

fn remove_from_role(user: &str, role: &str) -> KvAuthChange {
    let (user, role) = (user.to_owned(), role.to_owned());
    KvAuthChange::RevokeRole { user, role }
}

fn new_role(name: &str) -> KvAuthChange {
    KvAuthChange::AddRole { name: name.into() }
}

fn remove_role(name: &str) -> KvAuthChange {
    KvAuthChange::DeleteRole { name: name.into() }
}

fn allow(role: &str, access: KvAccess, key: &str, range_end: &str) -> KvAuthChange {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    KvAuthChange::GrantPermission {
        role: role.to_owned(),
        permission: Some(KvPermission {
            access,
            key: bytes(key),
            range_end: bytes(range_end),
        }),
    }
}

fn disallow(role: &str, key: &str, range_end: &str) -> KvAuthChange {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    KvAuthChange::RevokePermission {
        role: role.to_owned(),
        key: bytes(key),
        range_end: bytes(range_end),
    }
}

fn put(key: &'static str) -> Command {
    let put = KvPut {
        key: Bytes::from(key),
        ..KvPut::default()
    };
    Command::from(KvTxn {
        success: vec![KvOp::Put(put)],
        ..KvTxn::default()
    })
}

fn as_user(user: &str, revision: u64, command: Command) -> Command {
    let user = user.to_owned();
    Command::AsUser(KvCaller { user, revision }, Box::new(command))
}

fn new_machine() -> TestMachine {
    let mut node = TestMachine::new();
    assert!(node.apply(&Command::RaiseFeatureLevel { level: 4 }).is_ok());
    node
}

/// Applies a change, and returns its outcome and the auth revision after it.
fn apply_change(node: &mut TestMachine, change: KvAuthChange) -> (Outcome, u64) {
    let outcome = node.apply(&Command::from(change));
    (outcome, node.machine.image().kv_auth().revision())
}

fn image(node: &TestMachine) -> StateImage {
    node.machine.image()
}

#[test]
fn changes_are_validated_and_increment_the_auth_revision() {
    use KvAccess::{Read, ReadWrite};
    let steps: Vec<(KvAuthChange, Result<u64, KvAuthError>)> = vec![
        (enable_auth(1), Err(KvAuthError::RootUserNotFound)),
        (new_user(""), Err(KvAuthError::UserEmpty)),
        (new_user("root"), Ok(2)),
        (new_user("root"), Err(KvAuthError::UserExists)),
        (enable_auth(1), Err(KvAuthError::RootRoleNotGranted)),
        (add_to_role("root", "unknown"), Err(KvAuthError::RoleNotFound)),
        (add_to_role("unknown", "root"), Err(KvAuthError::UserNotFound)),
        (add_to_role("root", "root"), Ok(3)),
        (add_to_role("root", "root"), Ok(3)),
        (new_role(""), Err(KvAuthError::RoleEmpty)),
        (new_role("r"), Ok(4)),
        (new_role("r"), Err(KvAuthError::RoleExists)),
        (remove_role("unknown"), Err(KvAuthError::RoleNotFound)),
        (allow("r", Read, "b", "d"), Ok(5)),
        (allow("r", Read, "b", "c"), Ok(6)),
        (allow("r", Read, "a", ""), Ok(7)),
        (allow("r", ReadWrite, "b", "c"), Ok(8)),
        (allow("unknown", Read, "a", ""), Err(KvAuthError::RoleNotFound)),
        (allow("r", Read, "", ""), Err(KvAuthError::InvalidManagement)),
        (allow("r", Read, "b", "a"), Err(KvAuthError::InvalidManagement)),
        (allow("r", Read, "b", "\0"), Ok(9)),
        (disallow("r", "b", "\0"), Ok(10)),
        (disallow("r", "b", "\0"), Err(KvAuthError::PermissionNotGranted)),
        (disallow("unknown", "b", ""), Err(KvAuthError::RoleNotFound)),
        (new_user("ann"), Ok(11)),
        (add_to_role("ann", "r"), Ok(12)),
        (remove_from_role("ann", "root"), Err(KvAuthError::RoleNotGranted)),
        (remove_from_role("unknown", "r"), Err(KvAuthError::UserNotFound)),
        (change_password("unknown", "x"), Err(KvAuthError::UserNotFound)),
        (change_password("ann", "x"), Ok(13)),
        (remove_user("unknown"), Err(KvAuthError::UserNotFound)),
        (KvAuthChange::Disable, Ok(13)),
    ];
    let mut node = new_machine();
    for (change, want) in steps {
        let case = format!("{change:?}");
        let before = image(&node).kv_auth().revision();
        let (outcome, revision) = apply_change(&mut node, change);
        match want {
            Ok(want) => assert_eq!((outcome.is_ok(), revision), (true, want), "{case}"),
            Err(rule) => assert_eq!((outcome, revision), (Err(rule.into()), before), "{case}"),
        }
    }
    let image = image(&node);
    assert_eq!(
        image.kv_revision(),
        Revision(1),
        "the revision of the keys is unchanged"
    );
    let permissions = image.kv_auth().role("r").unwrap_or_default().iter();
    let listed: Vec<_> = permissions
        .map(|entry| (entry.access, &entry.key[..], &entry.range_end[..]))
        .collect();
    assert_eq!(
        listed,
        [
            (Read, &b"a"[..], &b""[..]),
            (Read, b"b", b"d"),
            (ReadWrite, b"b", b"c")
        ]
    );
    // `since` is the auth revision of the last password change.
    let entry = image.kv_auth().user("ann").expect("ann was added");
    assert_eq!(
        (&entry.roles[..], entry.tokens_valid_from_revision),
        (&["r".to_owned()][..], 13)
    );
    assert_eq!(entry.password, password("x"));
    let without_permission = KvAuthChange::GrantPermission {
        role: "unknown".to_owned(),
        permission: None,
    };
    assert_eq!(
        apply_change(&mut node, without_permission).0,
        Err(KvAuthError::PermissionNotGiven.into())
    );
}

/// A state machine with authentication enabled at auth revision 7, and a user `ann` that may write the key
/// `k`.
fn machine_with_auth() -> TestMachine {
    let mut node = new_machine();
    for change in [
        new_user("root"),
        add_to_role("root", "root"),
        new_role("writes"),
        allow("writes", KvAccess::Write, "k", ""),
        new_user("ann"),
    ] {
        assert!(apply_change(&mut node, change).0.is_ok());
    }
    assert!(node.apply(&Command::from(add_to_role("ann", "writes"))).is_ok());
    let (outcome, revision) = apply_change(&mut node, enable_auth(1));
    assert_eq!((outcome.is_ok(), revision), (true, 7));
    node
}

#[test]
fn commands_need_permission_while_auth_is_enabled() {
    let denied = |rule: KvAuthError| Err(rule.into());
    let mut node = machine_with_auth();
    assert_eq!(node.apply(&put("k")), denied(KvAuthError::UserEmpty));
    assert_eq!(
        node.apply(&as_user("ann", 6, put("k"))),
        denied(KvAuthError::OldRevision)
    );
    assert_eq!(
        node.apply(&as_user("unknown", 7, put("k"))),
        denied(KvAuthError::OldRevision)
    );
    assert!(node.apply(&as_user("ann", 7, put("k"))).is_ok());
    assert_eq!(
        node.apply(&as_user("ann", 7, put("l"))),
        denied(KvAuthError::PermissionDenied)
    );
    assert!(node.apply(&as_user("root", 7, put("l"))).is_ok());
    let grant = Command::Kv(KvCommand::GrantLease { lease: 1, ttl_s: 60 });
    assert_eq!(node.apply(&grant), denied(KvAuthError::UserEmpty));
    assert!(node.apply(&as_user("ann", 7, grant)).is_ok());
    let revoke = Command::Kv(KvCommand::RevokeLease { lease: 1 });
    assert_eq!(node.apply(&revoke), denied(KvAuthError::UserEmpty));
    assert!(node.apply(&as_user("ann", 7, revoke)).is_ok());
    let add = Command::from(new_user("bob"));
    assert_eq!(node.apply(&add), denied(KvAuthError::UserEmpty));
    assert_eq!(
        node.apply(&as_user("ann", 7, add.clone())),
        denied(KvAuthError::PermissionDenied)
    );
    assert!(node.apply(&as_user("root", 7, add)).is_ok());
    assert!(node.apply(&create("books")).is_ok());
    assert_eq!(image(&node).kv_revision(), Revision(3));
}

#[test]
fn internal_commands_need_no_permission() {
    let mut node = machine_with_auth();
    let grant = Command::Kv(KvCommand::GrantLease { lease: 1, ttl_s: 60 });
    assert!(node.apply(&as_user("root", 7, grant)).is_ok());
    let mut leased = put("l");
    if let Command::Kv(KvCommand::Txn(txn)) = &mut leased
        && let Some(KvOp::Put(put)) = txn.success.first_mut()
    {
        put.lease = 1;
    }
    assert!(node.apply(&as_user("root", 7, leased)).is_ok());
    // An expiry is an internal command, and has no caller.
    let grants = vec![image(&node).kv_lease(1).expect("the lease exists").grant];
    assert!(
        node.apply(&Command::Kv(KvCommand::ExpireLeases { grants }))
            .is_ok()
    );
    assert_eq!(image(&node).kv_lease(1), None);
    assert_eq!(
        image(&node).kv_revision(),
        Revision(3),
        "the leased key is deleted"
    );
    assert!(
        node.apply(&Command::Kv(KvCommand::Compact { revision: 3 }))
            .is_ok()
    );
    assert_eq!(image(&node).kv_compacted(), Revision(3));
}

#[test]
fn root_is_protected_while_auth_is_enabled() {
    let mut node = machine_with_auth();
    let root = |change| as_user("root", 7, Command::from(change));
    for change in [
        remove_user("root"),
        remove_from_role("root", "root"),
        remove_role("root"),
    ] {
        let case = format!("{change:?}");
        assert_eq!(
            node.apply(&root(change)),
            Err(KvAuthError::InvalidManagement.into()),
            "{case}"
        );
    }
    assert!(
        node.apply(&root(enable_auth(2))).is_ok(),
        "enabling again is a no-op"
    );
    let signing_key = |node: &TestMachine| image(node).kv_auth().signing_key().cloned();
    assert_eq!(signing_key(&node), Some(KvSigningKey(Bytes::from(vec![1; 32]))));
    assert!(node.apply(&root(KvAuthChange::Disable)).is_ok());
    assert!(node.apply(&put("k")).is_ok(), "permissions are no longer checked");
    assert_eq!(apply_change(&mut node, enable_auth(3)).1, 8);
    assert_eq!(signing_key(&node), Some(KvSigningKey(Bytes::from(vec![3; 32]))));
    assert_eq!(
        node.apply(&as_user("root", 7, put("k"))),
        Err(KvAuthError::OldRevision.into()),
        "an earlier login is out of date"
    );
    assert!(node.apply(&as_user("root", 8, put("k"))).is_ok());
}

#[test]
fn permissions_are_checked_when_a_command_is_applied() {
    let revocations: [(KvAuthChange, KvAuthError); 5] = [
        (remove_user("ann"), KvAuthError::OldRevision),
        (change_password("ann", "new"), KvAuthError::OldRevision),
        (remove_from_role("ann", "writes"), KvAuthError::PermissionDenied),
        (disallow("writes", "k", ""), KvAuthError::PermissionDenied),
        (remove_role("writes"), KvAuthError::PermissionDenied),
    ];
    for (change, rule) in revocations {
        let case = format!("{change:?}");
        let mut node = machine_with_auth();
        assert!(node.apply(&as_user("ann", 7, put("k"))).is_ok());
        assert!(
            node.apply(&as_user("root", 7, Command::from(change))).is_ok(),
            "{case}"
        );
        assert_eq!(
            node.apply(&as_user("ann", 7, put("k"))),
            Err(rule.into()),
            "{case}"
        );
    }
}

#[test]
fn auth_commands_are_rejected_below_their_feature_level() {
    let mut node = TestMachine::new();
    assert!(node.apply(&Command::RaiseFeatureLevel { level: 3 }).is_ok());
    let rejection = Rejection::FeatureLevel { needs: 4, has: 3 };
    assert_eq!(node.apply(&Command::from(new_user("a"))), Err(rejection.clone()));
    assert_eq!(node.apply(&as_user("a", 1, put("k"))), Err(rejection));
    assert!(node.apply(&put("k")).is_ok());
}

#[test]
fn names_and_permissions_have_size_limits_and_a_passwordless_user_stays_so() {
    let mut node = new_machine();
    let long = "n".repeat(KV_AUTH_NAME_BYTES_MAX + 1);
    assert_eq!(
        apply_change(&mut node, new_user(&long)).0,
        Err(KvAuthError::Limit.into())
    );
    assert_eq!(
        apply_change(&mut node, new_role(&long)).0,
        Err(KvAuthError::Limit.into())
    );
    assert!(apply_change(&mut node, new_user(&long[1..])).0.is_ok());
    assert!(apply_change(&mut node, new_role("r")).0.is_ok());
    let large = "k".repeat(KV_PERMISSION_BYTES_PER_ROLE_MAX);
    assert!(
        apply_change(&mut node, allow("r", KvAccess::Read, &large, ""))
            .0
            .is_ok()
    );
    let one_more = allow("r", KvAccess::Read, "k", "");
    assert_eq!(
        apply_change(&mut node, one_more).0,
        Err(KvAuthError::Limit.into())
    );
    let no_password = KvAuthChange::AddUser {
        name: "p".to_owned(),
        no_password: true,
        password: password("x"),
    };
    assert!(apply_change(&mut node, no_password).0.is_ok());
    assert!(apply_change(&mut node, change_password("p", "x")).0.is_ok());
    assert_eq!(
        image(&node)
            .kv_auth()
            .user("p")
            .and_then(|user| user.password.clone()),
        None
    );
}
