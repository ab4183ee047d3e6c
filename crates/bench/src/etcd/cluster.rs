//! An etcd cluster as a system under test.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use quorate_api::etcdserverpb::{DeleteRangeRequest, MoveLeaderRequest, RangeRequest};
use rustix::process::Signal;

use super::client::{Client, PutWriter, key};
use super::endpoint::{Endpoint, member_id, wait_for_stable_leader};
use super::members::{EtcdMember, EtcdMembers};
use super::timing::EtcdTiming;
use crate::checker::{Anomalies, check_versions};
use crate::error::BenchError;
use crate::fault::LeaderFault;
use crate::open_loop::WriteTarget;
use crate::record::WriteRecords;
use crate::system::{Leadership, SystemUnderTest};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const KEYS_PER_PAGE: i64 = 10_000;

pub(crate) struct EtcdCluster {
    timing: EtcdTiming,
    members: EtcdMembers,
    /// Connections for status requests and checks, separate from the measured client's.
    control_endpoints: Arc<[Endpoint]>,
    client: Arc<Client>,
    rounds_started: AtomicU64,
    round_prefix: Mutex<String>,
}

impl EtcdCluster {
    /// Starts the members and waits until all of them follow one leader and have caught up with it.
    pub(crate) async fn start(
        program: &Path,
        timing: EtcdTiming,
        members: usize,
        directory: &Path,
    ) -> Result<Self, BenchError> {
        let members = EtcdMembers::new(program, timing, members, directory)?;
        let control_endpoints = Endpoint::connect_all(members.addresses())?;
        let measured = Endpoint::connect_all(members.addresses())?;
        for member in members.all() {
            member.start()?;
        }
        let client = Arc::new(Client::new(measured));
        let cluster = Self {
            timing,
            members,
            control_endpoints,
            client,
            rounds_started: AtomicU64::new(0),
            round_prefix: Mutex::new(String::new()),
        };
        cluster.poll_until_stable(START_TIMEOUT).await?;
        Ok(cluster)
    }

    async fn poll_until_stable(&self, max_wait: Duration) -> Result<Leadership, BenchError> {
        wait_for_stable_leader(self.timing.name(), &self.control_endpoints, max_wait).await
    }

    async fn transfer(&self, leader: usize) -> Result<(), BenchError> {
        let failed = BenchError::etcd("transfer leadership");
        let next = self.endpoint((leader + 1) % self.members.all().len())?;
        let target_id = member_id(&next.status().await.map_err(failed)?);
        let mut leader = self.endpoint(leader)?.maintenance();
        leader
            .move_leader(MoveLeaderRequest { target_id })
            .await
            .map_err(failed)?;
        Ok(())
    }

    fn endpoint(&self, member: usize) -> Result<&Endpoint, BenchError> {
        self.control_endpoints
            .get(member)
            .ok_or_else(|| BenchError::Internal(format!("there is no etcd member {member}")))
    }

    fn round_prefix(&self) -> MutexGuard<'_, String> {
        self.round_prefix.lock()
    }

    async fn check_round(&self, records: &WriteRecords) -> Result<Anomalies, BenchError> {
        let prefix = self.round_prefix().clone();
        let failed = BenchError::etcd("check the round");
        let leader = self.poll_until_stable(START_TIMEOUT).await?.leader;
        let mut kv = self.endpoint(leader)?.kv();
        // The prefix ends with `/`, and `0` is the next byte.
        let range_end = format!("{}0", prefix.trim_end_matches('/'));
        let mut request = RangeRequest {
            key: prefix.clone().into(),
            range_end: range_end.into(),
            limit: KEYS_PER_PAGE,
            keys_only: true,
            ..RangeRequest::default()
        };
        let mut versions = BTreeMap::new();
        loop {
            let page = kv.range(request.clone()).await.map_err(failed)?.into_inner();
            versions.extend(page.kvs.iter().map(|kv| (kv.key.to_vec(), kv.version)));
            match page.kvs.last() {
                Some(last) if page.more => request.key = [&last.key[..], &[0]].concat().into(),
                _ => break,
            }
        }
        let acked: Vec<Vec<u8>> = records
            .acked()
            .map(|(sequence, _)| key(&prefix, sequence))
            .collect();
        let anomalies = check_versions(acked.iter().map(Vec::as_slice), &versions);
        let request = DeleteRangeRequest {
            key: prefix.into(),
            range_end: request.range_end,
            prev_kv: false,
        };
        kv.delete_range(request).await.map_err(failed)?;
        Ok(anomalies)
    }
}

impl SystemUnderTest for EtcdCluster {
    fn name(&self) -> &str {
        self.timing.name()
    }

    fn wait_until_stable(&self, max_wait: Duration) -> BoxFuture<'_, Result<Leadership, BenchError>> {
        self.poll_until_stable(max_wait).boxed()
    }

    fn start_round(&self) -> BoxFuture<'_, Result<Arc<dyn WriteTarget>, BenchError>> {
        let round = self.rounds_started.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("round/{round:08}/");
        self.round_prefix().clone_from(&prefix);
        let puts: Arc<dyn WriteTarget> = Arc::new(PutWriter {
            prefix,
            client: Arc::clone(&self.client),
        });
        futures_util::future::ready(Ok(puts)).boxed()
    }

    fn inject(&self, fault: LeaderFault, leader: usize) -> BoxFuture<'_, Result<(), BenchError>> {
        async move {
            match fault {
                LeaderFault::Sigkill => self.members.get(leader)?.signal(Signal::KILL),
                LeaderFault::Sigterm => self.members.get(leader)?.signal(Signal::TERM),
                LeaderFault::Sigstop => self.members.get(leader)?.signal(Signal::STOP),
                LeaderFault::Transfer => self.transfer(leader).await,
                LeaderFault::None => Ok(()),
            }
        }
        .boxed()
    }

    fn wait_for_exit(&self, fault: LeaderFault, leader: usize) -> BoxFuture<'_, Result<(), BenchError>> {
        async move {
            match fault {
                LeaderFault::Sigkill | LeaderFault::Sigterm => {
                    self.members.get(leader)?.wait_for_exit().await
                }
                LeaderFault::Sigstop | LeaderFault::Transfer | LeaderFault::None => Ok(()),
            }
        }
        .boxed()
    }

    fn failover_phases(
        &self,
        _leadership: Leadership,
    ) -> BoxFuture<'_, Result<Vec<(String, u64)>, BenchError>> {
        futures_util::future::ready(Ok(Vec::new())).boxed()
    }

    fn restore(&self, fault: LeaderFault, leader: usize) -> Result<(), BenchError> {
        match fault {
            LeaderFault::Sigkill | LeaderFault::Sigterm => self.members.get(leader)?.start(),
            LeaderFault::Sigstop => self.members.get(leader)?.signal(Signal::CONT),
            LeaderFault::Transfer | LeaderFault::None => Ok(()),
        }
    }

    fn check<'a>(&'a self, records: &'a WriteRecords) -> BoxFuture<'a, Result<Anomalies, BenchError>> {
        self.check_round(records).boxed()
    }

    fn pid(&self, member: usize) -> Option<u32> {
        self.members.get(member).ok().and_then(EtcdMember::pid)
    }

    fn stop(self: Box<Self>) -> BoxFuture<'static, ()> {
        async move { self.members.stop().await }.boxed()
    }
}
