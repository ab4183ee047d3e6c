//! One round of the failover benchmark: start the writes, inject a fault at the leader, wait for recovery,
//! restore the member, and check the writes.

use std::time::Duration;

use quorate_host::entropy::random_fraction;
use quorate_types::format_error_chain;
use tokio::time::{sleep, timeout};

use crate::checker::Anomalies;
use crate::clock::{now_ns, to_ns};
use crate::error::BenchError;
use crate::fault::{LeaderFault, OutageRule};
use crate::open_loop::OpenLoop;
use crate::outage::{Outage, first_ack_since, measure_outage, recovered_at_ns};
use crate::phases::{PhaseTimes, phases_since_fault};
use crate::stall_monitor::StallMonitor;
use crate::system::SystemUnderTest;

pub(crate) const WRITE_INTERVAL: Duration = Duration::from_millis(1);
/// The fault waits until the writes that were due in this time have been acknowledged.
const WARM_UP: Duration = Duration::from_millis(200);
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum random delay before the fault, so that faults are not synchronized with heartbeats.
const JITTER: Duration = Duration::from_millis(120);
/// A round counts as unrecovered, and has no outage, if no write is acknowledged for this long.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the measurement continues after recovery, before the member is restored, to catch a second
/// outage.
const TIME_AFTER_RECOVERY: Duration = Duration::from_millis(200);

/// How long a leader stays paused by SIGSTOP. If it resumed sooner, its peers would conclude that they had
/// suspected it wrongly, and would lengthen their failure timeouts for the next round.
const PAUSE_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct RoundResult {
    /// `None` if no write sent after the fault was acknowledged.
    pub(crate) outage: Option<Outage>,
    /// When injecting the fault began, by `CLOCK_MONOTONIC`.
    pub(crate) fault_ns: u64,
    pub(crate) phases: PhaseTimes,
    pub(crate) writes: u64,
    pub(crate) late_sends: u64,
    pub(crate) max_send_delay_ns: u64,
    pub(crate) failed: u64,
    pub(crate) first_failure: Option<String>,
    pub(crate) anomalies: Anomalies,
    /// The Raft term rose by more than one: an election failed, or leadership changed again.
    pub(crate) had_extra_election: bool,
    pub(crate) longest_stall_ns: u64,  // 0 if the machine did not stall.
    pub(crate) leader_mb: Option<u64>, // Resident memory at the fault.
}

/// Runs one round of `fault`. The system may take `max_wait` to become stable, before and after it.
pub(crate) async fn run(
    system: &dyn SystemUnderTest,
    fault: LeaderFault,
    write_interval: Duration,
    max_wait: Duration,
    monitor: &StallMonitor,
) -> Result<RoundResult, BenchError> {
    system.wait_until_stable(max_wait).await?;
    let target = system.start_round().await?;
    let load = OpenLoop::start(target, write_interval)?;
    let warm_up_writes = WARM_UP.div_duration_f64(write_interval).ceil() as usize;
    let warmed_up = load.wait_for(|records| (records.acked().count() >= warm_up_writes).then_some(()));
    if timeout(WARM_UP_TIMEOUT, warmed_up).await.ok().flatten().is_none() {
        return Err(BenchError::not_ready(
            system.name(),
            WARM_UP_TIMEOUT,
            format!(
                "too few writes were acknowledged during warm-up; first failure: {:?}",
                first_failure(&load.snapshot())
            ),
        ));
    }
    monitor.wait_until_quiet().await;
    sleep(JITTER.mul_f64(random_fraction())).await;
    // Find the leader only now: with a 50 ms election timeout, a stall during the warm-up is enough to change
    // it.
    let before = system.wait_until_stable(max_wait).await?;
    let leader_mb = system.pid(before.leader).and_then(crate::host_stats::resident_mb);

    // The outage starts before the signal is sent, and only a write sent after the signal can end it.
    let fault_ns = now_ns();
    let transfer_error = match system.inject(fault, before.leader).await {
        Ok(()) => None,
        // A failed leadership transfer is counted with the failed writes, and does not abort the run.
        Err(error) if fault == LeaderFault::Transfer => Some(format_error_chain(&error)),
        Err(error) => return Err(error),
    };
    let injected_ns = if fault.outage_rule() == OutageRule::FaultToAck {
        now_ns()
    } else {
        fault_ns
    };
    let recovered = load.wait_for(|records| recovered_at_ns(records.writes(), injected_ns));
    let recovered = timeout(RECOVERY_TIMEOUT, recovered).await.ok().flatten();
    system.wait_for_exit(fault, before.leader).await?;
    if fault.ends_a_process() {
        monitor.member_exited();
    }
    sleep(TIME_AFTER_RECOVERY).await;
    let end_ns = now_ns();
    let phases = if recovered.is_some() && fault != LeaderFault::None {
        system.failover_phases(before).await?
    } else {
        Vec::new()
    };

    // An outage that extends past `end_ns` counts in full. Let it end before restoring the member, which
    // could prolong it.
    let next_ack = load.wait_for(|records| first_ack_since(records.writes(), end_ns));
    // A timeout here is not an error: it shows in the measured outage, or in the consistency check.
    let _ = timeout(RECOVERY_TIMEOUT, next_ack).await;
    if fault == LeaderFault::Sigstop {
        sleep(PAUSE_MIN.saturating_sub(Duration::from_nanos(now_ns() - fault_ns))).await;
    }
    system.restore(fault, before.leader)?;
    let after = system.wait_until_stable(max_wait).await?;
    let records = load.finish().await?;
    let anomalies = system.check(&records).await?;
    let writes = records.writes();
    let outage = measure_outage(fault.outage_rule(), writes, fault_ns, injected_ns, end_ns);
    // An outage that extends past `end_ns` counts in full, and so does a stall within it.
    let measured_until_ns = outage.map_or(end_ns, |outage| end_ns.max(outage.start_ns + outage.duration_ns));
    Ok(RoundResult {
        outage,
        fault_ns,
        phases: phases_since_fault(&phases, fault_ns, writes),
        writes: writes.len() as u64,
        late_sends: records.late_count(to_ns(WRITE_INTERVAL)),
        max_send_delay_ns: records.max_send_delay_ns(),
        failed: records.failed().count() as u64 + u64::from(transfer_error.is_some()),
        first_failure: transfer_error.or_else(|| first_failure(&records)),
        anomalies,
        had_extra_election: after.term > before.term + u64::from(fault != LeaderFault::None),
        // Any stall during the measurement has ended by now, so the monitor has recorded it.
        longest_stall_ns: monitor.longest_stall_ns(fault_ns, measured_until_ns),
        leader_mb,
    })
}

impl RoundResult {
    pub(crate) fn outage_ns(&self) -> Option<u64> {
        self.outage.map(|outage| outage.duration_ns)
    }
}

fn first_failure(records: &crate::record::WriteRecords) -> Option<String> {
    records.failed().next().map(|(_, why)| why.to_owned())
}
