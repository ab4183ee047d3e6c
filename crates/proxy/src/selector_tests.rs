//! Tests of when the proxy switches replicas. `FAST` and `FROZEN` are probe latencies: 1 ms, and no response.

use super::*;

const STEP: Duration = Duration::from_millis(20);
const FAST: Option<u64> = Some(1);
const FROZEN: Option<u64> = None;

struct Simulation {
    selector: ReplicaSelector,
    now: Instant,
    /// When the probe in flight to each replica was sent.
    sent: [Instant; 2],
}

fn target(node: u64) -> Endpoint {
    Endpoint {
        address: node.to_string(),
        socket: ([127, 0, 0, 1], 1).into(),
        generation: 0,
        node,
        is_member_address: true,
    }
}

impl Simulation {
    /// Replica 0 is in use.
    fn with(first: Endpoint, second: Endpoint) -> Self {
        let now = Instant::now();
        let mut sim = Self {
            selector: ReplicaSelector::new(now),
            now,
            sent: [now + STEP; 2],
        };
        sim.selector.on_connected(Arc::new(first));
        assert_eq!(sim.run(100, [FAST, FROZEN]), ["disconnected"]);
        sim.selector.on_connected(Arc::new(second));
        sim.sent[1] = sim.now;
        sim
    }

    fn new() -> Self {
        Self::with(target(0), target(1))
    }

    /// Simulates `ms` milliseconds with these probe latencies. Returns the reason for each switch.
    fn run(&mut self, ms: u32, latencies_ms: [Option<u64>; 2]) -> Vec<&'static str> {
        let mut reasons = Vec::new();
        for _ in 0..ms / 20 {
            self.now += STEP;
            for (node, latency_ms) in latencies_ms.into_iter().enumerate() {
                let sent = self.sent[node];
                if let Some(due) = latency_ms
                    .map(|ms| sent + Duration::from_millis(ms))
                    .filter(|due| *due <= self.now)
                {
                    self.selector
                        .on_probed(&node.to_string(), sent, due.max(self.now - STEP), true);
                    self.sent[node] = self.now;
                }
            }
            reasons.extend(self.selector.decide(self.now));
        }
        reasons
    }

    fn node(&self) -> Option<u64> {
        self.selector.target().map(|target| target.node)
    }
}

#[test]
fn the_proxy_switches_from_a_frozen_replica_after_the_detectors_timeout_and_does_not_return() {
    let mut sim = Simulation::new();
    assert!(sim.run(5_000, [FAST, FAST]).is_empty());
    assert!(sim.run(80, [FROZEN, FAST]).is_empty());
    assert_eq!(sim.run(80, [FROZEN, FAST]), ["silent"]);
    assert!(sim.run(60_000, [FAST, FAST]).is_empty());
    assert_eq!(sim.node(), Some(1));
}

#[test]
fn without_a_quorum_the_proxy_keeps_its_replica_and_reports_the_cluster_as_lost() {
    let mut sim = Simulation::new();
    sim.run(1_000, [FAST, FAST]);
    assert!(sim.run(2_000, [FROZEN, FROZEN]).is_empty());
    assert!(sim.selector.is_ready());
    assert!(sim.run(2_000, [FROZEN, FROZEN]).is_empty());
    assert!(sim.selector.is_cluster_lost());
    assert!(sim.run(100, [FAST, FAST]).is_empty());
    assert!(sim.selector.is_ready());
}

#[test]
fn a_pause_of_the_proxy_is_not_a_lost_cluster_and_does_not_hide_one() {
    let mut sim = Simulation::new();
    sim.run(1_000, [FAST, FAST]);
    sim.now += Duration::from_secs(60);
    sim.selector.on_disconnected("0");
    sim.selector.on_disconnected("1");
    sim.run(2_000, [FROZEN, FROZEN]);
    assert!(sim.selector.is_ready());
    sim.run(1_000, [FROZEN, FROZEN]);
    assert!(sim.selector.is_cluster_lost());
}

