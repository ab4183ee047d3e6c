//! The parts that all commands which write rows have in common.

use bytes::Bytes;
use quorate_kv::{KV_ROOT, KvCaller, KvDelete, KvOp, KvPut, KvReply};
use quorate_machine::{Command, Outcome, Reply};

use super::error::StoreError;

pub(super) const OPERATIONS_MAX: usize = 10_000;
const KEY_BYTES_MAX: usize = 4_096;

pub(super) fn check_key(key: &[u8]) -> Result<(), StoreError> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(StoreError::Invalid(format!(
            "a key has {} bytes with its table's prefix; 1 to {KEY_BYTES_MAX} are allowed",
            key.len()
        )));
    }
    Ok(())
}

pub(super) fn write_op(key: Bytes, value: Option<Bytes>) -> KvOp {
    match value {
        Some(value) => KvOp::Put(KvPut {
            key,
            value,
            ..KvPut::default()
        }),
        None => KvOp::Delete(KvDelete {
            key,
            ..KvDelete::default()
        }),
    }
}

/// The program holds the replica's whole state anyway, so it writes as root, with a login that never expires.
pub(crate) fn as_root(command: Command) -> Command {
    let root = KvCaller {
        user: KV_ROOT.to_owned(),
        revision: u64::MAX,
    };
    Command::AsUser(root, Box::new(command))
}

/// Fails with [`StoreError::Conflict`] if the rows were not what the transaction expected.
pub(crate) fn check_applied(outcome: Outcome) -> Result<(), StoreError> {
    let Reply::Kv(KvReply::Txn(reply)) = outcome.map_err(StoreError::rejected)? else {
        unreachable!("a transaction has the reply of a transaction");
    };
    reply.result.succeeded.then_some(()).ok_or(StoreError::Conflict)
}
