"""Scenarios for the kustomize files. Each gets an empty namespace, and leaving a `Workload` checks its writes."""

import json
import os

from cluster import (
    MIN_READY_S,
    best_survivor,
    create_secrets,
    lose_quorum,
    members,
    quorate,
    voters,
)
from namespace import ROOT
from release import PREVIOUS_COMMIT, PREVIOUS_VERSION
from workload import Workload


def apply(namespace, root=ROOT, replicas=3, **variables):
    """Applies an overlay over the `dev` overlay of the source tree at `root`."""
    container = {"name": "quorate", "env": [{"name": name, "value": value} for name, value in variables.items()]}
    spec = {"replicas": replicas, "minReadySeconds": MIN_READY_S}
    if variables:
        spec["template"] = {"spec": {"containers": [container]}}
    patch = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "quorate"}, "spec": spec}
    base = os.path.relpath(root / "deploy/kubernetes/overlays/dev", namespace.directory)
    overlay = {"namespace": namespace.name, "resources": [base], "patches": [{"patch": json.dumps(patch)}]}
    (namespace.directory / "kustomization.yaml").write_text(json.dumps(overlay))
    namespace.kubectl("apply", "-k", namespace.directory)


def install_previous(namespace):
    archive = namespace.run("git", "archive", PREVIOUS_COMMIT, "deploy/kubernetes")
    namespace.run("tar", "-x", "-C", namespace.directory, stdin=archive)
    create_secrets(namespace)
    apply(namespace, root=namespace.directory)
    namespace.wait_ready(3)


def update_from_previous(namespace):
    old = namespace.pods
    apply(namespace)
    namespace.wait_ready(3, replaced=old.values())
    assert members(namespace) == voters(3)
    versions = {replica["status"]["version"] for replica in quorate(namespace, "status")["replicas"]}
    assert len(versions) == 1 and not versions.pop().startswith(PREVIOUS_VERSION), "a replica was not updated"


def kustomize_update(namespace):
    """The kustomize files are applied over an installation of the previous release."""
    install_previous(namespace)
    with Workload(namespace) as load, load.no_failed_call():
        update_from_previous(namespace)


def kustomize_update_scaled(namespace):
    """The same after `kubectl scale`, so that the apply also takes two of five voters away."""
    install_previous(namespace)
    with Workload(namespace) as load:
        namespace.kubectl("scale", "statefulset", "quorate", "--replicas=5")
        namespace.wait_ready(5)
        with load.no_failed_call():
            update_from_previous(namespace)


def kustomize_three_of_five_lost(namespace):
    """Unlike the chart, these files leave the group size at three, so only the replicas' own check prevents a second cluster."""
    create_secrets(namespace)
    apply(namespace)
    namespace.wait_ready(3)
    with Workload(namespace) as load:
        with load.no_failed_call():
            apply(namespace, replicas=5)
            namespace.wait_ready(5)
        with load.new_cluster():
            lose_quorum(load, "quorate-0", "quorate-1", "quorate-2")
            survivor = best_survivor(namespace, "quorate-3", "quorate-4")
            others = [f"data-{name}" for name in namespace.pods if name != survivor]
            apply(namespace, replicas=0)
            namespace.wait_ready(0)
            with namespace.shell(f"data-{survivor}", "/var/lib/quorate") as shell:
                shell(f"quorate recover --force-new-cluster --name {survivor} --data-dir /var/lib/quorate/data --yes")
            namespace.kubectl("delete", "pvc", *others)
            apply(namespace, replicas=5, QUORATE_JOIN="true")
            namespace.wait_ready(5)
        assert members(namespace) == voters(5)


SCENARIOS = [kustomize_update_scaled, kustomize_three_of_five_lost, kustomize_update]
