"""Scenarios for backups and restores with the Helm chart. Each gets an empty namespace."""

import json
import subprocess
import time

from cluster import MIN_READY_S, cluster_id, create_secrets, fails, members, voters
from namespace import FINALIZER
from release import BACKUPS, Release
from workload import Workload

from clients import ETCD_BIN, Access, CallFailed, Etcdctl

RESTORE_PROVIDED = ("restore.file=provided.snap", "restore.existingClaim=provided")
# Longer than the kubelet takes for its first retries of an init container.
RETRIES_S = 20


def backup(namespace):
    """Backups are pruned, and one is restored. The restore is not repeated for a pod that later loses its volume."""
    namespace.create_claim("shared")
    foreign = "quorate-20200101T000000Z.snap"
    with namespace.shell("shared", "/backup") as shell:
        shell(f"touch /backup/{foreign}")
    release = Release(namespace)
    release.install(*BACKUPS, "backup.keep=2", "backup.existingClaim=shared")
    with Workload(namespace) as load:
        files = [release.back_up("first"), release.back_up("second")]
        with load.new_cluster():
            files.append(release.back_up("third"))
            with namespace.shell("shared", "/backup") as shell:
                assert set(shell("ls /backup").decode().split()) == {foreign, *files[1:]}
            load.etcdctl.put("after-backup")
            release.upgrade("restore.id=a", f"restore.file={files[-1]}")
        namespace.wait_ready(3)
        load.check()
        assert not load.read("quorate-0", "after-backup"), "the backup was not restored"
        namespace.lose_volumes("quorate-0")
        namespace.wait_ready(3)


def repeated_restore(namespace):
    """An older backup is restored after a newer one. The revision rises each time, and a rollback restores nothing."""
    release = Release(namespace)
    release.install(*BACKUPS)
    with Workload(namespace) as load:
        with load.new_cluster(), load.new_cluster():
            older = release.back_up("older")
            load.etcdctl.put("between-backups")
            for name, file in (("a", release.back_up("newer")), ("b", older)):
                load.wait_for_writes()
                seen = max(write.revision or 0 for write in load.writes)
                release.upgrade(f"restore.id={name}", f"restore.file={file}")
                namespace.wait_for_dns()
                assert load.etcdctl.put("after-restore") > seen, "the revision went back"
                watch = ("watch", "--prefix", "", f"--rev={seen + 1}")
                assert "compacted" in fails(lambda watch=watch: load.etcdctl.call(*watch), CallFailed)
        assert not load.read("quorate-0", "between-backups"), "the older backup was not restored"
        load.check()
        release.rollback()
        namespace.wait_for_dns()


def failed_restore(namespace):
    """A restore whose file is missing touches no pod, and stays failed when the file arrives and through rollbacks."""
    release = Release(namespace)
    release.install(*BACKUPS, f"minReadySeconds={MIN_READY_S}")
    file, old = release.back_up("first"), namespace.uids()
    with Workload(namespace) as load, load.no_failed_call():
        assert "No such file" in fails(lambda: release.upgrade("restore.id=a", "restore.file=late.snap"))
        assert "needs restore.id" in fails(lambda: release.upgrade(f"restore.file={file}"))
        with namespace.shell("quorate-backup", "/backup") as shell:
            shell(f"cp /backup/{file} /backup/late.snap")
        time.sleep(RETRIES_S)
        release.rollback()
        assert namespace.uids() == old, "a pod was replaced"
        # This one returns to the values of the failed upgrade.
        release.rollback()
        load.check()
        assert "will not run again" in fails(release.upgrade)
        release.rollback()


def restore_fails_in_pod(namespace):
    """A restore fails although its file is good. The first pod returns to its cluster, and a rollback does not resume it."""
    release = Release(namespace)
    release.install(*BACKUPS)
    file, old = release.back_up("first"), namespace.uids()
    restore = ("restore.id=a", f"restore.file={file}")
    with Workload(namespace) as load:
        with load.no_failed_call():
            assert "is too large" in fails(lambda: release.upgrade(*restore, f"restore.bumpRevision={1 << 62}"))
            namespace.wait_ready(3)
            assert "will not run again" in fails(lambda: release.upgrade(*restore))
            assert "needs restore.id" in fails(lambda: release.upgrade(restore[1]))
        assert [name for name, uid in namespace.uids().items() if uid != old[name]] == ["quorate-0"]
        for _ in range(2):
            release.rollback()
            load.check()


