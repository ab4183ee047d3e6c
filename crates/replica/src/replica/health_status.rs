//! The warnings and gauges about degraded replicas and slow links.

use quorate_types::NodeId;

use super::components::Components;
use crate::base::metrics::Gauge;
use crate::consensus::health::verdict::{Cause, Verdict};

pub(super) fn warnings(components: &Components) -> Vec<String> {
    let consensus = &components.consensus;
    let findings = consensus.health.findings();
    let name = |node: &NodeId| match consensus.member(*node) {
        Some(member) => format!("{} (node {node})", member.name),
        None => format!("node {node}"),
    };
    let degraded = findings.degraded.iter().map(|(node, verdict)| {
        let stays = match findings.kept_leader == Some(*node) {
            true => ". It stays the leader for now, because replacing the previous one did not help",
            false => "",
        };
        let (symptom, remedy) = (symptom(verdict), remedy(verdict.cause));
        format!("{} is degraded: {symptom}{stays}; {remedy}", name(node))
    });
    let slow_links = findings.slow_links.iter().map(|(node, verdict)| {
        let (peer, symptom) = (name(node), symptom(verdict));
        format!("the link to {peer} is slow: {symptom}; check that path for packet loss, its MTU and its bandwidth")
    });
    degraded.chain(slow_links).collect()
}

fn symptom(verdict: &Verdict) -> String {
    let (delay, others) = (verdict.delay.as_millis(), verdict.others.as_millis());
    let what = match verdict.cause {
        Cause::Disk => format!("writes wait {delay} ms for its disk"),
        Cause::Links => format!("its probes are {delay} ms late"),
    };
    format!("{what}, while a majority without it waits at most {others} ms")
}

fn remedy(cause: Cause) -> &'static str {
    match cause {
        Cause::Disk => "check its disk",
        Cause::Links => "check its host for packet loss, a wrong MTU, a slow link or a lack of CPU",
    }
}

pub(super) fn gauges(components: &Components) -> [Gauge; 3] {
    let consensus = &components.consensus;
    let (findings, report) = (consensus.health.findings(), consensus.health.own_report());
    let label = |node: &NodeId| format!("node=\"{node}\"");
    let members = consensus.latest_members().members;
    let nodes = members.iter().map(|(member, _)| &member.node);
    let is_degraded = |node: &NodeId| f64::from(u8::from(findings.degraded.contains_key(node)));
    let links = report.links.iter();
    [
        Gauge {
            name: "member_degraded",
            help: "1 if this replica finds the member far slower than a majority without it, otherwise 0",
            values: nodes.map(|node| (label(node), is_degraded(node))).collect(),
        },
        Gauge {
            name: "peer_probe_delay_seconds",
            help: "Lasting delay of the probes on the connection that carries entries, beyond the fastest round trip",
            values: links
                .map(|(node, delay)| (label(node), delay.lasting.as_secs_f64()))
                .collect(),
        },
        Gauge::single(
            "log_write_delay_seconds",
            "Lasting age of the oldest log write that is not synced",
            report.disk.lasting.as_secs_f64(),
        ),
    ]
}
