//! Decides whether a stream may stay open after a change of users, roles or secrets, or after `auth enable`.
//!
//! Each such change wakes every stream once, and nothing runs in between. A stream whose caller has lost a right that
//! it needs ends with `UNAVAILABLE`. Its client then opens it again, and is either denied, or logs in and continues.

use quorate_kv::KvRequirement;
use quorate_machine::StateImage;

use super::credentials::Credentials;
use super::guard::AuthGuard;

impl AuthGuard {
    /// The rights in `image` of a caller that was admitted earlier. It has proved who it is, so neither the age of
    /// its token nor a new password counts.
    pub(crate) fn remaining_rights<'a>(
        &'a self,
        image: &'a StateImage,
        credentials: &Credentials,
    ) -> impl Fn(&KvRequirement<'_>) -> bool + use<'a> {
        let built_in = self.built_in(credentials).map(|proof| proof.login);
        let caller = self
            .certificate_user(credentials)
            .or_else(|| credentials.signed_user(image));
        move |need| match built_in {
            _ if !self.needs_login(image) => true,
            Some(login) => self.authorize_built_in(login, need).is_ok(),
            // At a closed port, `auth disable` revokes the stored users.
            None => image.kv_auth().is_on() && image.kv_permits(caller.as_ref(), need).is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_kv::{KvAuthChange, KvCaller, KvSigningKey};
    use quorate_tls::{BuiltInLogin, Secrets};
    use tonic::metadata::MetadataMap;

    use super::*;
    use crate::auth::testing::{as_root, enable_auth, request_as};
    use crate::auth::token;
    use crate::testing::TestReplica;

    #[test]
    fn at_a_closed_port_only_the_built_in_logins_outlast_auth_disable() {
        let secrets = Secrets::parse("0123456789abcdef0123456789abcdef", "").unwrap();
        let mut guard = AuthGuard::new();
        guard.built_in_keys.replace(&secrets);
        guard.is_closed = true;
        let [first, second] = [BuiltInLogin::Worker, BuiltInLogin::Operator].map(|login| {
            let password = secrets.first().password(login.name());
            let proof = guard.built_in_keys.verify_password(login.name(), &password);
            Credentials {
                token: Some(proof.unwrap().issue_token(0).into()),
                ..Credentials::default()
            }
        });
        let callers = [first, second, Credentials::of(request_as("one", ()).metadata())];
        let replica = TestReplica::new();
        let admitted = || {
            let image = replica.image();
            callers
                .each_ref()
                .map(|caller| guard.remaining_rights(&image, caller)(&KvRequirement::Authenticated))
        };
        enable_auth(&replica);
        assert_eq!(admitted(), [true; 3]);
        replica.apply_all([as_root(&replica, KvAuthChange::Disable.into())]);
        assert_eq!(admitted(), [true, true, false]);
    }

    #[test]
    fn an_expired_token_and_a_new_password_leave_a_caller_its_rights() {
        let replica = TestReplica::new();
        enable_auth(&replica);
        let caller = KvCaller {
            user: "one".to_owned(),
            revision: replica.image().kv_auth().revision(),
        };
        let is_admitted = |key: &KvSigningKey| {
            let credentials = Credentials {
                token: Some(token::issue(key, &caller, 0).into()),
                ..Credentials::default()
            };
            let (guard, image) = (AuthGuard::new(), replica.image());
            assert!(
                guard
                    .authorize(&image, &credentials, &KvRequirement::Authenticated)
                    .is_err()
            );
            let has_role = guard.remaining_rights(&image, &credentials)(&KvRequirement::Role("r"));
            // The same holds for the later steps of a call, but only this guard can mark them.
            for (marker, want) in [(&guard, has_role), (&AuthGuard::new(), false)] {
                let step = Credentials {
                    token: credentials.token.clone(),
                    ..Credentials::of(&marker.admitted(&MetadataMap::new()))
                };
                assert_eq!(
                    guard.authorize(&image, &step, &KvRequirement::Role("r")).is_ok(),
                    want
                );
            }
            has_role
        };
        let key = replica.image().kv_auth().signing_key().unwrap().clone();
        let (name, password) = (caller.user.clone(), None);
        replica.apply_all([as_root(
            &replica,
            KvAuthChange::ChangePassword { name, password }.into(),
        )]);
        assert!(is_admitted(&key));
        assert!(!is_admitted(&KvSigningKey(vec![0; 32].into())));

        let name = caller.user.clone();
        replica.apply_all([as_root(&replica, KvAuthChange::DeleteUser { name }.into())]);
        assert!(!is_admitted(&key));
    }
}