def cancelled_restore(namespace):
    """A restore loses its Job while the first pod restarts, twice. The rollback names that pod and two ways out."""
    release = Release(namespace)
    release.install(*BACKUPS)
    etcdctl = Etcdctl([f"quorate.{namespace.name}.svc:2379"], Access.built_in(namespace))
    etcdctl.put("before-backup")
    file = f"restore.file={release.back_up('first')}"
    etcdctl.put("after-backup")

    def cancel(name):
        old = namespace.uids().values()
        namespace.kubectl("patch", "pod", "quorate-0", "-p", json.dumps({"metadata": {"finalizers": [FINALIZER]}}))
        helm = release.start_upgrade(f"restore.id={name}", file)
        namespace.wait("the restore has begun", lambda: namespace.pods["quorate-0"].terminating)
        helm.terminate()
        helm.wait()
        namespace.kubectl("delete", "job", "quorate-reconcile", "--cascade=foreground")
        namespace.bring_back("quorate-0")
        namespace.wait(
            "the restored replica has exited",
            lambda: any(pod.restarts and pod.uid not in old for pod in namespace.pods.values()),
        )
        message = fails(lambda: release.rollback("1"))
        assert "has replaced the data of quorate-0." in message and "with a new restore.id" in message, message
        release.rollback("1", message.split("`")[3])
        return message

    cancel("a")
    release.upgrade("restore.id=b", file)
    namespace.wait_ready(3)
    assert "kvs" in etcdctl.call("get", "before-backup") and "kvs" not in etcdctl.call("get", "after-backup")

    etcdctl.put("after-restore")
    kept = cluster_id(namespace)
    flag, values = cancel("c").split("`")[1].split()
    assert flag == "--set"
    etcdctl.put("after-cancel")
    release.upgrade(values)
    namespace.wait_ready(3)
    assert cluster_id(namespace) == kept and members(namespace) == voters(3)
    assert "kvs" in etcdctl.call("get", "after-restore") and "kvs" in etcdctl.call("get", "after-cancel")
    # Each of the three restores, and the rejoin, has kept what it replaced.
    with namespace.shell("data-quorate-0", "/volume") as shell:
        assert len(shell("ls /volume/replaced/*/IDENTITY").split()) == 4
    assert "needs no recovery" in fails(lambda: release.upgrade("recover.id=again"))


def continuous_restore(namespace):
    """With `helm template`, a restore fails, another succeeds, and authentication is on although the backup has it off."""
    release = Release(namespace)
    namespace.kubectl("create", "secret", "generic", "root", "--from-literal=password=secret")
    create_secrets(namespace)
    # Its login works only while authentication is on.
    root = Etcdctl(namespace.pod_addresses(), Access(password="secret"))

    def wait_for_log(text):
        logs = ("logs", "deployment/quorate-reconciler", "--tail=1")
        namespace.wait(f"the reconciler logs {text}", lambda: text.encode() in namespace.kubectl(*logs, check=False), interval=2)

    release.apply(*BACKUPS)
    wait_for_log("every pod is a ready")
    assert b"quorate-test" not in namespace.kubectl("get", "pods")
    namespace.wait_for_dns()
    operator = Etcdctl(namespace.pod_addresses(), Access.built_in(namespace))
    operator.put("before-backup")
    file, first = release.back_up("first"), cluster_id(namespace)
    operator.put("after-backup")

    values = (*BACKUPS, "auth.rootSecretName=root")
    release.apply(*values, "restore.id=a", "restore.file=missing.snap")
    wait_for_log("every pod is ready, but")
    namespace.wait_for_dns()
    assert cluster_id(namespace) == first and "kvs" in root.call("get", "after-backup")

    old = namespace.pods
    release.apply(*values, "restore.id=b", f"restore.file={file}")
    namespace.wait_ready(3, replaced=old.values())
    wait_for_log("every pod is a ready")
    namespace.wait_for_dns()
    assert "kvs" in root.call("get", "before-backup") and "kvs" not in root.call("get", "after-backup")
    assert root.call("auth", "status")["enabled"]


def etcd_snapshot(namespace):
    """An installation from a damaged file serves nothing. With a snapshot of a real etcd and a new id, it starts."""
    url, snapshot = "http://127.0.0.1:23790", namespace.directory / "etcd.snap"
    options = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--listen-peer-urls=http://127.0.0.1:23800"]
    etcd = namespace.start(ETCD_BIN / "etcd", f"--data-dir={namespace.directory}/etcd", *options, stderr=subprocess.DEVNULL)
    etcdctl = [ETCD_BIN / "etcdctl", f"--endpoints={url}", "--command-timeout=60s"]
    for key in ("imported/a", "imported/b", "imported/a"):
        namespace.run(*etcdctl, "put", key, "value")
    namespace.run(*etcdctl, "snapshot", "save", snapshot)
    etcd.kill()

    release = Release(namespace)
    namespace.create_claim("provided")
    with namespace.shell("provided", "/backup") as shell:
        shell("cat > /backup/provided.snap", snapshot.read_bytes()[:-100])
        assert "will not run again" in fails(lambda: release.install("restore.id=a", *RESTORE_PROVIDED))
        shell("cat > /backup/provided.snap", snapshot.read_bytes())
    time.sleep(RETRIES_S)
    assert not any(pod.ip for pod in namespace.pods.values()), "a replica runs without the snapshot"
    release.upgrade("restore.id=b")
    with Workload(namespace) as load:
        for name in namespace.pods:
            assert load.read(name, "imported/") == {"imported/a": (4, 2), "imported/b": (3, 1)}


SCENARIOS = [failed_restore, repeated_restore, continuous_restore, restore_fails_in_pod, cancelled_restore, backup, etcd_snapshot]
