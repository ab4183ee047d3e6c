//! Test helpers that enable authentication and make requests as a given user.

use bytes::Bytes;
use quorate_kv::{KvAccess, KvAuthChange, KvCaller, KvPassword, KvPasswordKind, KvPermission, KvSigningKey};
use quorate_machine::Command;
use tonic::Request;

use super::AuthGuard;
use crate::testing::TestReplica;

const SECRET: &[u8] = &[7; 32];

fn signing_key() -> KvSigningKey {
    KvSigningKey(Bytes::from_static(SECRET))
}

/// Enables authentication with root, and a user `one` that may read `a` to `m` and write `a` to `c`. No
/// password matches either user.
pub(crate) fn enable_auth(replica: &TestReplica) {
    let owned = str::to_owned;
    let user = |name| KvAuthChange::AddUser {
        name: owned(name),
        no_password: false,
        password: Some(KvPassword {
            kind: KvPasswordKind::Pbkdf2HmacSha512,
            rounds: 1,
            salt: Bytes::new(),
            hash: Bytes::new(),
        }),
    };
    let grant_role = |user, role| KvAuthChange::GrantRole {
        user: owned(user),
        role: owned(role),
    };
    let permission = |access, range_end: &'static str| KvAuthChange::GrantPermission {
        role: owned("r"),
        permission: Some(KvPermission {
            access,
            key: Bytes::from_static(b"a"),
            range_end: Bytes::from(range_end),
        }),
    };
    let changes = [
        user("root"),
        grant_role("root", "root"),
        user("one"),
        KvAuthChange::AddRole { name: owned("r") },
        grant_role("one", "r"),
        permission(KvAccess::Read, "m"),
        permission(KvAccess::Write, "c"),
        KvAuthChange::Enable {
            signing_key: signing_key(),
        },
    ];
    replica.apply_all(changes.map(Command::from));
}

/// A request with the user's token, or without a token if `user` is empty.
pub(crate) fn request_as<T>(user: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !user.is_empty() {
        let user = user.to_owned();
        let revision = 1_000; // Above the auth revision of any test, so the token is never out of date.
        let token = AuthGuard::new().issue_token(&signing_key(), &KvCaller { user, revision });
        let token = token.parse().unwrap();
        request.metadata_mut().insert("token", token);
    }
    request
}

pub(crate) fn as_root(replica: &TestReplica, command: Command) -> Command {
    let (user, revision) = ("root".to_owned(), replica.image().kv_auth().revision());
    Command::AsUser(KvCaller { user, revision }, Box::new(command))
}
