//! Tests clients of `quorate proxy` while the proxy's backend is cut off from its peers, the proxy, or both.

#[path = "../cluster/proxy/process.rs"]
mod process;
#[path = "../cluster/proxy/traffic.rs"]
mod traffic;

use quorate_testkit::netns::Location::{self, Host};
use quorate_types::NodeId;

use crate::Test;
use crate::support::{lan_config, with_cluster};
use process::Proxy;
use traffic::Traffic;

pub(crate) const TESTS: &[Test] = &[(
    "no_call_through_a_proxy_fails_while_its_replica_is_cut_off",
    cut_off,
)];

fn cut_off() {
    with_cluster(lan_config(), async |cluster| {
        let proxy = Proxy::start(&cluster.seeds()).await;
        let traffic = Traffic::start(&proxy).await;
        for (from_peers, from_clients) in [(true, false), (false, true), (true, true), (true, false)] {
            let node = proxy.current_replica_id().await;
            let host = cluster.host(NodeId(node));
            if from_peers {
                cluster.network().isolate(host).unwrap();
            }
            if from_clients {
                cluster.network().cut(Location::Test, Host(host)).unwrap();
            }
            proxy.wait_for_switch_from(node).await;
            traffic.progress().await;
            cluster.network().heal().unwrap();
            cluster.leader().await;
            traffic.progress().await;
        }
        traffic.check(&proxy).await;
    });
}
