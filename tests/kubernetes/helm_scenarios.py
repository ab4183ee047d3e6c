"""Scenarios for the Helm chart. Each gets an empty namespace, and leaving a `Workload` checks its writes."""

import base64
import json
import os
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from cluster import (
    MIN_READY_S,
    best_survivor,
    fails,
    leader,
    lose_quorum,
    members,
    quorate,
    voters,
    worker_login,
)
from namespace import ROOT
from release import BACKUPS, CHART, PREVIOUS_COMMIT, Release
from workload import MARKER, Workload

from clients import Access, CallFailed, Etcdctl

# How long the reconciler gets to evict a pod that it must not evict.
WATCH_S = 15


def assert_closed(namespace):
    """Only a caller with a login is served, and the workers' Secret has one with a worker's rights."""
    assert "user name is empty" in fails(lambda: Etcdctl(namespace.pod_addresses(), Access()).put("anonymous"), CallFailed)
    as_worker = ("exec", "quorate-0", "--", "env", f"QUORATE_USER={worker_login(namespace)}", "quorate")
    namespace.kubectl(*as_worker, "role", "list")
    assert "only a worker's rights" in fails(lambda: namespace.kubectl(*as_worker, "table", "list"))


def assert_viewer_sees_metrics(namespace):
    """The reconciler has written all that the chart's ServiceMonitor needs for a scrape."""
    viewer = {key: base64.b64decode(value).decode() for key, value in namespace.get("secret", "quorate-viewer")["data"].items()}
    ca = namespace.directory / "viewer.crt"
    ca.write_text(viewer["ca.crt"])
    namespace.kubectl("exec", "quorate-0", "--", "quorate", "pool", "put", "billing", "key")
    host = f"quorate-0.quorate-peers.{namespace.name}.svc"
    scrape = ["curl", "-sf", "--noproxy", "*", "--cacert", ca, "--user", f"{viewer['username']}:{viewer['password']}"]
    metrics = namespace.run(*scrape, "--resolve", f"{host}:2379:{namespace.pods['quorate-0'].ip}", f"https://{host}:2379/metrics")
    assert b'quorate_pool_items{pool="billing"}' in metrics


def install(namespace):
    """The cluster is closed, `helm test` passes, and a new installation finds the data and the logins of the one before."""
    release = Release(namespace)
    release.install()
    with Workload(namespace) as load:
        with load.no_failed_call():
            release.test()
        assert members(namespace) == voters(3)
        assert_closed(namespace)
        assert_viewer_sees_metrics(namespace)
        ca = namespace.directory / "quorate.crt"
        ca.write_bytes(namespace.kubectl("exec", "quorate-0", "--", "quorate", "secret", "ca"))
        Etcdctl(namespace.pod_addresses(), replace(Access.built_in(namespace), ca=ca)).put("encrypted")
        release.uninstall()
        release.install()


def secret_rotation(namespace):
    """Three upgrades replace the secret and no pod, and a rollback does not undo them. One that would split the replicas is refused."""
    release = Release(namespace)
    release.install("stopDelaySeconds=0")
    first, worker = Access.built_in(namespace), worker_login(namespace)

    def put(access):
        namespace.wait_for_dns()
        Etcdctl(namespace.pod_addresses(), access).put("key")

    def rotate(step):
        release.upgrade(f"secret.rotation={step}")

    old = namespace.uids()
    assert "needs a second secret" in fails(lambda: release.upgrade("secret.rotation=switch"))
    assert "cannot change openPeerPort" in fails(lambda: release.upgrade("openPeerPort=true"))
    assert "does not exist" in fails(lambda: release.upgrade("secret.existingName=missing"))
    release.upgrade("secret.existingName=quorate-secret")
    release.upgrade("secret.existingName=")

    rotate("add")
    assert (Access.built_in(namespace), worker_login(namespace)) == (first, worker)
    rotate("switch")
    second = Access.built_in(namespace)
    release.upgrade()
    assert Access.built_in(namespace) == second, "repeating a step changed the secret"
    put(first)
    put(second)
    rotate("")
    release.rollback("1")
    assert namespace.uids() == old, "a pod was replaced"
    assert Access.built_in(namespace) == second
    put(second)
    assert "authentication failed" in fails(lambda: put(first), CallFailed)
    assert worker_login(namespace) != worker
    assert_viewer_sees_metrics(namespace)
    assert_closed(namespace)


