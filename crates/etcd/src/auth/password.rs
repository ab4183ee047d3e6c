//! Hashes and verifies passwords.
//!
//! Only a salted hash enters the log. Hashing runs on blocking threads, a few at once, and the queue for them
//! is bounded in length and in time. New passwords get bcrypt, as in etcd. PBKDF2 is used for passwords
//! that bcrypt would truncate.
//!
//! After a restart, all clients log in at once. Logins with the same user and password share one hash, and each
//! user has one hash at a time, so that wrong passwords for one user do not keep the others out.
//!
//! A password that was found correct needs no hash again, so a prompt verdict would reveal it among guesses. Therefore
//! the logins of one user from one address take turns, and a guess keeps its turn until it is hashed, even if its
//! client has gone. A client that guesses delays nobody at another address whose password is known to be correct.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::{Mutex, MutexGuard};
use quorate_host::entropy;
use quorate_kv::{KvPassword, KvPasswordKind};
use quorate_types::limits::KV_BCRYPT_COST_MAX;
use ring::{hmac, pbkdf2};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::TaskTracker;

use crate::limits::{PASSWORD_HASHES_MAX, PASSWORDS_VERIFIED_MAX, PASSWORDS_WAITING_MAX};

/// etcd's default, and the minimum that OWASP recommends.
const BCRYPT_COST: u32 = if cfg!(test) { 4 } else { 10 };
/// bcrypt reads 72 bytes, including the zero byte that ends the password.
const BCRYPT_PASSWORD_BYTES_MAX: usize = 71;
/// The number of rounds that OWASP recommends for PBKDF2 with HMAC-SHA-512.
const PBKDF2_ROUNDS: u32 = if cfg!(test) { 10 } else { 210_000 };
const PBKDF2_HASH_BYTES: usize = 64;
/// A longer password always needs a queue slot, which bounds the memory of waiting logins.
const SHORT_PASSWORD_BYTES: usize = 1_024;
/// A guess that is not hashed, because the queue is full or its deadline has passed, keeps its turn this long instead.
const UNHASHED_GUESS_PAUSE: Duration = Duration::from_secs(1);
/// So many wrong passwords of one line are remembered, so that clients with the same outdated one cost one hash.
const WRONG_PASSWORDS_KEPT_MAX: usize = 64;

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

/// The queue is full, or the deadline has passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Busy;

/// Fingerprints of the passwords that were found correct. They stay in memory.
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
        self.0.lock()
    }
}

/// The verification of one password. It leaves the queue when the last login that waits for it is dropped.
type Check = Shared<BoxFuture<'static, Result<bool, Busy>>>;

#[derive(Default)]
struct PendingChecks {
    by_fingerprint: BTreeMap<Vec<u8>, Weak<Check>>,
    /// One permit for each stored hash, and thus for each user.
    user_permits: BTreeMap<Bytes, Weak<Semaphore>>,
    evict_at_len: usize,
}

impl PendingChecks {
    /// Scans only when the table has doubled, so the cost for each login is constant.
    fn evict_finished(&mut self) {
        if self.by_fingerprint.len() >= self.evict_at_len {
            self.by_fingerprint.retain(|_, check| check.strong_count() > 0);
            self.user_permits.retain(|_, permit| permit.strong_count() > 0);
            self.evict_at_len = 2 * self.by_fingerprint.len();
        }
    }
}

/// A password that waits for its verdict.
struct Guess {
    password: String,
    fingerprint: Vec<u8>,
    queue_slot: Option<OwnedSemaphorePermit>,
    deadline: Instant,
    verdict: oneshot::Sender<Result<bool, Busy>>,
}

/// A stored hash, and thus a user, with a client's address.
type Origin = (Bytes, Option<IpAddr>);

/// The guesses of one origin behind the one that is being checked.
#[derive(Default)]
struct Line {
    guesses: VecDeque<Guess>,
    evict_at_len: usize,
}

impl Line {
    fn push(&mut self, guess: Guess) {
        if self.guesses.len() >= self.evict_at_len {
            self.guesses.retain(|guess| !guess.verdict.is_closed());
            self.evict_at_len = 2 * self.guesses.len();
        }
        self.guesses.push_back(guess);
    }
}

#[derive(Clone)]
pub(super) struct PasswordHasher {
    queue_slots: Arc<Semaphore>,
    permits: Arc<Semaphore>,
    verified: Arc<VerifiedCache>,
    pending: Arc<Mutex<PendingChecks>>,
    /// Each has a task that serves it.
    lines: Arc<Mutex<BTreeMap<Origin, Line>>>,
    tasks: TaskTracker,
    runtime: Handle,
}

