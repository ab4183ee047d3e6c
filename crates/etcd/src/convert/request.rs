//! Validates KV requests as etcd does, and converts them to reads and commands.

use prost::Message;
use quorate_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate_kv::{KvCommand, KvDelete, KvOp, KvPut, KvRange, KvSortOrder, KvSortTarget, KvTxn};
use quorate_machine::Command;

use super::{compare, overlap, to_u64};
use crate::limits::{REQUEST_BYTES_MAX, TXN_DEPTH_MAX, TXN_OPS_MAX};
use crate::rejection::BadRequest;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) request_bytes: usize,
    pub(crate) txn_ops: usize,
}

impl Limits {
    /// etcd's defaults.
    pub(crate) const DEFAULT: Self = Self {
        request_bytes: REQUEST_BYTES_MAX,
        txn_ops: TXN_OPS_MAX,
    };
}

/// Converts a read. As in etcd, `request_bytes` does not limit a read, because it does not enter the log.
pub(crate) fn range(request: RangeRequest) -> Result<KvRange, BadRequest> {
    check_key(&request.key)?;
    let order = match SortOrder::try_from(request.sort_order) {
        Ok(SortOrder::None) => KvSortOrder::None,
        Ok(SortOrder::Ascend) => KvSortOrder::Ascend,
        Ok(SortOrder::Descend) => KvSortOrder::Descend,
        Err(_) => return Err(BadRequest::SortOption),
    };
    let target = match SortTarget::try_from(request.sort_target) {
        Ok(SortTarget::Key) => KvSortTarget::Key,
        Ok(SortTarget::Version) => KvSortTarget::Version,
        Ok(SortTarget::Create) => KvSortTarget::Create,
        Ok(SortTarget::Mod) => KvSortTarget::Mod,
        Ok(SortTarget::Value) => KvSortTarget::Value,
        Err(_) => return Err(BadRequest::SortOption),
    };
    let (min_mod_revision, max_mod_revision) = bounds(request.min_mod_revision, request.max_mod_revision);
    let (min_create_revision, max_create_revision) =
        bounds(request.min_create_revision, request.max_create_revision);
    Ok(KvRange {
        key: request.key,
        range_end: request.range_end,
        limit: to_u64(request.limit),
        revision: to_u64(request.revision),
        order,
        target,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    })
}

/// Converts revision bounds, where 0 is no bound. A negative `max` matches nothing, as `min = u64::MAX` does.
fn bounds(min: i64, max: i64) -> (u64, u64) {
    match max {
        ..0 => (u64::MAX, 0),
        max => (to_u64(min), to_u64(max)),
    }
}

pub(crate) fn put(request: PutRequest, limits: Limits) -> Result<Command, BadRequest> {
    check_put(&request)?;
    check_size(&request, limits)?;
    Ok(single_op_txn(KvOp::Put(convert_put(request))))
}

pub(crate) fn delete(request: DeleteRangeRequest, limits: Limits) -> Result<Command, BadRequest> {
    check_key(&request.key)?;
    check_size(&request, limits)?;
    Ok(single_op_txn(KvOp::Delete(convert_delete(request))))
}

pub(crate) fn txn(request: TxnRequest, limits: Limits) -> Result<Command, BadRequest> {
    check_txn(&request, limits.txn_ops, TXN_DEPTH_MAX)?;
    // Rejects a transaction that writes the same key twice.
    overlap::check(&request)?;
    check_size(&request, limits)?;
    Ok(Command::from(convert_txn(request)?))
}

/// Whether a transaction has at least one operation, and all its operations are serializable reads.
pub(crate) fn is_serializable(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

/// Converts a compaction. `physical` only delays the response, so it is not part of the command.
pub(crate) fn compaction(request: CompactionRequest) -> Result<Command, BadRequest> {
    let revision = u64::try_from(request.revision).map_err(|_| BadRequest::Compacted)?;
    Ok(Command::Kv(KvCommand::Compact { revision }))
}

fn single_op_txn(op: KvOp) -> Command {
    Command::from(KvTxn {
        compares: Vec::new(),
        success: vec![op],
        failure: Vec::new(),
    })
}

fn check_key(key: &[u8]) -> Result<(), BadRequest> {
    match key {
        [] => Err(BadRequest::KeyMissing),
        _ => Ok(()),
    }
}

fn check_put(request: &PutRequest) -> Result<(), BadRequest> {
    check_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(BadRequest::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(BadRequest::LeaseProvided);
    }
    Ok(())
}

fn check_range(request: &RangeRequest) -> Result<(), BadRequest> {
    check_key(&request.key)?;
    let order = SortOrder::try_from(request.sort_order);
    let target = SortTarget::try_from(request.sort_target);
    order.and(target.map(drop)).map_err(|_| BadRequest::SortOption)
}

/// Validates a transaction. `ops_max` and `depth_max` exclude what the enclosing transactions use.
fn check_txn(request: &TxnRequest, ops_max: usize, depth_max: usize) -> Result<(), BadRequest> {
    let lists = [
        request.compare.len(),
        request.success.len(),
        request.failure.len(),
    ];
    let longest = lists.into_iter().max().unwrap_or(0);
    if longest > ops_max || depth_max == 0 {
        return Err(BadRequest::TooManyOps);
    }
    for compare in &request.compare {
        check_key(&compare.key)?;
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(range)) => check_range(range)?,
            Some(Request::RequestPut(put)) => check_put(put)?,
            Some(Request::RequestDeleteRange(delete)) => check_key(&delete.key)?,
            Some(Request::RequestTxn(nested)) => check_txn(nested, ops_max - longest, depth_max - 1)?,
            None => return Err(BadRequest::OpMissing),
        }
    }
    Ok(())
}

fn check_size(request: &impl Message, limits: Limits) -> Result<(), BadRequest> {
    match request.encoded_len() {
        bytes if bytes > limits.request_bytes => Err(BadRequest::TooLarge),
        _ => Ok(()),
    }
}

fn convert_put(request: PutRequest) -> KvPut {
    KvPut {
        key: request.key,
        value: request.value,
        lease: request.lease,
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

fn convert_delete(request: DeleteRangeRequest) -> KvDelete {
    KvDelete {
        key: request.key,
        range_end: request.range_end,
        prev_kv: request.prev_kv,
    }
}

fn convert_txn(request: TxnRequest) -> Result<KvTxn, BadRequest> {
    let branch = |ops: Vec<RequestOp>| ops.into_iter().map(convert_op).collect::<Result<_, _>>();
    Ok(KvTxn {
        compares: request.compare.into_iter().map(compare::convert).collect(),
        success: branch(request.success)?,
        failure: branch(request.failure)?,
    })
}

fn convert_op(op: RequestOp) -> Result<KvOp, BadRequest> {
    Ok(match op.request.ok_or(BadRequest::OpMissing)? {
        Request::RequestRange(request) => KvOp::Range(range(request)?),
        Request::RequestPut(request) => KvOp::Put(convert_put(request)),
        Request::RequestDeleteRange(request) => KvOp::Delete(convert_delete(request)),
        Request::RequestTxn(request) => KvOp::Txn(convert_txn(request)?),
    })
}

#[cfg(test)]
#[path = "request_tests.rs"]
mod tests;
