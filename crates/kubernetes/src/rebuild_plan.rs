//! Chooses the next step of a rebuild, in which each pod's init container replaces its data: from a backup
//! (a restore), or from the `survivor` pod after quorum loss (a recovery). No I/O.

use crate::progress::RebuildProgress;
use crate::stateful_set::{InitState, Pod, Rebuild, StatefulSet};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The rebuild has finished, or failed.
    Done,
    Wait(String),
    SaveProgress(RebuildProgress),
    /// Delete these pods, so that their replacements run the init container.
    Delete(Vec<Pod>),
}

/// Returns why a recovery must not start: while a majority still works, it would create a second cluster.
pub(crate) fn reason_not_to_recover(set: &StatefulSet, rebuild: &str) -> Option<String> {
    let mut unchanged = set.pods.iter().filter(|pod| !pod.is_rebuilt(rebuild));
    let ready = unchanged.find(|pod| pod.is_ready)?;
    Some(format!(
        "{} is ready, so the cluster has a quorum and needs no recovery",
        ready.name
    ))
}

pub(crate) fn next_step(set: &StatefulSet, rebuild: &Rebuild, progress: &RebuildProgress) -> Step {
    if rebuild.survivor.is_some()
        && !progress.rejoins
        && progress.is_at_start()
        && let Some(why) = reason_not_to_recover(set, &rebuild.name)
    {
        return Step::SaveProgress(progress.clone().failed(why));
    }
    let desired = set.desired_pods();
    let mut pending = progress.pending.clone();
    pending.retain(|name| {
        desired.contains(name) && !set.pod(name).is_some_and(|pod| pod.is_rebuilt(&rebuild.name))
    });
    if pending != progress.pending {
        return Step::SaveProgress(RebuildProgress {
            pending,
            ..progress.clone()
        });
    }
    // One pod goes first, so that its failure leaves the others untouched.
    let first = rebuild.survivor.as_ref().or(desired.first());
    let first = first.filter(|first| pending.contains(first));
    let next_pods = first.map_or(&pending[..], std::slice::from_ref);
    let pods = || {
        let existing = next_pods.iter().filter_map(|name| set.pod(name));
        existing.filter(|pod| !pod.is_terminating)
    };
    // Restart the pods with an outdated spec. Also restart those whose init container exited to wait for
    // the first pod: the kubelet's own retry takes minutes.
    let is_stale = |pod: &&Pod| pod.is_outdated || pod.init == InitState::WaitingForFirstPod;
    let stale: Vec<Pod> = pods().filter(is_stale).cloned().collect();
    if !stale.is_empty() {
        return Step::Delete(stale);
    }
    let failure = pods().find_map(|pod| match &pod.init {
        InitState::Failed(error) => Some(format!("the init container of {} failed: {error}", pod.name)),
        _ => None,
    });
    match failure {
        Some(why) if first.is_some() => Step::SaveProgress(progress.clone().failed(why)),
        // A later pod failed. The old cluster is gone by now, so let the kubelet retry the init container.
        Some(why) => Step::Wait(why),
        None if next_pods.is_empty() => Step::Done,
        None => Step::Wait(format!(
            "the init container has not finished in {}",
            next_pods.join(", ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(survivor: Option<&str>) -> (StatefulSet, Rebuild, RebuildProgress) {
        let mut set = StatefulSet::healthy(3);
        for pod in &mut set.pods {
            pod.is_outdated = true;
            pod.is_ready = survivor.is_none();
        }
        let rebuild = Rebuild {
            name: "k".to_owned(),
            survivor: survivor.map(str::to_owned),
        };
        let progress = RebuildProgress {
            pods: set.desired_pods(),
            pending: set.desired_pods(),
            ..RebuildProgress::default()
        };
        (set, rebuild, progress)
    }

    /// Runs a rebuild to its end, and returns the groups of pods that it deleted.
    fn run(set: &mut StatefulSet, rebuild: &Rebuild, progress: &mut RebuildProgress) -> Vec<String> {
        let mut deleted = Vec::new();
        loop {
            match next_step(set, rebuild, progress) {
                Step::Done => return deleted,
                Step::SaveProgress(new) => *progress = new,
                Step::Delete(pods) => {
                    let names: Vec<String> = pods.into_iter().map(|pod| pod.name).collect();
                    for pod in set.pods.iter_mut().filter(|pod| names.contains(&pod.name)) {
                        pod.is_outdated = false;
                        pod.init = InitState::Succeeded("k".to_owned());
                    }
                    deleted.push(names.join(" "));
                }
                step => panic!("{step:?}"),
            }
        }
    }

    #[test]
    fn one_pod_goes_first_and_a_finished_rebuild_never_runs_again() {
        for (survivor, want) in [(None, ["q-0", "q-1 q-2"]), (Some("q-2"), ["q-2", "q-0 q-1"])] {
            let (mut set, rebuild, mut progress) = started(survivor);
            assert_eq!(run(&mut set, &rebuild, &mut progress), want);
            assert_eq!(progress.failure, None);
            assert_eq!(next_step(&started(survivor).0, &rebuild, &progress), Step::Done);
        }
    }

    #[test]
    fn waiting_pods_are_restarted_after_the_first_pod() {
        let (mut set, rebuild, mut progress) = started(None);
        for pod in &mut set.pods {
            pod.is_outdated = false;
            pod.init = InitState::WaitingForFirstPod;
        }
        assert_eq!(run(&mut set, &rebuild, &mut progress), ["q-0", "q-1 q-2"]);
    }

    #[test]
    fn a_failure_of_the_first_pod_ends_the_rebuild() {
        let (mut set, rebuild, mut progress) = started(None);
        set.pods[0].is_outdated = false;
        set.pods[0].init = InitState::Succeeded("an earlier rebuild".to_owned());
        assert!(matches!(next_step(&set, &rebuild, &progress), Step::Wait(_)));
        set.pods[0].init = InitState::Failed("no such file".to_owned());
        assert!(run(&mut set, &rebuild, &mut progress).is_empty());
        assert!(progress.failure.as_ref().unwrap().contains("no such file"));
        assert_eq!(next_step(&started(None).0, &rebuild, &progress), Step::Done);
    }

    #[test]
    fn recovery_of_a_cluster_with_a_quorum_fails_permanently() {
        let (mut set, rebuild, mut progress) = started(Some("q-2"));
        set.pods[0].is_ready = true;
        assert!(run(&mut set, &rebuild, &mut progress).is_empty());
        assert!(progress.failure.as_ref().unwrap().contains("needs no recovery"));
        let (fresh_set, ..) = started(Some("q-2"));
        assert_eq!(next_step(&fresh_set, &rebuild, &progress), Step::Done);
    }

    #[test]
    fn a_rejoin_restarts_only_the_stranded_pod() {
        let (mut set, rebuild, mut progress) = started(Some("q-1"));
        set.pods[1..].iter_mut().for_each(|pod| pod.is_ready = true);
        progress.pods.truncate(1);
        progress.pending.truncate(1);
        progress.rejoins = true;
        assert_eq!(run(&mut set, &rebuild, &mut progress), ["q-0"]);
        assert_eq!(progress.failure, None);
    }
}
