//! Opens, closes and expires worker sessions. From feature level (cluster version) `WORK` on, a session also
//! has a worker id, `work_as`, under which it receives assignments.

use quorate_state::{Scope, ValueRule, check_count, check_length, check_range, feature};
use quorate_types::check_address;
use quorate_types::limits::{
    SESSION_TTL_MS_MAX, SESSION_TTL_MS_MIN, SESSIONS_BEFORE_LEVEL_5_MAX, SESSIONS_MAX, WORKER_CAPACITIES_MAX,
    WORKER_TEXT_BYTES_MAX,
};

use super::{copies, crash, health};
use crate::command::{CloseSession, OpenSession};
use crate::lease::{self, LEASES};
use crate::object_id::{LeaseId, WorkerId};
use crate::pool::row::{POOL_SESSIONS, with_session};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::session::{self, BY_WORKER, SESSIONS, Session, Worker, WorkerKind};
use crate::txn::Txn;
use crate::work;

impl Worker {
    fn check(&self, needs_address: bool) -> Result<(), Rejection> {
        if self.name.is_empty() {
            return Err(Rejection::invalid("worker.name", ValueRule::Empty));
        }
        check_text("worker.name", &self.name)?;
        check_text("worker.zone", &self.zone)?;
        check_text("worker.resource_group", &self.resource_group)?;
        if (needs_address || !self.address.is_empty()) && check_address(&self.address).is_err() {
            return Err(Rejection::invalid("worker.address", ValueRule::NotHostPort));
        }
        check_count("worker.capacity", self.capacity.len(), WORKER_CAPACITIES_MAX)?;
        for unit in self.capacity.keys() {
            if unit.is_empty() {
                return Err(Rejection::invalid("worker.capacity", ValueRule::Empty));
            }
            check_text("worker.capacity", unit)?;
        }
        Ok(())
    }
}

pub(super) fn check_text(parameter: &str, text: &str) -> Result<(), Rejection> {
    check_length(parameter, text.len(), WORKER_TEXT_BYTES_MAX)?;
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Rejection::invalid(parameter, ValueRule::NotVisibleAscii));
    }
    Ok(())
}

/// Opens a session, which ends (fences) the worker's previous one. The new session inherits the worker id,
/// and with it the assignments, unless either session is strict, copies are in use, or the crash is not the first.
/// Nor does it inherit from a worker that keeps a deadline, unless the leader has seen that session `stopped`.
pub(crate) fn open(
    txn: &mut Txn<'_>,
    command: &OpenSession,
    stopped: Option<LeaseId>,
) -> Result<Reply, Rejection> {
    let OpenSession { worker, ttl_ms } = command;
    worker.check(txn.scope() == Scope::ROOT)?;
    check_range("ttl_ms", *ttl_ms, SESSION_TTL_MS_MIN, SESSION_TTL_MS_MAX)?;
    let replaced = BY_WORKER.get(txn, (worker.kind, &worker.name));
    let sessions_max = if txn.counters.feature_level < feature::WORK {
        SESSIONS_BEFORE_LEVEL_5_MAX
    } else {
        SESSIONS_MAX
    };
    if replaced.is_none() && txn.counts.sessions >= sessions_max as u64 {
        return Err(Rejection::SessionLimit);
    }

    let mut worker_id = None;
    let level = txn.counters.feature_level;
    let must_wait = |old: Session| old.is_strict(level) || (old.is_awaited(level) && stopped != Some(old.id));
    if let Some(old) = replaced
        && level >= feature::POOLS
        && (worker.is_strict() || session::get(txn, old).is_some_and(must_wait))
    {
        fence(txn, old);
    } else if let Some(old) = replaced {
        // The successor would start each item that it inherits.
        let may_inherit = !copies::are_used_by(txn, old) && !holds_item_off_target(txn, old);
        if crash::record(txn, old, may_inherit) {
            worker_id = remove(txn, old).and_then(|old| old.work_as);
        } else {
            end(txn, old);
        }
        lease::revoke(txn, old);
    }
    health::record_join(txn, worker);
    let id = lease::grant(txn, *ttl_ms).id;
    if txn.counters.feature_level >= feature::WORK && worker.kind != WorkerKind::Proxy {
        worker_id = worker_id.or(Some(WorkerId(id.0)));
    }
    let session = Session {
        id,
        epoch: txn.next_epoch(),
        worker: worker.clone(),
        ttl_ms: *ttl_ms,
        opened_at: txn.log_time,
        work_as: worker_id,
    };
    if let Some(worker) = worker_id {
        work::worker::record_new_session(txn, worker, &session);
        work::drains::restore(txn, &session);
    }
    SESSIONS.put(txn, session.id, &session);
    BY_WORKER.put(txn, (worker.kind, &worker.name), &session.id);
    txn.counts.sessions += 1;
    Ok(Reply::SessionOpened {
        session: session.id,
        epoch: session.epoch,
        replaced,
    })
}

