//! Hashes and verifies passwords.
//!
//! Only a salted hash enters the log. Hashing runs on blocking threads, a few at once, and the queue for them
//! is bounded in length and in time. New passwords get bcrypt, as in etcd. PBKDF2 is used until all members
//! are upgraded to a version that has bcrypt, and for passwords that bcrypt would truncate.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine;
use bytes::Bytes;
use quorate_host::entropy;
use quorate_kv::{KvPassword, KvPasswordKind};
use quorate_types::limits::KV_BCRYPT_COST_MAX;
use ring::{hmac, pbkdf2};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;

use crate::limits::{PASSWORD_HASHES_MAX, PASSWORDS_VERIFIED_MAX, PASSWORDS_WAITING_MAX};

/// etcd's default, and the minimum that OWASP recommends.
const BCRYPT_COST: u32 = if cfg!(test) { 4 } else { 10 };
/// bcrypt reads 72 bytes, including the zero byte that ends the password.
const BCRYPT_PASSWORD_BYTES_MAX: usize = 71;
/// The number of rounds that OWASP recommends for PBKDF2 with HMAC-SHA-512.
const PBKDF2_ROUNDS: u32 = if cfg!(test) { 10 } else { 210_000 };
const PBKDF2_HASH_BYTES: usize = 64;

/// Parses a request's `hashedPassword`, a bcrypt hash in base64. `None` if it is malformed or too costly.
pub(super) fn parse_hashed(hashed_password: &str) -> Option<KvPassword> {
    let text = base64::engine::general_purpose::STANDARD.decode(hashed_password);
    KvPassword::bcrypt(&text.ok()?).filter(|hash| hash.rounds <= KV_BCRYPT_COST_MAX)
}

/// `None` if bcrypt would truncate the password, so that other passwords would match the hash too.
fn bcrypt_hash(password: &str, salt: [u8; 16]) -> Option<KvPassword> {
    if password.len() > BCRYPT_PASSWORD_BYTES_MAX || password.contains('\0') {
        return None;
    }
    KvPassword::bcrypt(&bcrypt::hash_with_salt_bytes(password, BCRYPT_COST, salt).ok()?)
}

fn pbkdf2_hash(password: &str, salt: [u8; 16]) -> KvPassword {
    let mut hash = vec![0; PBKDF2_HASH_BYTES];
    let rounds = NonZeroU32::new(PBKDF2_ROUNDS).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA512,
        rounds,
        &salt,
        password.as_bytes(),
        &mut hash,
    );
    KvPassword {
        kind: KvPasswordKind::Pbkdf2HmacSha512,
        rounds: PBKDF2_ROUNDS,
        salt: Bytes::copy_from_slice(&salt),
        hash: Bytes::from(hash),
    }
}

fn verify(password: &str, stored: &KvPassword) -> bool {
    match stored.kind {
        KvPasswordKind::Bcrypt => std::str::from_utf8(&stored.hash)
            .is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false)),
        KvPasswordKind::Pbkdf2HmacSha512 => {
            let rounds = NonZeroU32::new(stored.rounds).unwrap_or(NonZeroU32::MIN);
            let algorithm = pbkdf2::PBKDF2_HMAC_SHA512;
            pbkdf2::verify(algorithm, rounds, &stored.salt, password.as_bytes(), &stored.hash).is_ok()
        }
    }
}

/// Hashing did not start, because the queue is full or the deadline has passed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Busy;

/// Fingerprints of the passwords that were found correct. They stay in memory, and a wrong guess never
/// matches one, so guessing still costs the slow hash.
#[derive(Default)]
struct VerifiedCache(Mutex<BTreeSet<Vec<u8>>>);