impl PasswordHasher {
    /// Hashes on blocking threads of `runtime`, tracked by `tasks`.
    pub(super) fn new(tasks: TaskTracker, runtime: Handle) -> Self {
        Self {
            queue_slots: Arc::new(Semaphore::new(PASSWORDS_WAITING_MAX)),
            permits: Arc::new(Semaphore::new(PASSWORD_HASHES_MAX)),
            verified: Arc::default(),
            pending: Arc::default(),
            lines: Arc::default(),
            tasks,
            runtime,
        }
    }

    /// Hashes a new password.
    pub(super) async fn hash(&self, password: String, deadline: Instant) -> Result<KvPassword, Busy> {
        let salt = entropy::random_u128().to_be_bytes();
        let _queue_slot = self.queue_slot()?;
        let hashed = self.run_with_permit(move || {
            bcrypt_hash(&password, salt).unwrap_or_else(|| pbkdf2_hash(&password, salt))
        });
        timeout_at(deadline, hashed).await.map_err(|_| Busy)?
    }

    /// `source` is the client's address.
    pub(super) async fn verify(
        &self,
        password: String,
        stored: KvPassword,
        source: Option<IpAddr>,
        deadline: Instant,
    ) -> Result<bool, Busy> {
        let is_long = password.len() > SHORT_PASSWORD_BYTES;
        let queue_slot = is_long.then(|| self.queue_slot()).transpose()?;
        let fingerprint = VerifiedCache::fingerprint(&password, &stored);
        let verdict = {
            let (mut lines, origin) = (self.lines.lock(), (stored.hash.clone(), source));
            if !lines.contains_key(&origin) && self.verified.contains(&fingerprint) {
                return Ok(true);
            }
            let (verdict, receiver) = oneshot::channel();
            let guess = Guess {
                password,
                fingerprint,
                queue_slot,
                deadline,
                verdict,
            };
            if let Some(line) = lines.get_mut(&origin) {
                line.push(guess);
            } else {
                lines.insert(origin.clone(), Line::default());
                // Not tracked, so that a shutdown does not wait for guesses.
                tokio::spawn(self.clone().serve_line(origin, stored, guess));
            }
            receiver
        };
        let verdict = timeout_at(deadline, verdict).await;
        verdict.ok().and_then(Result::ok).ok_or(Busy)?
    }

    /// Checks the guesses in order, until none is left. The first is checked even if its client has gone, because
    /// the delay has told it that the guess is not a known password.
    async fn serve_line(self, origin: Origin, stored: KvPassword, first: Guess) {
        let (mut wrong, mut next) = (BTreeSet::new(), Some(first));
        while let Some(guess) = next {
            let result = if self.verified.contains(&guess.fingerprint) {
                Ok(true)
            } else if wrong.contains(&guess.fingerprint) {
                Ok(false)
            } else {
                let (fingerprint, slot) = (guess.fingerprint.clone(), guess.queue_slot);
                match self.join_or_queue(fingerprint, guess.password, stored.clone(), slot) {
                    Ok(check) => timeout_at(guess.deadline, Check::clone(&check))
                        .await
                        .unwrap_or(Err(Busy)),
                    Err(busy) => Err(busy),
                }
            };
            let _ = guess.verdict.send(result.clone());
            match result {
                Ok(true) => {}
                Ok(false) => {
                    if wrong.len() >= WRONG_PASSWORDS_KEPT_MAX {
                        wrong.clear();
                    }
                    wrong.insert(guess.fingerprint);
                }
                Err(Busy) => sleep(UNHASHED_GUESS_PAUSE).await,
            }
            next = self.next_guess(&origin);
        }
    }

    fn next_guess(&self, origin: &Origin) -> Option<Guess> {
        let mut lines = self.lines.lock();
        let guesses = &mut lines.get_mut(origin)?.guesses;
        let guess = std::iter::from_fn(|| guesses.pop_front()).find(|guess| !guess.verdict.is_closed());
        if guess.is_none() {
            lines.remove(origin);
        }
        guess
    }

