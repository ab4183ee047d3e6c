//! The digest with which a pool's worker resumes its session. See `JoinPool` in pool.proto.

use sha2::{Digest, Sha256};

/// The digest of these keys and tokens, in any order.
pub fn digest_of_runs<'a>(runs: impl IntoIterator<Item = &'a (String, u64)>) -> u64 {
    runs.into_iter().fold(0, |digest, (key, token)| {
        let hash = Sha256::new_with_prefix(token.to_be_bytes())
            .chain_update(key)
            .finalize();
        digest ^ u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_digest_is_that_of_the_protocols_example() {
        let runs = [("b".to_owned(), 2), ("a".to_owned(), 1)];
        assert_eq!(super::digest_of_runs(&runs), 528_974_290_255_576_669);
    }
}
