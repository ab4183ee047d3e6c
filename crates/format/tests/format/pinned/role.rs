//! Pins the stored bytes of elected roles, for which the hosts of an active/standby service compete.

use quorate_format::v1::answer::Outcome;
use quorate_format::v1::entry::Command;
use quorate_format::v1::*;

use super::{cached_result, entry, pin};

#[test]
fn commands_and_their_result() {
    let heartbeat = RoleHeartbeat {
        role: "r".into(),
        candidate: "i".into(),
        name: "n".into(),
        priority: 4,
        ttl_ms: 5,
        preempt_after_ms: Some(0),
        eligible: true,
        sequence: 8,
        released: 9, // The fencing token that the candidate has given up.
        resign: true,
        cluster: "c".into(),
        uptime_ms: 12,
        wall_ms: 0,
    };
    pin(
        &entry(Command::RoleHeartbeat(heartbeat)),
        "0108e8071001ea021c0a01721201691a016e20042805300038014008480950015a0163600c",
    );
    let transfer = TransferRole {
        role: "r".into(),
        token: 2,
        to: "n".into(),
        revoke: true,
    };
    pin(
        &entry(Command::TransferRole(transfer)),
        "0108e8071001f2020a0a017210021a016e2001",
    );
    let expiry = ExpireRoleCandidate {
        role: "r".into(),
        candidate: "i".into(),
        sequence: 3,
    };
    pin(
        &entry(Command::ExpireRoleCandidate(expiry)),
        "0108e8071001fa02080a01721201691803",
    );
    let status = RoleStatus {
        token: 7,
        holds: true, // The sender of the heartbeat holds the role.
        stop_requested: true,
        revoked: true,
    };
    pin(&cached_result(Outcome::Role(status)), "01da02080807100118012001");
}

#[test]
fn role_records() {
    let role = RoleRow {
        candidates: vec![RoleCandidate {
            id: "i".into(),
            name: "n".into(),
            priority: 3,
            ttl_ms: 4,
            preempt_after_ms: Some(5),
            eligible_since_ms: Some(6),
            sequence: 7,
        }],
        holder: Some(RoleHolder {
            candidate: "i".into(),
            token: 2,
            since_ms: 3,
            stop_requested: true,
            revoked: true,
        }),
        successor: "s".into(),
        contested_since_ms: Some(4),
    };
    pin(
        &role,
        "010a100a016912016e18032004280530063807120b0a016910021803200128011a01732004",
    );
    let counters = RoleCountersRow {
        last_token: 1,
        holder_changes: 2,
        cluster: "c".into(),
    };
    pin(&counters, "01080110021a0163");
}
