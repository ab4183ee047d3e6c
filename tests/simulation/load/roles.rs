//! A candidate for an elected role. At random times it transfers or revokes the role, or crashes.

use std::time::Duration;

use quorate_client::{Candidate, Client, RoleState};
use quorate_host::entropy;
use tokio::time::{Instant, sleep, sleep_until};

use super::{CALL_TIMEOUT, ClientContext, error_line, now, random_ms};
use crate::phases;

const ROLE: &str = "simulated";
const TTL: Duration = Duration::from_secs(1);
/// Fewer grants than this mean that the role never moved.
const GRANTS_MIN: u32 = 2;

pub(super) async fn run(number: usize, context: &ClientContext) {
    let client = match context.client(CALL_TIMEOUT) {
        Ok(client) => client,
        Err(error) => {
            return context.violation(format!("candidate {number}: {}", error_line(&error)));
        }
    };
    let end = Instant::now() + phases::load_end().saturating_sub(now());
    tokio::select! {
        biased;
        () = sleep_until(end) => {}
        () = campaign(number, &client, context) => {}
    }
    let (renewed_at, count) = context
        .oracle
        .invariants(|checks| (checks.grants.renewed_at, checks.grants.count));
    if renewed_at + TTL < now() || count < GRANTS_MIN {
        let what = format!("the role had {count} grants, and was last held at {renewed_at:?}");
        context.violation(what);
    }
    client.close().await;
}

/// Campaigns for the role, and again after each simulated crash. Never returns.
async fn campaign(number: usize, client: &Client, context: &ClientContext) {
    let name = format!("candidate{number}");
    loop {
        let campaign = client.roles().campaign(ROLE, name.as_str()).ttl(TTL);
        let Ok(candidate) = campaign.priority(number as u32).preempt_after(TTL).start().await else {
            sleep(random_ms(100, 300)).await;
            continue;
        };
        let random_actions = async {
            loop {
                sleep(random_ms(1_000, 3_000)).await;
                match entropy::random_u64() % 3 {
                    _ if now() >= phases::faults_end() => {}
                    0 => return,
                    1 => _ = client.roles().transfer(ROLE, None).await,
                    _ => _ = client.roles().revoke(ROLE, None).await,
                }
            }
        };
        tokio::select! {
            biased;
            () = record_grants(&name, &candidate, context) => {}
            () = random_actions => context.trace(&format!("{name} crashes")),
        }
    }
}

/// Records each grant of the role, and releases it as soon as it is no longer active.
async fn record_grants(name: &str, candidate: &Candidate, context: &ClientContext) {
    let mut states = candidate.state();
    loop {
        let state = *states.borrow_and_update();
        if let RoleState::Active(grant) = state {
            let deadline = now() + Instant::from_std(grant.deadline).duration_since(Instant::now());
            let held = context
                .oracle
                .invariants(|checks| checks.grants.record(grant.token, now(), deadline));
            context.oracle.check(held);
        } else if let Some(grant) = state.grant() {
            context.trace(&format!("{name} releases the role"));
            context
                .oracle
                .invariants(|checks| checks.grants.record_release(grant.token));
            candidate.release(grant.token);
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}
