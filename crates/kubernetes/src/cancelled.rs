//! What a cancelled rebuild leaves behind, and how to go on from there. No I/O.

use std::time::Duration;

use crate::progress::RebuildProgress;
use crate::stateful_set::StatefulSet;

/// How long the pods get to form one cluster after a cancellation. It is below Helm's default timeout.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(150);

/// The record of a running rebuild after its cancellation. The stored one lags behind the pods.
pub(crate) fn cancel(set: &StatefulSet, rebuild: &str, progress: RebuildProgress) -> RebuildProgress {
    let (replaced, mut rest): (Vec<String>, Vec<String>) = progress.pods.iter().cloned().partition(|name| {
        !progress.pending.contains(name) || set.pod(name).is_some_and(|pod| pod.is_rebuilt(rebuild))
    });
    if rest.is_empty() {
        return RebuildProgress {
            pending: rest,
            ..progress
        };
    }
    // An init container that has started does not see the cancellation.
    rest.retain(|name| !set.is_ready(name));
    let mut why = "it was cancelled".to_owned();
    for (verb, pods) in [("has", &replaced), ("may have", &rest)] {
        if !pods.is_empty() {
            why += &format!(", and {verb} replaced the data of {}", pods.join(", "));
        }
    }
    RebuildProgress {
        reached: [replaced, rest].concat(),
        ..progress.failed(why)
    }
}

/// The pods that are down, if the cancelled rebuild has reached just those and the others are a majority. The old
/// cluster has every write then, so these pods can set their data aside and join it again.
pub(crate) fn stranded_pods(set: &StatefulSet, progress: &RebuildProgress) -> Option<Vec<String>> {
    let (ready, down) = ready_and_down(set);
    let is_reached = |name: &String| progress.reached.contains(name);
    let is_minority = (1..ready.len()).contains(&down.len());
    (is_minority && !ready.iter().any(is_reached) && down.iter().all(is_reached)).then_some(down)
}

fn ready_and_down(set: &StatefulSet) -> (Vec<String>, Vec<String>) {
    set.desired_pods()
        .into_iter()
        .partition(|name| set.is_ready(name))
}

/// Returns what to do if the pods will not form one cluster by themselves, after `waited` for that.
pub(crate) fn advice(
    set: &StatefulSet,
    rebuild: &str,
    progress: &RebuildProgress,
    waited: Duration,
) -> Option<String> {
    let (ready, down) = ready_and_down(set);
    // A replica exits if a majority of its peers is in another cluster.
    let has_exited = |name: &String| set.pod(name).is_some_and(|pod| pod.has_restarted);
    let is_minority = stranded_pods(set, progress).is_some();
    if down.is_empty() || waited < SETTLE_TIMEOUT && !(is_minority && down.iter().all(has_exited)) {
        return None;
    }
    let values = if rebuild.starts_with("recover") {
        "recover.id and recover.from"
    } else {
        "restore.id and restore.file"
    };
    let mut advice = format!(
        "{} cannot become ready after {rebuild}: {}. To finish it, upgrade with a new {values}",
        down.join(", "),
        progress.failure.as_ref()?
    );
    if is_minority {
        let key = rebuild.split_once('.').map_or(rebuild, |(key, _)| key);
        advice += &format!(
            ". {} still serve all of the old data; to keep that instead, upgrade with `--set \
             restore.id=,restore.file=,recover.id=undo-{key},recover.from={}`. The rest then set their data aside \
             and join them",
            ready.join(", "),
            ready.first()?
        );
    }
    Some(advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stateful_set::InitState;

    /// A pod is `o`ld and ready, `s`tarting, `n`ew and ready, or new and has e`x`ited.
    #[test]
    fn the_record_and_the_advice_follow_the_pods() {
        let name = "restore-a.ns";
        for (pods, want, at_once, offers_rejoin) in [
            ("ooo", Some("it was cancelled"), false, false),
            ("soo", Some("may have replaced the data of q-0"), false, true),
            ("xoo", Some("has replaced the data of q-0"), true, true),
            (
                "xso",
                Some("q-0, and may have replaced the data of q-1"),
                false,
                false,
            ),
            (
                "nns",
                Some("q-0, q-1, and may have replaced the data of q-2"),
                false,
                false,
            ),
            ("nnn", None, false, false),
        ] {
            let mut set = StatefulSet::healthy(3);
            for (pod, state) in set.pods.iter_mut().zip(pods.chars()) {
                (pod.is_ready, pod.has_restarted) = ("on".contains(state), state == 'x');
                if "nx".contains(state) {
                    pod.init = InitState::Succeeded(name.to_owned());
                }
            }
            let running = RebuildProgress {
                pods: set.desired_pods(),
                pending: set.desired_pods(),
                ..RebuildProgress::default()
            };
            let progress = cancel(&set, name, running);
            assert!(!progress.is_running());
            let ends_as_wanted = progress.failure.as_ref().map(|why| why.ends_with(want.unwrap()));
            assert_eq!(ends_as_wanted, want.map(|_| true), "{progress:?}");
            assert_eq!(
                advice(&set, name, &progress, Duration::ZERO).is_some(),
                at_once,
                "{pods}"
            );
            let late = advice(&set, name, &progress, SETTLE_TIMEOUT);
            assert_eq!(
                stranded_pods(&set, &progress),
                offers_rejoin.then(|| vec!["q-0".to_owned()])
            );
            assert_eq!(late.is_some(), pods.contains(['s', 'x']), "{pods}");
            assert_eq!(
                late.is_some_and(|text| text.contains("recover.id=undo-restore-a,recover.from=q-1")),
                offers_rejoin,
                "{pods}"
            );
        }
    }
}
