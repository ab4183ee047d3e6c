//! Checks that the replicas have the same state digest at the same applied index.
//!
//! The check waits for replicas that lag, and fails at once if two digests differ at one index. Whether the
//! state is correct is checked by [`crate::checker`].

use std::time::Duration;

use quorate_client::{Client, v1};
use quorate_types::NodeId;
use tokio::time::{self, sleep};

use crate::error::KitError;

/// Waits until all `nodes` have applied the same index, and returns their statuses.
pub async fn wait_until_converged(
    client: &Client,
    nodes: &[NodeId],
    timeout: Duration,
) -> Result<Vec<v1::StatusResponse>, KitError> {
    let client = client.with_deadline(Duration::from_secs(2).min(timeout));
    let mut status_text = String::new();
    let polling = async {
        loop {
            let mut statuses = Vec::new();
            status_text.clear();
            for node in nodes {
                match client.cluster().status(*node).await {
                    Ok(status) => {
                        status_text += &format!("{}: {}; ", status.name, describe(&status));
                        statuses.push(status);
                    }
                    Err(error) => status_text += &format!("node {node}: {error}; "),
                }
            }
            match compare(&statuses) {
                Comparison::DifferentState => return Err(()),
                Comparison::Same if statuses.len() == nodes.len() => return Ok(statuses),
                Comparison::Same | Comparison::DifferentIndex => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    match time::timeout(timeout, polling).await {
        Ok(Ok(statuses)) => Ok(statuses),
        Ok(Err(())) => Err(KitError::timed_out(
            "the replicas converge (they have diverged: their digests differ at the same index)",
            timeout,
            status_text,
        )),
        Err(_) => Err(KitError::timed_out("the replicas converge", timeout, status_text)),
    }
}

fn describe(status: &v1::StatusResponse) -> String {
    let digest: String = status
        .state_digest
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let fault = if status.fault.is_empty() {
        ""
    } else {
        ", stopped: "
    };
    format!(
        "index {}, digest {digest}{fault}{}",
        status.applied_index, status.fault
    )
}

#[derive(Debug, PartialEq, Eq)]
enum Comparison {
    Same,
    DifferentIndex,
    DifferentState,
}

fn compare(statuses: &[v1::StatusResponse]) -> Comparison {
    let mut comparison = Comparison::Same;
    for (number, status) in statuses.iter().enumerate() {
        for other in &statuses[number + 1..] {
            if status.applied_index != other.applied_index {
                comparison = Comparison::DifferentIndex;
            } else if status.state_digest != other.state_digest {
                return Comparison::DifferentState;
            }
        }
    }
    comparison
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_compared_only_at_the_same_index() {
        let at = |applied_index: u64, digest: u8| v1::StatusResponse {
            applied_index,
            state_digest: vec![digest; 16],
            ..Default::default()
        };
        let cases = [
            ("no replica", vec![], Comparison::Same),
            ("one replica", vec![at(5, 1)], Comparison::Same),
            (
                "equal indexes and digests",
                vec![at(5, 1), at(5, 1), at(5, 1)],
                Comparison::Same,
            ),
            (
                "one replica lags",
                vec![at(5, 1), at(4, 9), at(5, 1)],
                Comparison::DifferentIndex,
            ),
            (
                "two digests differ at one index",
                vec![at(5, 1), at(5, 1), at(5, 2)],
                Comparison::DifferentState,
            ),
            (
                "one replica lags and two digests differ",
                vec![at(4, 1), at(5, 1), at(5, 2)],
                Comparison::DifferentState,
            ),
        ];
        for (name, statuses, want) in cases {
            assert_eq!(compare(&statuses), want, "{name}");
        }
    }
}