fn holds_item_off_target(txn: &Txn<'_>, id: LeaseId) -> bool {
    let holder = session::get(txn, id).and_then(|session| session.work_as);
    holder
        .filter(|_| txn.scope() != Scope::ROOT)
        .is_some_and(|holder| {
            work::worker::assignments(txn, holder)
                .any(|run| work::work_state(txn, run.work).is_some_and(|item| item.is_off_target))
        })
}

/// Ends a session whose worker may still be working. An awaited worker's lease stays, without any further renewal,
/// and its work is reclaimed only when that expires.
pub(crate) fn fence(txn: &mut Txn<'_>, id: LeaseId) -> Reply {
    let Some(session) = session::get(txn, id) else {
        return Reply::LeasesExpired { count: 0 };
    };
    crash::record(txn, id, false);
    end(txn, id);
    let keeps_lease = session.is_awaited(txn.counters.feature_level)
        && work::worker::await_lease(txn, session.worker_or_session_id(), id);
    if !keeps_lease {
        lease::revoke(txn, id);
    }
    Reply::LeasesExpired { count: 1 }
}

/// Closes a session at its worker's request. A session that has already ended is rejected as fenced, so that
/// a replaced worker finds out.
pub(crate) fn close(txn: &mut Txn<'_>, command: &CloseSession) -> Result<Reply, Rejection> {
    let &CloseSession { session, epoch } = command;
    if !session::is_live(txn, session, epoch) {
        // If both the id and the epoch were once allocated, the session may have existed.
        let existed = session.0 <= txn.counters.last_id && epoch.0 <= txn.counters.last_epoch && epoch.0 > 0;
        return Err(if existed && !SESSIONS.has(txn, session) {
            Rejection::SessionFenced { session, epoch }
        } else {
            Rejection::SessionNotFound { session, epoch }
        });
    }
    end(txn, session);
    lease::revoke(txn, session);
    Ok(Reply::SessionClosed)
}

/// Removes the session of a lease, if there is one. The caller deletes the lease. The worker's assignments
/// are taken back and reassigned later.
pub(crate) fn end(txn: &mut Txn<'_>, id: LeaseId) {
    if let Some(worker) = remove(txn, id).and_then(|session| session.work_as) {
        work::worker::record_session_end(txn, worker);
    }
}

fn remove(txn: &mut Txn<'_>, id: LeaseId) -> Option<Session> {
    let session = SESSIONS.get(txn, id)?;
    SESSIONS.delete(txn, id);
    POOL_SESSIONS.delete(txn, id);
    BY_WORKER.delete(txn, (session.worker.kind, &session.worker.name));
    txn.counts.sessions -= 1;
    Some(session)
}

/// A step of the `BackfillWorkers` job: gives a worker id to the first session whose id is above `cursor`,
/// unless it is a proxy's. Returns the session id, or `None` if no session is left.
pub(crate) fn register_next_worker(txn: &mut Txn<'_>, cursor: u64) -> Option<u64> {
    let after = SESSIONS.key(LeaseId(cursor));
    let (_, mut session) = SESSIONS.scan(txn, SESSIONS.table_prefix(), Some(&after)).next()?;
    if session.work_as.is_none() && session.worker.kind != WorkerKind::Proxy {
        let worker = session.worker_or_session_id();
        session.work_as = Some(worker);
        work::worker::record_new_session(txn, worker, &session);
        SESSIONS.put(txn, session.id, &session);
    }
    Some(session.id.0)
}

/// Ends the leases that expired at the leader, and their sessions. Skips unknown ids: two leaders may propose
/// the same expiry, and a worker may close its session while the expiry is in flight.
pub(crate) fn expire_leases(txn: &mut Txn<'_>, ids: &[LeaseId]) -> Result<Reply, Rejection> {
    let mut count = 0;
    for &id in ids {
        if LEASES.has(txn, id) {
            with_session(txn, id, |txn| {
                crash::record(txn, id, false);
                end(txn, id);
            });
            lease::revoke(txn, id);
            count += 1;
        }
    }
    Ok(Reply::LeasesExpired { count })
}

#[cfg(test)]
mod tests {
    use quorate_state::PageRequest;
    use quorate_types::Epoch;

    use super::*;
    use crate::command::CoordinatorCommand as Command;
    use crate::fixture::{TestState, check_cases, open_session, worker};

    fn close(session: u64, epoch: u64) -> Command {
        Command::CloseSession(CloseSession {
            session: LeaseId(session),
            epoch: Epoch(epoch),
        })
    }

    fn expire(ids: &[u64]) -> Command {
        Command::ExpireLeases {
            ids: ids.iter().copied().map(LeaseId).collect(),
        }
    }

    fn open_with(change: impl Fn(&mut OpenSession)) -> Command {
        let mut open = OpenSession {
            worker: worker("q1"),
            ttl_ms: 10_000,
        };
        change(&mut open);
        Command::OpenSession(open)
    }