impl VerifiedCache {
    /// An HMAC of the password, keyed by the stored hash, so that it matches nothing after a password change.
    fn fingerprint(password: &str, stored: &KvPassword) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &stored.hash);
        hmac::sign(&key, password.as_bytes()).as_ref().to_vec()
    }

    fn contains(&self, fingerprint: &[u8]) -> bool {
        self.lock().contains(fingerprint)
    }

    fn insert(&self, fingerprint: Vec<u8>) {
        let mut all = self.lock();
        if all.len() >= PASSWORDS_VERIFIED_MAX {
            all.clear();
        }
        all.insert(fingerprint);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct PasswordHasher {
    queue_slots: Semaphore,
    permits: Arc<Semaphore>,
    verified: Arc<VerifiedCache>,
    tasks: TaskTracker,
    runtime: Handle,
}

impl PasswordHasher {
    /// Hashes on blocking threads of `runtime`, tracked by `tasks`.
    pub(super) fn new(tasks: TaskTracker, runtime: Handle) -> Self {
        Self {
            queue_slots: Semaphore::new(PASSWORDS_WAITING_MAX),
            permits: Arc::new(Semaphore::new(PASSWORD_HASHES_MAX)),
            verified: Arc::default(),
            tasks,
            runtime,
        }
    }

    /// Hashes a new password. `use_bcrypt` is true if every replica can verify a bcrypt hash.
    pub(super) async fn hash(
        &self,
        password: String,
        use_bcrypt: bool,
        deadline: Instant,
    ) -> Result<KvPassword, Busy> {
        let salt = entropy::random_u128().to_be_bytes();
        self.run_with_permit(deadline, move || {
            let preferred = use_bcrypt.then(|| bcrypt_hash(&password, salt)).flatten();
            preferred.unwrap_or_else(|| pbkdf2_hash(&password, salt))
        })
        .await
    }

    pub(super) async fn verify(
        &self,
        password: String,
        stored: KvPassword,
        deadline: Instant,
    ) -> Result<bool, Busy> {
        let fingerprint = VerifiedCache::fingerprint(&password, &stored);
        if self.verified.contains(&fingerprint) {
            return Ok(true);
        }
        let verified = Arc::clone(&self.verified);
        self.run_with_permit(deadline, move || {
            // Many clients of one user often log in together, and only the first needs the slow hash.
            if verified.contains(&fingerprint) {
                return true;
            }
            let is_correct = verify(&password, &stored);
            if is_correct {
                verified.insert(fingerprint);
            }
            is_correct
        })
        .await
    }

    async fn run_with_permit<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let permit = {
            let _queue_slot = self.queue_slots.try_acquire().map_err(|_| Busy)?;
            let permit = timeout_at(deadline, Arc::clone(&self.permits).acquire_owned()).await;
            permit.map_err(|_| Busy)?.map_err(|_| Busy)?
        };
        let hash = move || {
            // Hold the permit until the hash is done, even if the request is cancelled.
            let _permit = permit;
            work()
        };
        // Spawn from `self.runtime`, because a thread inherits its parent's priority, and the threads that
        // serve clients may have a low priority.
        let tasks = self.tasks.clone();
        let started = async move { tasks.spawn_blocking(hash).await };
        match self.tasks.spawn_on(started, &self.runtime).await {
            Ok(Ok(result)) => Ok(result),
            // The runtime is shutting down.
            Ok(Err(_)) | Err(_) => Err(Busy),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn deadline() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[tokio::test]
    async fn only_the_correct_password_matches_its_hash() {
        use KvPasswordKind::{Bcrypt, Pbkdf2HmacSha512};
        let passwords = PasswordHasher::new(TaskTracker::new(), Handle::current());
        let (longest, too_long) = ("x".repeat(71), "x".repeat(72));
        for (password, use_bcrypt, kind) in [
            ("secret", true, Bcrypt),
            ("", true, Bcrypt),
            (longest.as_str(), true, Bcrypt),
            (too_long.as_str(), true, Pbkdf2HmacSha512),
            ("é\0é", true, Pbkdf2HmacSha512),
            ("secret", false, Pbkdf2HmacSha512),
        ] {
            let hash = || passwords.hash(password.to_owned(), use_bcrypt, deadline());
            let (stored, again) = (hash().await.unwrap(), hash().await.unwrap());
            assert_eq!(stored.kind, kind, "{password:?}");
            assert_ne!(stored, again, "each hash has a different salt");
            let longer = format!("{password}x");
            for (tried, want) in [(password, true), ("é", false), (longer.as_str(), false)] {
                let is_correct = passwords
                    .verify(tried.to_owned(), stored.clone(), deadline())
                    .await;
                assert_eq!(is_correct, Ok(want), "{tried:?} for {password:?}");
            }
        }
    }

    #[test]
    fn a_hashed_password_is_a_bcrypt_hash_of_bounded_cost() {
        // The hash that libc's crypt returns for the password "U*U".
        let hash = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";
        let parse = |text: &str| parse_hashed(&base64::engine::general_purpose::STANDARD.encode(text));
        let parsed = parse(hash).unwrap();
        assert!(verify("U*U", &parsed) && !verify("U*U*", &parsed));
        assert!(parse(&hash.replace("$05$", "$14$")).is_some());
        // Invalid hashes: cost too high, too low or not a number; unknown version; truncated; bad character.
        for (from, to) in [
            ("$05$", "$15$"),
            ("$05$", "$03$"),
            ("$05$", "$+5$"),
            ("$2a$", "$1a$"),
            ("eW", "e"),
            ("eW", "e!"),
        ] {
            assert!(parse(&hash.replace(from, to)).is_none(), "{to}");
        }
        assert!(parse_hashed(hash).is_none(), "not base64");
    }

    #[tokio::test]
    async fn only_a_repeated_correct_password_skips_the_slow_hash() {
        let passwords = PasswordHasher::new(TaskTracker::new(), Handle::current());
        let hash = || passwords.hash("secret".to_owned(), true, deadline());
        let (stored, other_hash) = (hash().await.unwrap(), hash().await.unwrap());
        for (password, want) in [("secret", true), ("guess", false)] {
            assert_eq!(
                passwords
                    .verify(password.to_owned(), stored.clone(), deadline())
                    .await,
                Ok(want)
            );
        }
        // From here on, every check that needs the slow hash fails.
        passwords.permits.close();
        let cases = [
            ("secret", &stored, Ok(true)),
            ("guess", &stored, Err(Busy)),
            ("secret", &other_hash, Err(Busy)),
        ];
        for (password, hashed, want) in cases {
            assert_eq!(
                passwords
                    .verify(password.to_owned(), hashed.clone(), deadline())
                    .await,
                want,
                "{password}"
            );
        }
    }

    #[tokio::test]
    async fn hashing_fails_at_the_deadline_or_when_the_queue_is_full() {
        let passwords = PasswordHasher::new(TaskTracker::new(), Handle::current());
        let semaphore = Arc::clone(&passwords.permits);
        let concurrency = u32::try_from(PASSWORD_HASHES_MAX).unwrap();
        let permits = semaphore
            .acquire_many(concurrency)
            .await
            .expect("all permits are free");
        let late = passwords.hash("a".to_owned(), true, Instant::now()).await;
        assert_eq!(late, Err(Busy), "the deadline has passed");
        let full = u32::try_from(PASSWORDS_WAITING_MAX).unwrap();
        let waiting = passwords
            .queue_slots
            .acquire_many(full)
            .await
            .expect("the queue is empty");
        drop(permits);
        let rejected = passwords.hash("a".to_owned(), true, deadline()).await;
        assert_eq!(rejected, Err(Busy), "the queue is full");
        drop(waiting);
        assert!(passwords.hash("a".to_owned(), true, deadline()).await.is_ok());
    }
}