def aliases(namespace):
    """A parent chart gains a second cluster and a global storage class. The first keeps its names and its class."""
    parent = namespace.directory / "parent"
    shutil.copytree(ROOT / CHART, parent / "charts/quorate")
    release = Release(namespace, parent)
    values = (ROOT / CHART / "values-dev.yaml").read_text().replace("\n", "\n  ")
    (parent / "values-dev.yaml").write_text(f"meta: &dev {values}\nlocks: *dev\n")

    def depend_on(*names):
        dependencies = [{"name": "quorate", "version": "*", "alias": name} for name in names]
        (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}))

    depend_on("meta")
    release.install()
    old = namespace.uids()
    assert "would replace the cluster quorate" in fails(lambda: release.upgrade("meta.nameOverride=meta"))
    depend_on("meta", "locks")
    assert "its own nameOverride" in fails(release.upgrade)
    release.upgrade("locks.nameOverride=locks", "global.storageClass=local")
    namespace.wait_ready(6)
    release.test()
    assert old.items() <= namespace.uids().items(), "a pod was replaced"
    assert members(namespace) == voters(3)
    assert members(namespace, pod="quorate-locks-0") == [(f"quorate-locks-{n}", True) for n in range(3)]
    claims = {each["metadata"]["name"]: each["spec"]["volumeClaimTemplates"][0] for each in namespace.get("statefulsets")["items"]}
    assert {name: claim["spec"].get("storageClassName") for name, claim in claims.items()} == {"quorate": None, "quorate-locks": "local"}


def leader_killed(namespace):
    """The leader is killed, and then the next leader's pod is deleted, which changes its address."""
    Release(namespace).install()
    with Workload(namespace) as load:
        load.check()
        name = leader(namespace)
        restarts = namespace.pods[name].restarts
        namespace.kill(name)
        namespace.wait(f"{name} has restarted", lambda: namespace.pods[name].restarts > restarts)
        namespace.wait_ready(3)
        load.check()

        name = leader(namespace)
        old = namespace.pods[name]
        with load.no_failed_call():
            namespace.kubectl("delete", "pod", name)
            namespace.wait(f"{name} runs again", lambda: (pod := namespace.pods.get(name)) and pod.uid != old.uid and pod.ip)
            namespace.notes.append(f"a replaced pod was ready {namespace.wait_ready(3):.0f} s after its start")


def update(namespace):
    """An update waits while a pod is down, removes no member, and finishes once the pod is back."""
    release = Release(namespace)
    release.install(f"minReadySeconds={MIN_READY_S}")

    def status():
        return namespace.get("statefulset", "quorate")["status"]

    with Workload(namespace) as load, ThreadPoolExecutor() as background, load.no_failed_call():
        namespace.wait("all pods are available", lambda: status()["availableReplicas"] == 3, interval=2)
        old, revision = namespace.pods, status()["updateRevision"]
        namespace.take_down("quorate-0")
        upgrade = background.submit(release.upgrade, "settings.drain_ms=4000")
        namespace.wait("the update has begun", lambda: status()["updateRevision"] != revision, interval=2)
        namespace.wait_for_pod("job-name=quorate-reconcile")
        time.sleep(WATCH_S)
        for name in ("quorate-1", "quorate-2"):
            pod = namespace.pods.get(name)
            assert pod and pod.uid == old[name].uid and not pod.terminating, f"{name} was stopped while a pod was down"
        assert not upgrade.done(), f"helm did not wait for the update: {upgrade.exception()}"
        assert members(namespace, pod="quorate-1") == voters(3)

        namespace.bring_back("quorate-0")
        upgrade.result()
        namespace.wait_ready(3, replaced=old.values())
        for name in old:
            assert b"QUORATE_DRAIN_MS=4000" in namespace.kubectl("exec", name, "--", "env"), f"{name} is outdated"


