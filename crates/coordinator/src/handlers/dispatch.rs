//! Routes each coordinator command to its handler.

use super::vector::{
    alias, collection, compaction, database, drop_segments, index, load, partition, save_binlogs,
};
use super::{id, job, pool, report, session, target, timestamp};
use crate::command::CoordinatorCommand as Command;
use crate::elected_role::election;
use crate::pool::command::{PoolChange, PoolCommand};
use crate::pool::row::with_session;
use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::txn::Txn;
use crate::vector::data::command::{DataCommand, DataReply};
use crate::vector::data::{assign, checkpoint, flush};
use crate::vector::index::command::{IndexCommand, IndexReply};
use crate::vector::query::command::{QueryCommand, QueryReply};
use crate::vector::query::resource_group;
use crate::work;
use crate::work::command::{WorkCommand, WorkReply};

pub(crate) fn execute(txn: &mut Txn<'_>, command: &Command) -> Result<Reply, Rejection> {
    match command {
        Command::CreateDatabase(command) => database::create(txn, command),
        Command::DropDatabase(command) => database::drop_database(txn, command),
        Command::AlterDatabase(command) => database::alter(txn, command),
        Command::CreateCollection(command) => collection::create(txn, command),
        Command::DropCollection(command) => collection::drop_collection(txn, command),
        Command::AlterCollection(command) => collection::alter(txn, command),
        Command::RenameCollection(command) => collection::rename(txn, command),
        Command::CreatePartition(command) => partition::create(txn, command),
        Command::DropPartition(command) => partition::drop_partition(txn, command),
        Command::CreateAlias(command) => alias::create(txn, command),
        Command::DropAlias(command) => alias::drop_alias(txn, command),
        Command::AlterAlias(command) => alias::alter(txn, command),
        Command::AllocId(command) => id::allocate(txn, command),
        Command::OpenSession(command) => session::open(txn, command, None),
        Command::CloseSession(command) => {
            with_session(txn, command.session, |txn| session::close(txn, command))
        }
        Command::FenceSession(id) => Ok(with_session(txn, *id, |txn| session::fence(txn, *id))),
        Command::Pool(command) => execute_pool(txn, command),
        Command::ExpireLeases { ids } => session::expire_leases(txn, ids),
        Command::Work(command) => execute_work(txn, command).map(Reply::Work),
        Command::Query(command) => execute_query(txn, command).map(Reply::Query),
        Command::Data(command) => execute_data(txn, command).map(Reply::Data),
        Command::Index(command) => execute_index(txn, command).map(Reply::Index),
        Command::ReserveTimestamps { until_ms } => timestamp::reserve(txn, *until_ms),
        Command::RoleHeartbeat(heartbeat) => election::heartbeat(txn, heartbeat).map(Reply::Role),
        Command::TransferRole(transfer) => election::transfer(txn, transfer).map(Reply::Role),
        Command::ExpireRoleCandidate(expiry) => Ok(Reply::Role(election::expire(txn, expiry))),
    }
}

pub(crate) fn execute_pool(txn: &mut Txn<'_>, command: &PoolCommand) -> Result<Reply, Rejection> {
    pool::with_pool(txn, &command.pool, |txn, own| match &command.change {
        PoolChange::Put { key, payload, weight } => pool::put(txn, own, key, payload, *weight),
        PoolChange::Patch { key, payload, weight } => pool::patch(txn, own, key, payload.as_ref(), *weight),
        PoolChange::Delete(key) => pool::delete(txn, own, key),
        PoolChange::SetWeight { key, weight } => pool::set_weight(txn, key, *weight),
        PoolChange::SetValue { key, value } => pool::set_value(txn, own, key, value),
        PoolChange::SetTarget { key, target } => target::set(txn, own, key, target.as_ref()),
        PoolChange::Join {
            worker,
            ttl_ms,
            stopped,
        } => pool::join(txn, own, worker, *ttl_ms, *stopped),
        PoolChange::Report {
            session,
            epoch,
            reports,
        } => pool::report(txn, *session, *epoch, reports),
        PoolChange::SetPolicy(settings) => {
            work::policy::set(txn, settings).map(|()| Reply::Work(WorkReply::Stepped { done: true }))
        }
        PoolChange::Work(command) => execute_work(txn, command).map(Reply::Work),
    })
}

