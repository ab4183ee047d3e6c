//! A program that competes for a role as a Milvus coordinator does, and a handle to one under its proxy.

use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate_api::v3lockpb::LockRequest;
use quorate_api::v3lockpb::lock_client::LockClient;
use rustix::process::Pid;
use tokio::time::sleep;
use tonic::transport::Channel;

use super::process::{Proxy, channel, free_address};
use super::{get, put, range, receive, watch};
use crate::support::{QUORATE_BIN, WAIT};

pub(super) const FENCE_TTL: Duration = Duration::from_secs(3);
/// It is longer than any test waits, so a takeover proves that the lease ended early.
pub(super) const TTL_S: i64 = 600;
const SETTINGS_VAR: &str = "QUORATE_TEST_CANDIDATE";

/// `tests/full` skips this test by its name.
#[tokio::test]
#[ignore = "other tests start it as a process"]
async fn keeps_a_lease_until_it_is_killed() {
    let settings = std::env::var(SETTINGS_VAR).unwrap();
    let [address, role, waits_by, ttl] = settings.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{settings}");
    };
    let channel = channel(address);
    let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
    let granted = leases
        .lease_grant(LeaseGrantRequest {
            id: 0,
            ttl: ttl.parse().unwrap(),
        })
        .await;
    let lease = granted.unwrap().into_inner().id;
    let renewals = futures_util::stream::unfold(Duration::ZERO, move |delay| async move {
        sleep(delay).await;
        Some((LeaseKeepAliveRequest { id: lease }, Duration::from_millis(500)))
    });
    let mut renewed = leases.lease_keep_alive(renewals).await.unwrap().into_inner();
    receive(&mut renewed).await;
    // The program ignores the end of its lease, so that only the fence can stop it.
    tokio::spawn(async move { while let Ok(Some(_)) = renewed.message().await {} });
    let own = |key: &str| PutRequest {
        lease,
        value: std::process::id().to_string().into(),
        ..put(key)
    };
    kv.put(own(&format!("{role}-{address}"))).await.unwrap();
    if waits_by == "lock" {
        let name = format!("lock/{role}").into();
        LockClient::new(channel.clone())
            .lock(LockRequest { name, lease })
            .await
            .unwrap();
    }
    let claim = TxnRequest {
        compare: vec![Compare {
            key: role.to_owned().into(),
            ..Compare::default()
        }],
        success: vec![RequestOp {
            request: Some(Op::RequestPut(own(role))),
        }],
        failure: Vec::new(),
    };
    // Like Milvus, the winner keeps watching its own key.
    let mut events = match waits_by {
        "watch" => Some(watch(channel.clone(), role, &[]).await),
        _ => None,
    };
    loop {
        let is_taken = match waits_by {
            "get" => get(&channel, role).await.is_some(),
            "range" => {
                let request = RangeRequest {
                    range_end: format!("{role}!").into(),
                    ..range(role)
                };
                kv.range(request).await.unwrap().into_inner().count > 0
            }
            _ => false,
        };
        if !is_taken && kv.txn(claim.clone()).await.unwrap().into_inner().succeeded {
            std::future::pending::<()>().await;
        }
        match &mut events {
            Some(events) => drop(events.message().await.unwrap()),
            None => sleep(Duration::from_millis(100)).await,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Options<'a> {
    pub(super) role: &'a str,
    /// `watch`, `txn`, `get`, `range` or `lock`.
    pub(super) waits_by: &'a str,
    pub(super) ttl_s: i64,
    pub(super) standby_for: Option<&'a str>,
    pub(super) is_fenced: bool,
    pub(super) binary: &'a str,
}

pub(super) const FENCED: Options = Options {
    role: "active",
    waits_by: "watch",
    ttl_s: TTL_S,
    standby_for: None,
    is_fenced: true,
    binary: QUORATE_BIN,
};

pub(super) struct Candidate {
    pub(super) proxy: Proxy,
    pub(super) program: Pid,
    pub(super) lease: i64,
    role: String,
    direct: Channel,
}

impl Candidate {
    /// The program also has a child in a session of its own.
    pub(super) async fn start(seeds: &[String], options: Options<'_>) -> Self {
        let Options {
            role,
            waits_by,
            ttl_s,
            ..
        } = options;
        let (address, test_program) = (free_address(), std::env::current_exe().unwrap());
        let script = format!(
            r#"setsid sleep 600 & {SETTINGS_VAR}="{address} {role} {waits_by} {ttl_s}" exec "$0" --exact "$1" --ignored --nocapture"#
        );
        let flag = format!("--fence-ttl={FENCE_TTL:?}");
        let test = "proxy::candidate::keeps_a_lease_until_it_is_killed";
        let declaration = options.standby_for.map(|keys| format!("--standby-for={keys}"));
        let mut arguments = vec![
            flag.as_str(),
            "--",
            "sh",
            "-c",
            &script,
            test_program.to_str().unwrap(),
            test,
        ];
        arguments.splice(1..1, declaration.as_deref());
        let (direct, session) = (channel(&seeds[0]), format!("{role}-{address}"));
        let proxy = Proxy::spawn_binary(
            options.binary,
            address,
            seeds,
            &arguments[usize::from(!options.is_fenced)..],
        );
        WAIT.until("the session's key", async || {
            get(&direct, &session).await.is_some()
        })
        .await;
        WAIT.until("the role's key", async || get(&direct, role).await.is_some())
            .await;
        let key = get(&direct, &session).await.unwrap();
        Self {
            proxy,
            program: Pid::from_raw(str::from_utf8(&key.value).unwrap().parse().unwrap()).unwrap(),
            lease: key.lease,
            role: role.to_owned(),
            direct,
        }
    }

    pub(super) async fn is_active(&self) -> bool {
        get(&self.direct, &self.role)
            .await
            .is_some_and(|key| key.lease == self.lease)
    }

    /// The process that runs the program, and stops it if the proxy fails.
    pub(super) fn watchdog(&self) -> Pid {
        only_child(self.proxy.pid())
    }

    pub(super) fn can_run(&self) -> bool {
        can_run(self.program)
    }
}

pub(super) fn only_child(parent: Pid) -> Pid {
    let parent = parent.as_raw_pid();
    let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
    Pid::from_raw(children.unwrap().trim().parse().unwrap()).unwrap()
}

/// Whether the process is neither dead nor stopped.
pub(super) fn can_run(pid: Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid()));
    stat.is_ok_and(|stat| !stat.contains(") Z ") && !stat.contains(") T "))
}