    fn join_or_queue(
        &self,
        fingerprint: Vec<u8>,
        password: String,
        stored: KvPassword,
        queue_slot: Option<OwnedSemaphorePermit>,
    ) -> Result<Arc<Check>, Busy> {
        let mut pending = self.pending.lock();
        if let Some(check) = pending.by_fingerprint.get(&fingerprint).and_then(Weak::upgrade) {
            return Ok(check);
        }
        pending.evict_finished();
        let user = pending.user_permits.get(&stored.hash).and_then(Weak::upgrade);
        // A user's first password needs no slot, because the number of users is bounded.
        let queue_slot = match queue_slot {
            None if user.is_some() => Some(self.queue_slot()?),
            held => held,
        };
        let user = user.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        pending
            .user_permits
            .insert(stored.hash.clone(), Arc::downgrade(&user));
        let (hasher, verified, key) = (self.clone(), Arc::clone(&self.verified), fingerprint.clone());
        let check = async move {
            let _queue_slot = queue_slot;
            let user_permit = user.acquire_owned().await.map_err(|_| Busy)?;
            let work = move || {
                let _user_permit = user_permit;
                // The hash of a cancelled login may have finished meanwhile.
                let is_correct = verified.contains(&fingerprint) || verify(&password, &stored);
                if is_correct {
                    verified.insert(fingerprint);
                }
                is_correct
            };
            hasher.run_with_permit(work).await
        };
        let check: Arc<Check> = Arc::new(check.boxed().shared());
        pending.by_fingerprint.insert(key, Arc::downgrade(&check));
        Ok(check)
    }

    fn queue_slot(&self) -> Result<OwnedSemaphorePermit, Busy> {
        Arc::clone(&self.queue_slots)
            .try_acquire_owned()
            .map_err(|_| Busy)
    }

    async fn run_with_permit<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.map_err(|_| Busy)?;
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
    use futures_util::future::join_all;

    use super::*;

