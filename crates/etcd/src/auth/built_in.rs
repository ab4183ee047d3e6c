//! The passwords and tokens of the built-in logins. They depend on the cluster's secrets, and not on its state.
//!
//! A token is signed with a key from the secret whose password was given, and so is each renewal of it. Removing a
//! secret therefore revokes all that it has admitted, and the signing key in a backup cannot make such a token.

use quorate_tls::{BuiltInLogin, Secret, Secrets};
use ring::hmac;

use super::token::{self, Token};

const KEY_LABEL: &str = "tokens of built-in logins";
/// Precedes the user name in a token. It is not UTF-8, so no stored user shares the login's cached write results.
const MARKER: [u8; 1] = [0xff];

/// The keys of each secret.
#[derive(Default)]
pub(super) struct BuiltInKeys(Vec<SecretKeys>);

struct SecretKeys {
    key: hmac::Key,
    /// The MAC of each login's password. Verifying a MAC takes constant time.
    passwords: [(BuiltInLogin, hmac::Tag); 2],
}

/// A login, and the secret with which its caller has proved it.
#[derive(Clone, Copy)]
pub(super) struct Proof<'a> {
    pub(super) login: BuiltInLogin,
    key: &'a hmac::Key,
}

impl BuiltInKeys {
    pub(super) fn new(secrets: &Secrets) -> Self {
        let keys_of = |secret: &Secret| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &secret.key(KEY_LABEL));
            let mac =
                |login: BuiltInLogin| (login, hmac::sign(&key, secret.password(login.name()).as_bytes()));
            SecretKeys {
                passwords: BuiltInLogin::ALL.map(mac),
                key,
            }
        };
        Self(secrets.iter().map(keys_of).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn verify_password(&self, name: &str, password: &str) -> Option<Proof<'_>> {
        self.0.iter().find_map(|SecretKeys { key, passwords }| {
            let (login, mac) = passwords.iter().find(|(login, _)| login.name() == name)?;
            hmac::verify(key, password.as_bytes(), mac.as_ref()).ok()?;
            Some(Proof { login: *login, key })
        })
    }

    /// The token may have expired.
    pub(super) fn verify_token(&self, token: &str) -> Option<(Proof<'_>, Token)> {
        self.0.iter().find_map(|SecretKeys { key, .. }| {
            let token = token::verify_with(key, &MARKER, token)?;
            let login = BuiltInLogin::named(&token.caller.user)?;
            Some((Proof { login, key }, token))
        })
    }
}

impl Proof<'_> {
    pub(super) fn issue_token(self, now_ms: u64) -> String {
        token::sign(
            self.key,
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
        BuiltInKeys::new(&Secrets::parse(list, "").unwrap())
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
                assert_eq!(login(want.name(), &password(secret, want.name())), Some(want));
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
            let renewed = both.verify_token(&token).unwrap().0.issue_token(2);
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
        let forger = Proof {
            login: BuiltInLogin::Operator,
            key: &hmac::Key::new(hmac::HMAC_SHA256, &stored.0),
        };
        let forged = forger.issue_token(1);
        assert!(keys.verify_token(&of_stored_user).is_none() && keys.verify_token(&forged).is_none());
        assert_eq!(token::verify(&stored, &forged), None);
        assert_ne!(token::claimed_user(&forged), token::claimed_user(&of_stored_user));
    }
}
