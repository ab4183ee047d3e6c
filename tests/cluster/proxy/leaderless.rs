//! A call that requires a leader gets the same result from a replica and from the proxy.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{RangeRequest, StatusRequest};
use tonic::Status;
use tonic::transport::Channel;

use super::process::Proxy;
use super::{get, put, range, with_headers};
use crate::damage::wait_for_http;
use crate::support::{TestCluster, WAIT, channel, kill};

const HAS_LEADER: &[(&str, &str)] = &[("hasleader", "true")];
const NO_LEADER: &str = "etcdserver: no leader";

async fn read_locally(channel: &Channel, headers: &[(&'static str, &str)]) -> Result<(), Status> {
    let request = RangeRequest {
        serializable: true,
        ..range("key")
    };
    let mut kv = KvClient::new(channel.clone());
    kv.range(with_headers(request, headers)).await.map(drop)
}

async fn write(channel: &Channel, key: &str) -> Result<(), Status> {
    let mut kv = KvClient::new(channel.clone());
    kv.put(with_headers(put(key), HAS_LEADER)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_does_not_fail_calls_that_require_a_leader() {
    let cluster = TestCluster::start(3).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let follower = channel(&cluster.followers().await[0].client_address());
    // A frozen leader is replaced only after a timeout, so the calls arrive during the failover.
    cluster.leader().await.pause().unwrap();
    let calls = async |channel: Channel| {
        tokio::try_join!(read_locally(&channel, HAS_LEADER), write(&channel, "key"))?;
        read_locally(&channel, HAS_LEADER).await
    };
    tokio::try_join!(calls(follower), calls(proxy.channel())).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_no_leader_is_reported_and_calls_that_require_one_fail() {
    let cluster = TestCluster::start(3).await;
    for leader_survives in [true, false] {
        let (leader, followers) = (cluster.leader().await, cluster.followers().await);
        let (survivor, others) = if leader_survives {
            (leader, [followers[0], followers[1]])
        } else {
            (followers[0], [leader, followers[1]])
        };
        let proxy = Proxy::start(&cluster.seeds()).await;
        let addresses = [survivor.client_address(), proxy.address.clone()];
        for process in others {
            process.pause().unwrap();
        }

        wait_for_http(survivor, "/metrics", "\netcd_server_has_leader 0").await;
        wait_for_http(survivor, "/metrics", "\netcd_server_is_leader 0").await;
        let mut maintenance = MaintenanceClient::new(channel(&addresses[0]));
        let status = maintenance.status(StatusRequest {}).await.unwrap().into_inner();
        assert_eq!((status.leader, status.errors), (0, vec![NO_LEADER.to_owned()]));
        let status = maintenance.status(with_headers(StatusRequest {}, HAS_LEADER));
        assert_eq!(status.await.unwrap_err().message(), NO_LEADER);

        for process in others {
            kill(process).await;
        }
        proxy.wait_for_readiness(false).await;
        // The replica follows each call with a GOAWAY, and tonic does not resend a call that meets one. So each
        // call gets a connection of its own.
        for address in &addresses {
            let read = read_locally(&channel(address), HAS_LEADER).await;
            assert_eq!(read.unwrap_err().message(), NO_LEADER);
            let written = write(&channel(address), "rejected").await;
            assert_eq!(written.unwrap_err().message(), NO_LEADER);
            read_locally(&channel(address), &[]).await.unwrap();
        }

        for process in others {
            process.start().unwrap();
        }
        for address in &addresses {
            WAIT.until("a leader", async || {
                read_locally(&channel(address), HAS_LEADER).await.is_ok()
            })
            .await;
            assert_eq!(get(&channel(address), "rejected").await, None);
        }
    }
}
