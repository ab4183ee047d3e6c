//! Pins the stored bytes of the commands and rows that tell sick workers from bad work.

use prost::Message;
use quorate_format::v1::work_command::Command;
use quorate_format::v1::*;

use super::hex;

fn assert_bytes(message: &impl Message, want: &str) {
    assert_eq!(hex(&message.encode_to_vec()), want);
}

#[test]
fn commands_and_their_result() {
    let time_out = TimeOutWork {
        worker_id: 1,
        advanced_at_ms: 2,
        items: vec![Work::default()],
    };
    for (command, want) in [
        (Command::CancelMoves(AssignWork::default()), "3a00"),
        (Command::TimeOut(time_out), "4206080110021a00"),
        (Command::Retry(RetryWork { collection_id: 1 }), "4a020801"),
        (
            Command::RetryBuilds(RetryBuilds {
                items: vec![Work::default()],
            }),
            "52020a00",
        ),
    ] {
        assert_bytes(
            &WorkCommand {
                command: Some(command),
            },
            want,
        );
    }
    let reply = Some(work_reply::Reply::Retried(WorkCounted { done: 2, left: 1 }));
    assert_bytes(&WorkReply { reply }, "320408021001");
}

#[test]
fn the_wait_for_a_purge() {
    let command = Some(data_command::Command::AwaitPurge(AwaitPurge { elapsed_ms: 1 }));
    assert_bytes(&DataCommand { command }, "52020801");
    assert_bytes(
        &PurgeWaitRow {
            since_ms: 1,
            elapsed_ms: 2,
        },
        "08011002",
    );
}

#[test]
fn rows() {
    let failure = WorkFailure {
        worker: "w".into(),
        fault: 2,
        first_at_ms: 3,
        last_at_ms: 4,
        alone: false,
    };
    let work = WorkRow {
        failed_on: vec![failure],
        failing_since_ms: 13,
        interruptions: 14,
        attempts: 15,
        previous: 16,
        revoked: true,
        ..WorkRow::default()
    };
    assert_bytes(&work, "62090a0177100218032004680d700e780f800110880101");
    let progress = Some(WorkerProgress {
        pending: 1,
        busy_since_ms: 2,
        advanced_at_ms: 3,
        slowest_ms: 4,
        channel_success_at_ms: 5,
        segment_success_at_ms: 6,
        ..Default::default()
    });
    assert_bytes(
        &WorkerRow {
            progress,
            ..WorkerRow::default()
        },
        "2a0c080110021803200428053006",
    );
    let faults = WorkerFaultsRow {
        items: vec![Work::default()],
        fault: 2,
        why: "w".into(),
        rounds: 4,
        since_ms: 5,
        failed_at_ms: 6,
        suspected_at_ms: 7,
        sick: true,
        ..Default::default()
    };
    assert_bytes(&faults, "0a0010021a017720042805300638074001");
}

#[test]
fn lasting_runs_and_policies() {
    use quorate_format::v1;
    let retry = Some(v1::WorkRetry {
        at_ms: 1,
        wait_ms: 2,
        proof_ms: 3,
        review_at_ms: 4,
        timeouts: 5,
        longest_ms: 6,
        shortest_ms: 7,
        stay_ms: 8,
        batch_max: 9,
    });
    assert_bytes(
        &WorkRow {
            in_transit: true,
            retry,
            ..Default::default()
        },
        "9001019a0112080110021803200428053006380740084809",
    );
    let crash = Some(v1::WorkerCrash {
        name: "w".into(),
        epoch: 2,
        opened_at_ms: 3,
        at_ms: 4,
        involved: 5,
        most: 6,
        suspects: 7,
        has_culprit: true,
        witness_ms: 10,
        ..Default::default()
    });
    assert_bytes(
        &WorkerRow {
            crash,
            ..Default::default()
        },
        "32130a01771002180320042805300638074001500a",
    );
    assert_bytes(
        &v1::DrainedProcessRow {
            process: 1,
            ended_at_ms: 2,
        },
        "08011002",
    );
    let command = Some(v1::work_command::Command::Review(true));
    assert_bytes(&v1::WorkCommand { command }, "5801");
    let change = Some(v1::pool_command::Change::SetPolicy(v1::PolicySettings {
        load_deadline_ms: Some(0),
        move_budget_percent: Some(2),
        max_items_per_worker: Some(3),
        restart_grace_ms: Some(4),
        standbys: Some(5),
        ..Default::default()
    }));
    assert_bytes(
        &v1::PoolCommand {
            pool: String::new(),
            change,
        },
        "620a08001002180320042805",
    );
}

