//! Tests clients of `quorate proxy` while the proxy's backend is cut off from its peers, the proxy, or both.

#[path = "../cluster/proxy/process.rs"]
mod process;
#[path = "../cluster/proxy/traffic.rs"]
mod traffic;

use quorate_testkit::netns::Location::{self, Host};
use quorate_types::NodeId;

use crate::Test;
use crate::support::{on_group, plan};
use process::Proxy;
use traffic::Traffic;

pub(crate) const TESTS: &[Test] = &[(
    "no_call_through_a_proxy_fails_while_its_replica_is_cut_off",
    cut_off,
)];

fn cut_off() {
    on_group(plan(), async |group| {
        let proxy = Proxy::start(&group.seeds()).await;
        let traffic = Traffic::start(&proxy).await;
        for (from_peers, from_clients) in [(true, false), (false, true), (true, true), (true, false)] {
            // Node ids start at 1, so this returns the current backend of the proxy.
            let node = proxy.replica_other_than(0).await;
            let host = group.host(NodeId(node));
            if from_peers {
                group.network().isolate(host).unwrap();
            }
            if from_clients {
                group.network().cut(Location::Test, Host(host)).unwrap();
            }
            proxy.replica_other_than(node).await;
            traffic.progress().await;
            group.network().heal().unwrap();
            group.leader().await;
            traffic.progress().await;
        }
        traffic.check(&proxy).await;
    });
}