    fn deadline() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[tokio::test]
    async fn only_the_correct_password_matches_its_hash() {
        use KvPasswordKind::{Bcrypt, Pbkdf2HmacSha512};
        let passwords = PasswordHasher::new(TaskTracker::new(), Handle::current());
        let (longest, too_long) = ("x".repeat(71), "x".repeat(72));
        for (password, kind) in [
            ("secret", Bcrypt),
            ("", Bcrypt),
            (longest.as_str(), Bcrypt),
            (too_long.as_str(), Pbkdf2HmacSha512),
            ("é\0é", Pbkdf2HmacSha512),
        ] {
            let hash = || passwords.hash(password.to_owned(), deadline());
            let (stored, again) = (hash().await.unwrap(), hash().await.unwrap());
            assert_eq!(stored.kind, kind, "{password:?}");
            assert_ne!(stored, again, "each hash has a different salt");
            let longer = format!("{password}x");
            for (tried, want) in [(password, true), ("é", false), (longer.as_str(), false)] {
                let is_correct = passwords
                    .verify(tried.to_owned(), stored.clone(), None, deadline())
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

    #[tokio::test(start_paused = true)]
    async fn only_a_repeated_correct_password_skips_the_slow_hash() {
        let passwords = PasswordHasher::new(TaskTracker::new(), Handle::current());
        let hash = || passwords.hash("secret".to_owned(), deadline());
        let (stored, other_hash) = (hash().await.unwrap(), hash().await.unwrap());
        for (password, want) in [("secret", true), ("guess", false)] {
            assert_eq!(
                passwords
                    .verify(password.to_owned(), stored.clone(), None, deadline())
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
                    .verify(password.to_owned(), hashed.clone(), None, deadline())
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
        let late = passwords.hash("a".to_owned(), Instant::now()).await;
        assert_eq!(late, Err(Busy), "the deadline has passed");
        let full = u32::try_from(PASSWORDS_WAITING_MAX).unwrap();
        let waiting = passwords
            .queue_slots
            .acquire_many(full)
            .await
            .expect("the queue is empty");
        drop(permits);
        let rejected = passwords.hash("a".to_owned(), deadline()).await;
        assert_eq!(rejected, Err(Busy), "the queue is full");
        drop(waiting);
        assert!(passwords.hash("a".to_owned(), deadline()).await.is_ok());
    }

    /// A hasher that starts no hash until it is given permits.
    fn stalled_hasher() -> PasswordHasher {
        let passwords = PasswordHasher::new(TaskTracker::new(), Handle::current());
        passwords.permits.forget_permits(PASSWORD_HASHES_MAX);
        passwords
    }

    type Login<'a> = BoxFuture<'a, Result<bool, Busy>>;

    /// Every user's password is "secret".
    fn login<'a>(passwords: &'a PasswordHasher, user: u128, source: u128, password: &str) -> Login<'a> {
        let (stored, source) = (
            pbkdf2_hash("secret", user.to_be_bytes()),
            source.to_be_bytes().into(),
        );
        let login = passwords.verify(password.to_owned(), stored, Some(source), deadline());
        tokio::task::unconstrained(login).boxed()
    }

    /// Starts a login, which must have to wait.
    fn waiting_login<'a>(
        passwords: &'a PasswordHasher,
        user: u128,
        source: u128,
        password: &str,
    ) -> Login<'a> {
        let mut login = login(passwords, user, source, password);
        assert_eq!(login.as_mut().now_or_never(), None, "user {user}, {password}");
        login
    }

    #[tokio::test(start_paused = true)]
    async fn simultaneous_logins_are_not_limited_by_the_queue_and_share_their_hashes() {
        for (users, sources, password) in [
            (1, 1, "secret"),
            (1, 1, "outdated"),
            (1, 5_000, "secret"),
            (1, 5_000, "outdated"),
            (1_000, 1, "secret"),
        ] {
            let passwords = stalled_hasher();
            let mut logins: Vec<_> = (0..5_000)
                .map(|client| waiting_login(&passwords, client % users, client % sources, password))
                .collect();
            // The others continue the check that this login has started.
            drop(logins.remove(0));
            // On a paused clock, this lets every line reach its hash.
            sleep(Duration::from_millis(1)).await;
            passwords.permits.add_permits(1);
            if users == 1 {
                assert_eq!(logins.remove(0).await, Ok(password == "secret"));
                // From here on, a further hash would fail.
                passwords.permits.close();
            }
            for result in join_all(logins).await {
                assert_eq!(
                    result,
                    Ok(password == "secret"),
                    "{users} users at {sources} addresses"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn wrong_passwords_are_bounded_and_do_not_keep_other_users_out() {
        let passwords = stalled_hasher();
        let other_user = waiting_login(&passwords, 2, 0, "secret");
        let guesses: Vec<_> = (0..=PASSWORDS_WAITING_MAX as u128)
            .map(|guess| waiting_login(&passwords, 1, guess, &guess.to_string()))
            .collect();
        sleep(Duration::from_millis(1)).await;
        for (user, password) in [(1, "more".to_owned()), (3, "x".repeat(SHORT_PASSWORD_BYTES + 1))] {
            assert_eq!(
                login(&passwords, user, 1_000, &password).await,
                Err(Busy),
                "user {user}"
            );
        }
        let late_user = waiting_login(&passwords, 4, 0, "secret");
        passwords.permits.add_permits(1);
        assert_eq!((other_user.await, late_user.await), (Ok(true), Ok(true)));
        let free_slots = || passwords.queue_slots.available_permits();
        assert!(
            free_slots() < PASSWORDS_WAITING_MAX / 2,
            "most guesses still wait"
        );
        assert!(join_all(guesses).await.iter().all(|result| *result == Ok(false)));
        assert_eq!(free_slots(), PASSWORDS_WAITING_MAX);
    }

    /// A stalled hasher that has found the password of user 1 correct.
    async fn warm_hasher() -> PasswordHasher {
        let passwords = PasswordHasher::new(TaskTracker::new(), Handle::current());
        assert_eq!(login(&passwords, 1, 0, "secret").await, Ok(true));
        passwords.permits.forget_permits(PASSWORD_HASHES_MAX);
        passwords
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_password_waits_for_the_hash_of_an_earlier_guess_only_from_its_own_address() {
        let passwords = warm_hasher().await;
        drop(waiting_login(
            &passwords,
            1,
            1,
            "a guess whose client does not wait",
        ));
        sleep(UNHASHED_GUESS_PAUSE * 2).await;
        let next_guess = waiting_login(&passwords, 1, 1, "secret");
        assert_eq!(login(&passwords, 1, 2, "secret").now_or_never(), Some(Ok(true)));
        passwords.permits.add_permits(1);
        assert_eq!(next_guess.await, Ok(true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_or_a_short_deadline_makes_guessing_no_faster() {
        for is_queue_full in [true, false] {
            let passwords = warm_hasher().await;
            let _other = waiting_login(&passwords, 1, 2, "another guess");
            let began = Instant::now();
            let guess_deadline = if is_queue_full {
                passwords.queue_slots.forget_permits(PASSWORDS_WAITING_MAX);
                deadline()
            } else {
                began
            };
            let stored = pbkdf2_hash("secret", 1_u128.to_be_bytes());
            let verify =
                |text: &str, deadline| passwords.verify(text.to_owned(), stored.clone(), None, deadline);
            assert_eq!(verify("guess", guess_deadline).await, Err(Busy));
            assert_eq!(verify("secret", deadline()).await, Ok(true));
            assert!(began.elapsed() >= UNHASHED_GUESS_PAUSE);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_logins_leave_nothing_behind() {
        let passwords = stalled_hasher();
        for user in 0..100 {
            drop(waiting_login(&passwords, user, 0, "guess"));
            tokio::time::sleep_until(deadline() + UNHASHED_GUESS_PAUSE * 2).await;
        }
        let pending = passwords.pending.lock();
        assert_eq!((pending.by_fingerprint.len(), pending.user_permits.len()), (1, 1));
        assert!(passwords.lines.lock().is_empty());
    }
}