#[test]
fn the_proxy_switches_from_a_slow_replica_only_if_it_stays_slow() {
    let mut sim = Simulation::new();
    assert!(sim.run(1_000, [Some(60), FAST]).is_empty());
    assert!(sim.run(1_000, [FAST, FAST]).is_empty());
    assert!(sim.run(5_000, [Some(60), Some(60)]).is_empty());
    assert_eq!(sim.run(3_000, [Some(60), FAST]), ["slow"]);
    // The new replica may slow down under the proxy's own load. The proxy must not switch back at once.
    assert!(sim.run(20_000, [FAST, Some(60)]).is_empty());
}

#[test]
fn a_member_address_is_preferred() {
    let balancer = Endpoint {
        is_member_address: false,
        ..target(0)
    };
    assert_eq!(
        Simulation::with(balancer, target(1)).run(3_000, [FAST, FAST]),
        ["preferred"]
    );
}

#[test]
fn a_fault_causes_a_switch_only_to_a_working_replica_without_a_recent_fault() {
    let stall = |sim: &mut Simulation| {
        let target = sim.selector.target().unwrap();
        sim.selector.on_fault(&target, "stalled", None, sim.now);
        sim.selector.decide(sim.now)
    };
    let mut sim = Simulation::new();
    sim.run(2_000, [FAST, FROZEN]);
    assert_eq!(stall(&mut sim), None);
    assert!(sim.run(1_000, [FAST, FAST]).is_empty());
    assert_eq!(stall(&mut sim), Some("stalled"));
    assert_eq!(stall(&mut sim), None);
    assert!(sim.run(3_000, [FAST, FAST]).is_empty());
    assert_eq!(stall(&mut sim), Some("stalled"));
}

#[test]
fn a_congested_link_allows_a_longer_silence() {
    let mut sim = Simulation::new();
    sim.selector.set_round_trip_max("1", Duration::from_millis(600));
    assert!(sim.run(1_000, [FROZEN, Some(300)]).is_empty());
    assert_eq!(sim.run(400, [FROZEN, Some(300)]), ["silent"]);
}

#[test]
fn many_clients_get_time_to_reconnect_before_the_next_switch() {
    let mut sim = Simulation::new();
    sim.selector.set_clients(1_000);
    assert_eq!(sim.run(2_000, [FROZEN, FAST]), ["silent"]);
    assert!(sim.run(7_000, [FAST, FROZEN]).is_empty());
    assert_eq!(sim.run(4_000, [FAST, FROZEN]), ["silent"]);
}

#[test]
fn queued_dials_extend_the_settle_time_but_do_not_start_it() {
    let mut sim = Simulation::new();
    sim.selector.set_clients(1_000);
    sim.selector.on_dials_queued(sim.now);
    assert_eq!(sim.run(200, [FROZEN, FAST]), ["silent"]);
    for _ in 0..30 {
        assert!(sim.run(1_000, [FAST, Some(60)]).is_empty());
        sim.selector.on_dials_queued(sim.now);
    }
    assert!(sim.run(9_000, [FAST, Some(60)]).is_empty());
    assert_eq!(sim.run(2_000, [FAST, Some(60)]), ["slow"]);
}

/// Whichever replica is in use needs `latency_ms` for a probe. Returns the number of switches.
fn overload(sim: &mut Simulation, ms: u32, latency_ms: u64) -> usize {
    let mut step = || match sim.node() {
        Some(0) => sim.run(20, [Some(latency_ms), FAST]).len(),
        _ => sim.run(20, [FAST, Some(latency_ms)]).len(),
    };
    (0..ms / 20).map(|_| step()).sum()
}

#[test]
fn the_switches_end_if_each_replica_falls_silent_under_the_load() {
    let mut sim = Simulation::new();
    assert_eq!(overload(&mut sim, 10_000, 2_000), 3);
    assert_eq!(overload(&mut sim, 45_000, 2_000), 0);
}

#[test]
fn a_steady_replica_makes_the_next_switch_prompt_again() {
    let mut sim = Simulation::new();
    overload(&mut sim, 10_000, 2_000);
    assert!(sim.run(1_000, [FAST, FAST]).is_empty());
    assert_eq!(overload(&mut sim, 600, 2_000), 1);
}

#[test]
fn a_disconnected_replica_is_left_at_once_after_futile_switches() {
    let mut sim = Simulation::new();
    overload(&mut sim, 10_000, 2_000);
    sim.selector.on_disconnected(&sim.node().unwrap().to_string());
    assert_eq!(sim.run(60, [FAST, FAST]), ["disconnected"]);
}