#[test]
fn copies() {
    let work = WorkRow {
        copies: vec![WorkCopy {
            worker: 1,
            id: 2,
            ordered_at_ms: 3,
            ready: true,
        }],
        copy_failures: Some(CopyFailures {
            count: 1,
            retry_at_ms: 2,
            workers: vec![3],
            ..Default::default()
        }),
        promoted: 4,
        ..Default::default()
    };
    assert_bytes(&work, "a201080801100218032001aa0107080110021a0103b00104");
    let worker = WorkerRow {
        copies: 1,
        preparing: 2,
        prepared_at_ms: 3,
        disconnected: true,
        ..Default::default()
    };
    assert_bytes(&worker, "3801400248035001");
    let fenced = WorkerRow {
        fenced_lease_id: 2,
        ..Default::default()
    };
    assert_bytes(&fenced, "5802");
    let changes = vec![CopyChange {
        work: Some(Work::default()),
        worker: 2,
        action: 3,
    }];
    for (command, want) in [
        (
            Some(Command::ChangeCopies(ChangeCopies { changes })),
            "62080a060a0010021803",
        ),
        (Some(Command::Promote(AssignWork::default())), "6a00"),
        (Some(Command::Reconnect(1)), "7001"),
    ] {
        assert_bytes(&WorkCommand { command }, want);
    }
}

#[test]
fn crash_counts_and_prepared_updates() {
    let loads = Some(LoadCrashes {
        count: 1,
        together: 2,
        others_loaded: true,
        alone: 4,
        alone_on: "w".into(),
    });
    let work = WorkRow {
        crashes: Some(WorkCrashes {
            count: 1,
            since_ms: 2,
            last_at_ms: 3,
            has_spread: true,
            loads,
            has_verdict: true,
        }),
        outdated: true,
        ..Default::default()
    };
    assert_bytes(
        &work,
        "c2011708011002180320012a0b08011002180120042a01773001c80101",
    );
    let crash = WorkerCrash {
        ttl_ms: 1,
        loading: 2,
        loading_apart: 3,
        progress: Some(WorkerProgress::default()),
        ..Default::default()
    };
    assert_bytes(&crash, "5801600268037200");
    let copies = CopyFailures {
        crashes: 1,
        why: "w".into(),
        ..Default::default()
    };
    assert_bytes(&copies, "20012a0177");
    let faults = WorkerFaultsRow {
        had_worked: true,
        ..Default::default()
    };
    assert_bytes(&faults, "7801");
    let policy = PolicySettings {
        set_aside_after_crashes: Some(2),
        prepared_updates: Some(false),
        ..Default::default()
    };
    assert_bytes(&policy, "30023800");
    let verdict = SetAsideItem {
        work: Some(Work::default()),
        crashes: 2,
        retry_at_ms: 3,
    };
    let items = vec![Work::default()];
    for (command, want) in [
        (Some(Command::SetAside(verdict)), "7a060a0010021803"),
        (Some(Command::ForgetCopyCrashes(Work::default())), "820100"),
        (Some(Command::GiveWay(AssignWork::default())), "8a0100"),
        (
            Some(Command::RestartOutdated(RestartOutdated { items })),
            "9201020a00",
        ),
    ] {
        assert_bytes(&WorkCommand { command }, want);
    }
}
