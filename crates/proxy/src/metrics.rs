//! The proxy's Prometheus metrics, served at `/metrics`.

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) ready: Gauge,
    pub(crate) replica: Gauge,
    pub(crate) switches: Family<[(&'static str, &'static str); 1], Counter>,
    pub(crate) connections: Gauge,
    pub(crate) program_suspended: Gauge,
    pub(crate) program_has_standby: Gauge,
    pub(crate) requests: Counter,
    pub(crate) rejected: Counter,
    pub(crate) failed_dials: Counter,
    pub(crate) stalled_connections: Counter,
    pub(crate) cluster_changes: Counter,
    pub(crate) retries: Counter,
    pub(crate) unknown_outcomes: Counter,
    pub(crate) resumed_streams: Counter,
}

impl Metrics {
    /// The page, in the OpenMetrics text format.
    pub(crate) fn text(&self) -> String {
        let mut registry = Registry::with_prefix("quorate_proxy");
        for (name, help, gauge) in [
            ("ready", "1 while a replica serves the proxy", &self.ready),
            ("replica", "Node id of the replica in use, or 0", &self.replica),
            ("connections", "Open client connections", &self.connections),
            (
                "program_suspended",
                "1 while the fenced program is suspended",
                &self.program_suspended,
            ),
            (
                "program_has_standby",
                "1 while the leader knows a standby for the fenced program",
                &self.program_has_standby,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            ("requests", "Calls and streams of clients", &self.requests),
            (
                "rejected",
                "Calls rejected because too many were open",
                &self.rejected,
            ),
            (
                "failed_dials",
                "Failed attempts to connect a client to the replica in use",
                &self.failed_dials,
            ),
            (
                "stalled_connections",
                "Connections to a replica that were replaced because they stalled",
                &self.stalled_connections,
            ),
            (
                "cluster_changes",
                "Changes of the cluster id",
                &self.cluster_changes,
            ),
            ("retries", "Calls sent again", &self.retries),
            (
                "unknown_outcomes",
                "Failed writes that may have been applied",
                &self.unknown_outcomes,
            ),
            (
                "resumed_streams",
                "Streams opened again at a replica",
                &self.resumed_streams,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register("switches", "Changes of the replica in use", self.switches.clone());
        let mut text = String::new();
        encode(&mut text, &registry).expect("writing to a string succeeds");
        text
    }
}