    #[test]
    fn sessions_open_close_expire_and_fence() {
        let opened = || vec![open_session("q1")];
        let reopened = || vec![open_session("q1"), open_session("q1")];
        let fenced =
            "session 2 with epoch 1 has ended: it expired, was closed, or was replaced; open a new one";
        check_cases(vec![
            (
                "the first session",
                vec![],
                open_session("q1"),
                "SessionOpened { session: LeaseId(2), epoch: Epoch(1), replaced: None }",
            ),
            (
                "another worker",
                opened(),
                open_session("q2"),
                "SessionOpened { session: LeaseId(3), epoch: Epoch(2), replaced: None }",
            ),
            (
                "the same name, another kind",
                opened(),
                open_with(|open| open.worker.kind = WorkerKind::Proxy),
                "SessionOpened { session: LeaseId(3), epoch: Epoch(2), replaced: None }",
            ),
            (
                "the same worker replaces its session",
                opened(),
                open_session("q1"),
                "SessionOpened { session: LeaseId(3), epoch: Epoch(2), replaced: Some(LeaseId(2)) }",
            ),
            ("closing a live session", opened(), close(2, 1), "SessionClosed"),
            ("closing a replaced session", reopened(), close(2, 1), fenced),
            (
                "closing the new session",
                reopened(),
                close(3, 2),
                "SessionClosed",
            ),
            (
                "closing a session twice",
                vec![open_session("q1"), close(2, 1)],
                close(2, 1),
                fenced,
            ),
            (
                "closing an expired session",
                vec![open_session("q1"), expire(&[2])],
                close(2, 1),
                fenced,
            ),
            (
                "closing an id that was never allocated",
                opened(),
                close(9, 1),
                "there is no session 9 with epoch 1",
            ),
            (
                "closing with the wrong epoch",
                reopened(),
                close(3, 1),
                "there is no session 3 with epoch 1",
            ),
            (
                "closing with epoch 0",
                vec![open_session("q1"), close(2, 1)],
                close(2, 0),
                "there is no session 2 with epoch 0",
            ),
            (
                "unknown leases are skipped",
                reopened(),
                expire(&[2, 3, 3, 99]),
                "LeasesExpired { count: 1 }",
            ),
        ]);
    }

    #[test]
    fn worker_description_is_validated() {
        let long = "x".repeat(256);
        check_cases(vec![
            (
                "no name",
                vec![],
                open_with(|o| o.worker.name.clear()),
                "the parameter worker.name is empty",
            ),
            (
                "a long name",
                vec![],
                open_with(|o| o.worker.name.clone_from(&long)),
                "the parameter worker.name is longer than 255 bytes",
            ),
            (
                "a space in the zone",
                vec![],
                open_with(|o| o.worker.zone = "zone a".into()),
                "the parameter worker.zone may contain only visible ASCII characters, no spaces",
            ),
            (
                "a control character in the resource group",
                vec![],
                open_with(|o| o.worker.resource_group = "a\n".into()),
                "the parameter worker.resource_group may contain only visible ASCII characters, no spaces",
            ),
            (
                "no address",
                vec![],
                open_with(|o| o.worker.address.clear()),
                "the parameter worker.address is not host:port",
            ),
            (
                "too many capacities",
                vec![],
                open_with(|o| {
                    o.worker.capacity = (0..65).map(|n| (n.to_string(), 1)).collect();
                }),
                "the parameter worker.capacity has more than 64 entries",
            ),
            (
                "a capacity without a unit",
                vec![],
                open_with(|o| o.worker.capacity = [(String::new(), 1)].into()),
                "the parameter worker.capacity is empty",
            ),
            (
                "a TTL that is too short",
                vec![],
                open_with(|o| o.ttl_ms = 999),
                "the parameter ttl_ms must be from 1000 to 86400000",
            ),
            (
                "a TTL that is too long",
                vec![],
                open_with(|o| o.ttl_ms = u64::MAX),
                "the parameter ttl_ms must be from 1000 to 86400000",
            ),
        ]);
    }

    #[test]
    fn sessions_and_leases_can_be_listed() {
        let mut state = TestState::new();
        for name in ["q2", "q1"] {
            assert!(state.apply(&open_session(name)).is_ok());
        }
        let proxy = open_with(|open| (open.worker.kind, open.ttl_ms) = (WorkerKind::Proxy, 5_000));
        assert!(state.apply(&proxy).is_ok());
        let image = state.image();
        let names = |kind| {
            let page = image
                .list_sessions(kind, &PageRequest::default())
                .expect("a page");
            page.items
                .into_iter()
                .map(|session| session.worker.name)
                .collect::<Vec<_>>()
        };
        assert_eq!(names(None), ["q1", "q1", "q2"]);
        assert_eq!(names(Some(WorkerKind::QueryNode)), ["q1", "q2"]);
        assert_eq!(names(Some(WorkerKind::DataNode)), [""; 0]);
        let ttls: Vec<_> = image.leases().map(|lease| (lease.id.0, lease.ttl_ms)).collect();
        assert_eq!(ttls, [(2, 10_000), (3, 10_000), (4, 5_000)]);
        assert!(image.session_is_live(LeaseId(3), Epoch(2)));
        assert!(!image.session_is_live(LeaseId(3), Epoch(1)));
        assert!(!image.session_is_live(LeaseId(9), Epoch(2)));
    }
}