def scale(namespace):
    """3 to 5 to 3 replicas, while one that must go is the leader, and to 5 again."""
    release = Release(namespace)
    release.install()
    old = namespace.pods
    with Workload(namespace) as load, load.no_failed_call():
        release.scale(5)
        load.check()
        quorate(namespace, "leader", "transfer", "--to=quorate-4")
        release.scale(3)
        load.check()
        release.scale(5)
    assert all(namespace.pods[name].uid == pod.uid for name, pod in old.items()), "scaling restarted a pod"


def lost_volume(namespace):
    """The leader loses its volume, and rejoins by itself."""
    Release(namespace).install()
    with Workload(namespace) as load:
        load.check()
        namespace.lose_volumes(leader(namespace))
        namespace.wait_ready(3)
        assert members(namespace) == voters(3)


def three_of_five_lost(namespace):
    """The pods that formed the cluster lose their volumes. They form no other, and a later pod's data is recovered."""
    release = Release(namespace)
    release.install()
    with Workload(namespace) as load:
        release.scale(5)
        with load.new_cluster():
            lose_quorum(load, "quorate-0", "quorate-1", "quorate-2")
            release.upgrade("recover.id=a", f"recover.from={best_survivor(namespace, 'quorate-3', 'quorate-4')}")
        assert members(namespace) == voters(5)
        namespace.wait_ready(5)


def lost_quorum(namespace):
    """A recovery is rejected until two of three volumes are lost, and not repeated when the survivor loses its own."""
    release = Release(namespace)
    release.install()
    recovery = ("recover.id=a", "recover.from=quorate-1")
    with Workload(namespace) as load:
        with load.no_failed_call():
            assert "needs no recovery" in fails(lambda: release.upgrade(*recovery))
        with load.new_cluster():
            lose_quorum(load, "quorate-0", "quorate-2")
            assert "quorate-test failed" in fails(release.test)
            release.upgrade(*recovery)
        assert members(namespace) == voters(3)
        namespace.wait_ready(3)
        load.check()
        namespace.lose_volumes("quorate-1")
        namespace.wait_ready(3)


def rollbacks(namespace):
    """Wrong settings change nothing, a failed scale-down is rolled back, and backups survive a rollback past authentication."""
    release = Release(namespace)
    release.install(*BACKUPS)
    old = namespace.uids()
    with Workload(namespace) as load, load.no_failed_call():
        assert "did you mean QUORATE_DRAIN_MS" in fails(lambda: release.upgrade("settings.drian_ms=1"))
        assert "invalid value" in fails(lambda: release.upgrade("settings.lease.orphan_grace=soon"))
        release.scale(5)
        assert "updates to statefulset spec" in fails(lambda: release.upgrade("replicas=3", "storage.size=2Gi"))
        assert members(namespace) == voters(3)
        release.rollback()
        assert members(namespace) == voters(5)
        release.scale(3)
        # The guide's way to change the size of new volumes.
        namespace.kubectl("delete", "statefulset", "quorate", "--cascade=orphan")
        release.upgrade("storage.size=2Gi")
    assert namespace.uids() == old, "a pod was replaced"

    namespace.kubectl("create", "secret", "generic", "root", "--from-literal=password=secret")
    auth = ("auth.rootSecretName=root", "auth.requireLogin=false")
    release.upgrade(*auth)
    release.rollback()
    release.test()
    release.back_up("again")


