//! Passwords: what is kept of them, and recognising them.
//!
//! Promises: a password never enters the log; what does is derived from it slowly, with a salt of its own, on threads that serve
//! nothing else, a few at once; what waits for that is bounded, and so is how long. Left out on purpose: etcd's bcrypt. What is
//! kept of a password cannot be carried over from etcd or to it, nor can a client send it ready-made.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_host::entropy;
use quorate_replica::machine::{KvPassword, KvPasswordKind};
use ring::{hmac, pbkdf2};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;

use crate::limits::{PASSWORDS_AT_ONCE, PASSWORDS_VERIFIED_MAX, PASSWORDS_WAITING_MAX};

/// What OWASP recommends for PBKDF2 with HMAC-SHA-512.
const ROUNDS: u32 = if cfg!(test) { 10 } else { 210_000 };
const HASH_BYTES: usize = 64;

/// There was no turn: too many wait, or it would have come too late. Nothing was done.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NoTurn;

/// Fingerprints of the passwords that were found correct. They stay in memory, and a wrong guess never matches one, so
/// guessing still costs the slow hash.
#[derive(Default)]
struct Verified(Mutex<BTreeSet<Vec<u8>>>);

impl Verified {
    /// Keyed by the stored hash, so it matches nothing after a password change.
    fn fingerprint(password: &str, kept: &KvPassword) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &kept.hash);
        hmac::sign(&key, password.as_bytes()).as_ref().to_vec()
    }

    fn contains(&self, fingerprint: &[u8]) -> bool {
        self.all().contains(fingerprint)
    }

    fn insert(&self, fingerprint: Vec<u8>) {
        let mut all = self.all();
        if all.len() >= PASSWORDS_VERIFIED_MAX {
            all.clear();
        }
        all.insert(fingerprint);
    }

    fn all(&self) -> MutexGuard<'_, BTreeSet<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hashes and verifies passwords.
pub(super) struct Passwords {
    waiting: Semaphore,
    turns: Arc<Semaphore>,
    verified: Arc<Verified>,
    tasks: TaskTracker,
    runtime: Handle,
}

impl Passwords {
    /// Hashes on blocking threads of `runtime`, tracked by `tasks`.
    pub(super) fn new(tasks: TaskTracker, runtime: Handle) -> Self {
        Self {
            waiting: Semaphore::new(PASSWORDS_WAITING_MAX),
            turns: Arc::new(Semaphore::new(PASSWORDS_AT_ONCE)),
            verified: Arc::default(),
            tasks,
            runtime,
        }
    }

    /// What is to be kept of a password.
    pub(super) async fn derive(&self, password: String, deadline: Instant) -> Result<KvPassword, NoTurn> {
        let salt = Bytes::copy_from_slice(&entropy::random_u128().to_be_bytes());
        self.in_turn(deadline, move || {
            let mut hash = vec![0; HASH_BYTES];
            let rounds = NonZeroU32::new(ROUNDS).unwrap_or(NonZeroU32::MIN);
            pbkdf2::derive(
                pbkdf2::PBKDF2_HMAC_SHA512,
                rounds,
                &salt,
                password.as_bytes(),
                &mut hash,
            );
            KvPassword {
                kind: KvPasswordKind::Pbkdf2HmacSha512,
                rounds: ROUNDS,
                salt,
                hash: Bytes::from(hash),
            }
        })
        .await
    }

    /// Whether a password is the one that this was kept of.
    pub(super) async fn fits(
        &self,
        password: String,
        kept: KvPassword,
        deadline: Instant,
    ) -> Result<bool, NoTurn> {
        let fingerprint = Verified::fingerprint(&password, &kept);
        if self.verified.contains(&fingerprint) {
            return Ok(true);
        }
        let verified = Arc::clone(&self.verified);
        self.in_turn(deadline, move || {
            // Many clients of one user often log in together, and only the first needs the slow hash.
            if verified.contains(&fingerprint) {
                return true;
            }
            let KvPassword {
                kind: KvPasswordKind::Pbkdf2HmacSha512,
                rounds,
                salt,
                hash,
            } = kept;
            let rounds = NonZeroU32::new(rounds).unwrap_or(NonZeroU32::MIN);
            let algorithm = pbkdf2::PBKDF2_HMAC_SHA512;
            let fits = pbkdf2::verify(algorithm, rounds, &salt, password.as_bytes(), &hash).is_ok();
            if fits {
                verified.insert(fingerprint);
            }
            fits
        })
        .await
    }

