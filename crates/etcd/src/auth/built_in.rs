//! The passwords and tokens of the built-in logins. They depend on the cluster's secrets, and not on its state.
//!
//! A token is signed with a key from the secret whose password was given, and so is each renewal of it. Removing a
//! secret therefore revokes all that it has admitted, and the signing key in a backup cannot make such a token.
//!
//! A token lasts as long as its secret, like the password, because etcd's clients do not renew the token of a stream.
//! It still has its time of issue, by which a replica of 0.10.0 lets it expire.

use std::sync::Arc;

use arc_swap::ArcSwap;
use quorate_tls::{BuiltInLogin, Secret, Secrets};
use ring::hmac;

use super::token;

const KEY_LABEL: &str = "tokens of built-in logins";
/// Precedes the user name in a token. It is not UTF-8, so no stored user shares the login's cached write results.
const MARKER: [u8; 1] = [0xff];

/// The keys of each secret.
#[derive(Default)]
pub(super) struct BuiltInKeys(ArcSwap<Vec<Arc<SecretKeys>>>);

struct SecretKeys {
    key: hmac::Key,
    /// The MAC of each login's password. Verifying a MAC takes constant time.
    passwords: [(BuiltInLogin, hmac::Tag); BuiltInLogin::ALL.len()],
}

/// A login, and the secret with which its caller has proved it.
pub(super) struct Proof {
    pub(super) login: BuiltInLogin,
    secret: Arc<SecretKeys>,
}

impl SecretKeys {
    fn new(secret: &Secret) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret.key(KEY_LABEL));
        let mac = |login: BuiltInLogin| (login, hmac::sign(&key, secret.password(login.name()).as_bytes()));
        Self {
            passwords: BuiltInLogin::ALL.map(mac),
            key,
        }
    }
}

impl BuiltInKeys {
    pub(super) fn replace(&self, secrets: &Secrets) {
        let keys = secrets.iter().map(SecretKeys::new).map(Arc::new);
        self.0.store(Arc::new(keys.collect()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.load().is_empty()
    }

    /// Ignores white space around the password, such as the line end of the command that has printed it.
    pub(super) fn verify_password(&self, name: &str, password: &str) -> Option<Proof> {
        self.find(|SecretKeys { key, passwords }| {
            let (login, mac) = passwords.iter().find(|(login, _)| login.name() == name)?;
            hmac::verify(key, password.trim().as_bytes(), mac.as_ref()).ok()?;
            Some(*login)
        })
    }

    pub(super) fn verify_token(&self, token: &str) -> Option<Proof> {
        self.find(|secret| BuiltInLogin::named(&token::verify_with(&secret.key, &MARKER, token)?.caller.user))
    }

    fn find(&self, proved_login: impl Fn(&SecretKeys) -> Option<BuiltInLogin>) -> Option<Proof> {
        self.0.load().iter().find_map(|secret| {
            Some(Proof {
                login: proved_login(secret)?,
                secret: Arc::clone(secret),
            })
        })
    }
}

impl Proof {
    pub(super) fn issue_token(self, now_ms: u64) -> String {
        token::sign(
            &self.secret.key,
            &[&MARKER, self.login.name().as_bytes()].concat(),
            0,
            now_ms,
        )
    }
}

#[cfg(test)]
mod tests {
    use quorate_kv::{KvCaller, KvSigningKey};

    use super::*;

    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210fedcba9876543210";
    const OPERATOR: &str = "quorate-operator";

    fn keys(list: &str) -> BuiltInKeys {
        let keys = BuiltInKeys::default();
        keys.replace(&Secrets::parse(list, "").unwrap());
        keys
    }

    fn password(secret: &str, name: &str) -> String {
        Secrets::parse(secret, "").unwrap().first().password(name)
    }

    #[test]
    fn a_password_proves_only_its_own_login() {
        let keys = keys(&format!("{NEW} {OLD}"));
        let login = |name, password: &str| keys.verify_password(name, password).map(|proof| proof.login);
        for secret in [OLD, NEW] {
            for want in BuiltInLogin::ALL {
                for end in ["", "\n", "\r\n", " "] {
                    let typed = password(secret, want.name()) + end;
                    assert_eq!(login(want.name(), &typed), Some(want));
                }
            }
            for wrong in ["", secret, &password(secret, "quorate-worker")] {
                assert_eq!(login(OPERATOR, wrong), None);
            }
            assert_eq!(login("root", &password(secret, "root")), None);
        }
    }

    #[test]
    fn removing_a_secret_revokes_its_tokens_and_their_renewals() {
        let (both, new) = (keys(&format!("{NEW} {OLD}")), keys(NEW));
        for (secret, survives) in [(OLD, false), (NEW, true)] {
            let proof = both.verify_password(OPERATOR, &password(secret, OPERATOR));
            let token = proof.unwrap().issue_token(1);
            let renewed = both.verify_token(&token).unwrap().issue_token(2);
            assert_eq!(new.verify_token(&token).is_some(), survives);
            assert_eq!(new.verify_token(&renewed).is_some(), survives);
        }
    }

    #[test]
    fn the_signing_key_of_a_backup_makes_no_built_in_token() {
        let (keys, stored) = (keys(NEW), KvSigningKey(vec![7; 32].into()));
        let caller = KvCaller {
            user: OPERATOR.to_owned(),
            revision: 0,
        };
        let of_stored_user = token::issue(&stored, &caller, 1);
        let user = [&MARKER, OPERATOR.as_bytes()].concat();
        let forged = token::sign(&hmac::Key::new(hmac::HMAC_SHA256, &stored.0), &user, 0, 1);
        assert!(keys.verify_token(&of_stored_user).is_none() && keys.verify_token(&forged).is_none());
        assert_eq!(token::verify(&stored, &forged), None);
        assert_ne!(token::claimed_user(&forged), token::claimed_user(&of_stored_user));
    }
}