def previous_release(namespace):
    """The previous release, with open ports and authentication, is upgraded and then closed. A restore whose values are still set is not repeated."""
    archive = namespace.run("git", "archive", PREVIOUS_COMMIT, CHART)
    namespace.run("tar", "-x", "-C", namespace.directory, stdin=archive)
    release = Release(namespace, namespace.directory / CHART)
    namespace.kubectl("create", "secret", "generic", "root", "--from-literal=password=secret")
    release.install(*BACKUPS, "auth.rootSecretName=root", "openPeerPort=true", "openClientPort=true")
    release.upgrade("restore.id=a", f"restore.file={release.back_up('first')}", f"minReadySeconds={MIN_READY_S}")
    release.chart = CHART
    with Workload(namespace, Access(password="secret")) as load:
        with load.no_failed_call():
            old = namespace.pods
            release.upgrade()
            namespace.wait_ready(3, replaced=old.values())
            release.test()
            release.back_up("second")
        for claim in namespace.get("pvc")["items"]:
            assert claim["metadata"]["annotations"]["argocd.argoproj.io/sync-options"] == "Prune=false,Delete=false"

        closed = ("openPeerPort=false", "openClientPort=false")
        full_stop = fails(lambda: release.upgrade(*closed)).split("`")[1]
        namespace.run(*full_stop.split())
        release.upgrade(*closed)
        namespace.wait_ready(3)
        namespace.wait_for_dns()
        assert_closed(namespace)
        namespace.lose_volumes("quorate-0")
        namespace.wait_ready(3)


def tls_auth(namespace):
    """With mutual TLS and authentication, the chart's test, scaling, backup and update work; other clients are rejected."""
    directory = namespace.directory
    hosts = [f"quorate.{namespace.name}.svc", *(namespace.host(f"quorate-{n}") for n in range(5))]
    names = "subjectAltName=" + ",".join(f"DNS:{host}" for host in hosts)
    create_tls_secret(namespace, "replica", "extendedKeyUsage=serverAuth,clientAuth", names)
    create_tls_secret(namespace, "client", "extendedKeyUsage=clientAuth")
    access = Access(directory / "replica-ca.crt", directory / "client.crt", directory / "client.key", os.urandom(8).hex())
    namespace.kubectl("create", "secret", "generic", "root", f"--from-literal=password={access.password}")

    release = Release(namespace)
    secrets = ["tls.secretName=replica", "tls.clientSecretName=client", "auth.rootSecretName=root"]
    release.install(*secrets, "backup.enabled=true", f"minReadySeconds={MIN_READY_S}")
    with Workload(namespace, access) as load:

        def rejection(**changes):
            return fails(lambda: load.read("quorate-0", MARKER, replace(access, **changes)), CallFailed)

        assert "user name is empty" in rejection(password=None)
        assert "authentication failed" in rejection(password="wrong")
        rejection(certificate=None, key=None)
        rejection(ca=None)
        with load.no_failed_call():
            release.test()
            release.back_up("first")
            old = namespace.pods
            release.upgrade("settings.drain_ms=4000")
            namespace.wait_ready(3, replaced=old.values())
            release.scale(5)
        namespace.lose_volumes("quorate-4")
        namespace.wait_ready(5)


def create_tls_secret(namespace, name, *extensions):
    """Creates a CA and a certificate as docs/operate/security.md does, and a Secret with both."""
    own, ca = namespace.directory / name, namespace.directory / f"{name}-ca"
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    namespace.run(*request, "-subj", f"/CN={name}-ca", "-keyout", f"{ca}.key", "-out", f"{ca}.crt")
    request += ["-subj", f"/CN={name}", "-keyout", f"{own}.key", "-out", f"{own}.crt", "-CA", f"{ca}.crt", "-CAkey", f"{ca}.key"]
    for extension in ("basicConstraints=critical,CA:FALSE", *extensions):
        request += ["-addext", extension]
    namespace.run(*request)
    files = [f"--from-file=tls.crt={own}.crt", f"--from-file=tls.key={own}.key", f"--from-file=ca.crt={ca}.crt"]
    namespace.kubectl("create", "secret", "generic", name, *files)


# The longest come first, so that parallel runs end together.
SCENARIOS = [
    tls_auth,
    previous_release,
    rollbacks,
    secret_rotation,
    update,
    lost_quorum,
    three_of_five_lost,
    scale,
    install,
    aliases,
    leader_killed,
    lost_volume,
]