    async fn in_turn<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NoTurn> {
        let turn = {
            let _waits = self.waiting.try_acquire().map_err(|_| NoTurn)?;
            let turn = timeout_at(deadline, Arc::clone(&self.turns).acquire_owned()).await;
            turn.map_err(|_| NoTurn)?.map_err(|_| NoTurn)?
        };
        let hash = move || {
            // Also when nobody waits any more, the turn lasts as long as the work.
            let _turn = turn;
            work()
        };
        // A thread inherits the priority of the one that starts it, and client threads may have a low one.
        let tasks = self.tasks.clone();
        let started = async move { tasks.spawn_blocking(hash).await };
        match self.tasks.spawn_on(started, &self.runtime).await {
            Ok(Ok(result)) => Ok(result),
            // The runtime is shutting down.
            Ok(Err(_)) | Err(_) => Err(NoTurn),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[tokio::test]
    async fn a_password_fits_what_was_kept_of_it_and_no_other() {
        let passwords = Passwords::new(TaskTracker::new(), Handle::current());
        for password in ["secret", "", "é\0"] {
            let derive = || passwords.derive(password.to_owned(), soon());
            let (kept, again) = (derive().await.expect("a turn"), derive().await.expect("a turn"));
            assert_ne!(kept, again, "each has a salt of its own");
            for (tried, want) in [(password, true), ("other", false), ("secret ", false)] {
                let fits = passwords.fits(tried.to_owned(), kept.clone(), soon()).await;
                assert_eq!(fits, Ok(want), "{tried:?} for {password:?}");
            }
        }
    }

    #[tokio::test]
    async fn only_a_repeated_correct_password_skips_the_slow_hash() {
        let passwords = Passwords::new(TaskTracker::new(), Handle::current());
        let derive = || passwords.derive("secret".to_owned(), soon());
        let (kept, changed) = (derive().await.expect("a turn"), derive().await.expect("a turn"));
        for (password, want) in [("secret", true), ("guess", false)] {
            assert_eq!(
                passwords.fits(password.to_owned(), kept.clone(), soon()).await,
                Ok(want)
            );
        }
        // From here on, whatever needs the slow hash fails.
        passwords.turns.close();
        let cases = [
            ("secret", &kept, Ok(true)),
            ("guess", &kept, Err(NoTurn)),
            ("secret", &changed, Err(NoTurn)),
        ];
        for (password, stored, want) in cases {
            assert_eq!(
                passwords.fits(password.to_owned(), stored.clone(), soon()).await,
                want,
                "{password}"
            );
        }
    }

    #[tokio::test]
    async fn a_few_are_at_work_and_a_bounded_number_waits() {
        let passwords = Passwords::new(TaskTracker::new(), Handle::current());
        let busy = Arc::clone(&passwords.turns);
        let at_work = u32::try_from(PASSWORDS_AT_ONCE).expect("a few");
        let turns = busy.acquire_many(at_work).await.expect("turns");
        let late = passwords.derive("a".to_owned(), Instant::now()).await;
        assert_eq!(late, Err(NoTurn), "its time is up");
        let full = u32::try_from(PASSWORDS_WAITING_MAX).expect("not many");
        let waiting = passwords.waiting.acquire_many(full).await.expect("places");
        drop(turns);
        let refused = passwords.derive("a".to_owned(), soon()).await;
        assert_eq!(refused, Err(NoTurn), "too many wait");
        drop(waiting);
        assert!(passwords.derive("a".to_owned(), soon()).await.is_ok());
    }
}