fn execute_data(txn: &mut Txn<'_>, command: &DataCommand) -> Result<DataReply, Rejection> {
    match command {
        DataCommand::AssignSegment { wanted } => assign::assign(txn, wanted),
        DataCommand::Flush { collection, segments } => flush::flush(txn, *collection, segments),
        DataCommand::FlushAll => Ok(flush::flush_all(txn)),
        DataCommand::SealSegments { segments } => flush::seal_if_due(txn, segments),
        DataCommand::SaveBinlogPaths(saved) => save_binlogs::save(txn, saved),
        DataCommand::UpdateChannelCheckpoint {
            session,
            epoch,
            channels,
        } => checkpoint::update(txn, *session, *epoch, channels),
        DataCommand::CompleteCompaction(compaction) => compaction::complete(txn, compaction),
        DataCommand::DropSegments { collection, segments } => {
            drop_segments::drop_segments(txn, *collection, segments)
        }
        DataCommand::PurgeSegments => Ok(drop_segments::purge(txn, txn.log_time)),
        DataCommand::AwaitPurge { elapsed_ms } => Ok(drop_segments::await_purge(txn, *elapsed_ms)),
    }
}

fn execute_index(txn: &mut Txn<'_>, command: &IndexCommand) -> Result<IndexReply, Rejection> {
    match command {
        IndexCommand::Create(create) => index::create(txn, create),
        IndexCommand::Alter(alter) => index::alter(txn, alter),
        IndexCommand::Drop(drop) => index::drop_index(txn, drop),
    }
}

pub(crate) fn execute_query(txn: &mut Txn<'_>, command: &QueryCommand) -> Result<QueryReply, Rejection> {
    match command {
        QueryCommand::Load(command) => load::load(txn, command),
        QueryCommand::Release(command) => load::release(txn, command),
        QueryCommand::CreateResourceGroup { name } => resource_group::create(txn, name),
        QueryCommand::DropResourceGroup { name } => resource_group::drop_group(txn, name),
        QueryCommand::TransferNode(command) => resource_group::transfer_node(txn, command),
        QueryCommand::TransferReplicas(command) => load::transfer(txn, command),
        QueryCommand::PauseBalance { paused } => Ok(resource_group::pause_balance(txn, *paused)),
    }
}

fn execute_work(txn: &mut Txn<'_>, command: &WorkCommand) -> Result<WorkReply, Rejection> {
    match command {
        WorkCommand::Assign { moves } => Ok(super::assign::assign(txn, moves)),
        WorkCommand::Move(planned) => Ok(super::assign::move_manually(txn, planned)),
        WorkCommand::Report {
            session,
            epoch,
            reports,
        } => report::report(txn, *session, *epoch, reports),
        WorkCommand::Reclaim { worker } => Ok(super::assign::reclaim(txn, *worker)),
        WorkCommand::Drain { worker, draining } => {
            let exists = work::worker::drain(txn, *worker, *draining);
            exists
                .then_some(WorkReply::Drained)
                .ok_or(Rejection::WorkerNotFound { id: *worker })
        }
        WorkCommand::CancelMoves { moves } => Ok(super::assign::cancel_moves(txn, moves)),
        WorkCommand::RetryBuilds { items } => Ok(super::assign::retry_builds(txn, items)),
        WorkCommand::TimeOut {
            worker,
            advanced_at,
            items,
        } => Ok(super::timeout::time_out(txn, *worker, *advanced_at, items)),
        WorkCommand::Retry { collection } => Ok(super::assign::retry(txn, *collection)),
        WorkCommand::ChangeCopies { changes } => Ok(super::copies::change(txn, changes)),
        WorkCommand::Promote { moves } => Ok(super::copies::promote(txn, moves)),
        WorkCommand::Reconnect(worker) => Ok(super::copies::reconnect(txn, *worker)),
        WorkCommand::GiveWay { moves } => Ok(super::copies::give_way(txn, moves)),
        WorkCommand::RestartOutdated { items } => Ok(super::payload::restart_outdated(txn, items)),
        WorkCommand::SetAside {
            work,
            crashes,
            retry_at,
        } => Ok(super::verdict::set_aside(txn, *work, *crashes, *retry_at)),
        WorkCommand::ForgetCopyCrashes(work) => Ok(super::verdict::forget_copy_crashes(txn, *work)),
        WorkCommand::Review => Ok(super::health::review(txn)),
        WorkCommand::Step(job) => Ok(WorkReply::Stepped {
            done: job::step(txn, *job),
        }),
    }
}
