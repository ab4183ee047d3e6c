//! The keys that the workloads use.
//!
//! Quorate and etcd get the same keys, which are written before the first measurement. Each client visits
//! them in its own order, which is the same in every run.

use bytes::Bytes;
use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_bench::BenchError;
use tokio::task::JoinSet;
use tonic::transport::Channel;

const KEYS: usize = 10_000;
pub(crate) const VALUE_BYTES: usize = 256;
/// The step from a client's key to its next. It is coprime with `KEYS`, so every key is visited.
const STRIDE: usize = 7_919;

/// The key that client number `client` uses in its call number `iteration`.
pub(super) fn key(client: usize, iteration: usize) -> Bytes {
    let index = client
        .wrapping_mul(KEYS / 64 + 1)
        .wrapping_add(iteration.wrapping_mul(STRIDE))
        % KEYS;
    Bytes::from(format!("bench/key/{index:08}"))
}

/// The number of keys that one list call reads: those that share all but their last two digits.
pub(super) const LIST_KEYS: usize = 100;

/// The start and end of the range of [`LIST_KEYS`] keys that contains this call's key.
pub(super) fn list_range(client: usize, iteration: usize) -> (Bytes, Bytes) {
    let key = key(client, iteration);
    let prefix = key.slice(..key.len() - 2);
    let end = [&prefix[..], b":"].concat(); // `:` follows `9` in ASCII.
    (prefix, end.into())
}

pub(super) const SMALL_LIST_KEYS: usize = 4;

/// The start and end of a range of [`SMALL_LIST_KEYS`] keys: the first of those that share all but the last digit
/// with this call's key.
pub(super) fn small_list_range(client: usize, iteration: usize) -> (Bytes, Bytes) {
    let key = key(client, iteration);
    let prefix = key.slice(..key.len() - 1);
    let end = [&prefix[..], SMALL_LIST_KEYS.to_string().as_bytes()].concat();
    (prefix, end.into())
}

pub(super) fn value() -> Bytes {
    Bytes::from(vec![b'v'; VALUE_BYTES])
}

pub(super) async fn write_all(channels: &[Channel]) -> Result<(), BenchError> {
    let (mut tasks, writers) = (JoinSet::new(), channels.len());
    for (number, channel) in channels.iter().enumerate() {
        let mut client = KvClient::new(channel.clone());
        tasks.spawn(async move {
            for iteration in (number..KEYS).step_by(writers) {
                let request = PutRequest {
                    key: key(0, iteration),
                    value: value(),
                    ..Default::default()
                };
                client.put(request).await?;
            }
            Ok::<_, tonic::Status>(())
        });
    }
    while let Some(joined) = tasks.join_next().await {
        let filled = joined?;
        filled.map_err(BenchError::etcd("write the keys"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_client_visits_every_key() {
        for client in [0, 1, 999] {
            let visited: BTreeSet<Bytes> = (0..KEYS).map(|iteration| key(client, iteration)).collect();
            assert_eq!(visited.len(), KEYS, "{client}");
        }
        assert_ne!(key(0, 0), key(1, 0));
        assert_eq!(value().len(), VALUE_BYTES);
    }
}
