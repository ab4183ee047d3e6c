//! Tracks when tokens expire. [`super::token`] verifies their signatures.
//!
//! As in etcd, a token is valid for one TTL after it was issued or last used, and a use counts only at the
//! replica that saw it. The table of uses is bounded. If it is full, the uses of further tokens are not
//! recorded, so those tokens expire one TTL after they were issued.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::token::Token;
use crate::limits::TOKENS_TRACKED_MAX;

const EVICT_EVERY: Duration = Duration::from_secs(1);

pub(super) struct TokenUsage {
    pub(super) ttl: Duration,
    uses: Mutex<Uses>,
}

#[derive(Default)]
struct Uses {
    last_use_by_id: BTreeMap<u128, Instant>,
    last_eviction: Option<Instant>,
    was_full_after_eviction: bool,
}

impl TokenUsage {
    pub(super) fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            uses: Mutex::default(),
        }
    }

    /// Returns whether the token has not expired. If so, records this use, which extends its lifetime.
    pub(super) fn check_and_refresh(&self, token: &Token, now_ms: u64, now: Instant) -> bool {
        let mut uses = self.uses.lock();
        let is_recent = |used: &Instant| now.saturating_duration_since(*used) < self.ttl;
        // A token from a replica whose clock is ahead has age zero.
        let age = Duration::from_millis(now_ms.saturating_sub(token.issued_ms));
        let was_used = uses.last_use_by_id.get(&token.id).is_some_and(is_recent);
        if !was_used && age >= self.ttl {
            return false;
        }
        if was_used || uses.has_capacity(now, self.ttl) {
            uses.last_use_by_id.insert(token.id, now);
        }
        true
    }
}

impl Uses {
    fn has_capacity(&mut self, now: Instant, ttl: Duration) -> bool {
        if self.last_use_by_id.len() < TOKENS_TRACKED_MAX {
            return true;
        }
        // Limit the scans, or a table full of live tokens would be scanned on every request.
        let is_due = self
            .last_eviction
            .is_none_or(|then| now.saturating_duration_since(then) >= EVICT_EVERY);
        if is_due {
            self.last_eviction = Some(now);
            self.last_use_by_id
                .retain(|_, used| now.saturating_duration_since(*used) < ttl);
            let is_full = self.last_use_by_id.len() >= TOKENS_TRACKED_MAX;
            if !std::mem::replace(&mut self.was_full_after_eviction, is_full) && is_full {
                tracing::warn!(
                    tokens = TOKENS_TRACKED_MAX,
                    "the table of tokens in use is full, so further tokens expire one TTL after their login, even if they are used"
                );
            }
        }
        self.last_use_by_id.len() < TOKENS_TRACKED_MAX
    }
}

#[cfg(test)]
mod tests {
    use quorate_kv::KvCaller;

    use super::*;
    use crate::limits::TOKEN_TTL;

    fn token(id: u128, issued_ms: u64) -> Token {
        let caller = KvCaller {
            user: "a".to_owned(),
            revision: 1,
        };
        Token {
            caller,
            issued_ms,
            id,
        }
    }

    #[test]
    fn a_token_expires_five_minutes_after_its_last_use() {
        let (usage, began) = (TokenUsage::new(TOKEN_TTL), Instant::now());
        let used = |id, at_s: u64| {
            let now = began + Duration::from_secs(at_s);
            usage.check_and_refresh(&token(id, 1_000_000), 1_000_000 + at_s * 1_000, now)
        };
        let uses = [
            (1, 299, true),
            (1, 598, true),
            (1, 897, true),
            (2, 300, false),
            (1, 1_197, false),
            (1, 1_198, false),
        ];
        for (id, at_s, want) in uses {
            assert_eq!(used(id, at_s), want, "token {id} at {at_s} s");
        }
        let ahead = token(3, 9_000_000);
        assert!(
            usage.check_and_refresh(&ahead, 1_000_000, began),
            "issued by a clock that is ahead"
        );
    }

    #[test]
    fn a_token_that_does_not_fit_in_the_table_expires_five_minutes_after_issue() {
        let (usage, began) = (TokenUsage::new(TOKEN_TTL), Instant::now());
        let capacity = u128::try_from(TOKENS_TRACKED_MAX).unwrap();
        for id in 0..capacity {
            assert!(usage.check_and_refresh(&token(id, 0), 0, began));
        }
        let later = |s| began + Duration::from_secs(s);
        assert!(usage.check_and_refresh(&token(capacity, 0), 0, began));
        assert!(
            !usage.check_and_refresh(&token(capacity, 0), 300_000, later(299)),
            "the table was full, so this token's use was not recorded"
        );
        assert!(
            usage.check_and_refresh(&token(0, 0), 300_000, later(299)),
            "the use of token 0 was recorded"
        );
        // The other tokens have expired by now, which frees their entries.
        assert!(usage.check_and_refresh(&token(capacity, 301_000), 301_000, later(301)));
        assert!(usage.check_and_refresh(&token(capacity, 301_000), 700_000, later(600)));
    }
}
